"""Keep the audit log so that an application's routine calls do not push out the actions of operators.

An *operator* acts through a command or the dashboard. Any other action is a call of the *application*. Instances poll
the entries of the kind `AUDIT`, so every action is written there. But a site that withdraws reminders fills that
kind within minutes. So the rarer actions also get a copy, with the same name, in a kind that has its own limit.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from operator import attrgetter
from typing import NamedTuple

from leaselib._leases.formats.audit import ActionRecord, AuditEntry
from leaselib._leases.formats.decoding import skip_invalid
from leaselib._leases.formats.entries import Entry, EntryKind
from leaselib._leases.records import optional_time
from leaselib._leases.requests import MAX_AUDIT_ENTRIES, ListEntries, PutEntry
from leaselib._operations.storage import BoundStore
from leaselib._util import randomness
from leaselib._util.clock import from_ms

MAX_OPERATOR_ENTRIES = 500
RETENTION_NOTE = (
    f"The store keeps the last {MAX_OPERATOR_ENTRIES} actions of operators. It keeps the application's runs and "
    f"cancellations while they are among the last {MAX_AUDIT_ENTRIES} entries, and the last {MAX_AUDIT_ENTRIES} of its "
    "other calls. The log omits the application's calls of enqueue(), put_job(), delete_job() and purge()."
)
_ROUTINE_ACTIONS = ("run", "cancel", "delete")
_LIMITS = {
    EntryKind.AUDIT: MAX_AUDIT_ENTRIES,
    EntryKind.OPERATOR_ACTIONS: MAX_OPERATOR_ENTRIES,
    EntryKind.APPLICATION_ACTIONS: MAX_AUDIT_ENTRIES,
}
_ENTRY_NAME_LENGTH = 16

_is_operator = ContextVar("leaselib_is_operator", default=False)


class LoggedAction(NamedTuple):
    """An entry of the audit log, and who has made it. Releases before 2.2 mark none as the application's."""

    entry: AuditEntry
    by_application: bool
    is_early_start: bool


@contextmanager
def as_operator() -> Iterator[None]:
    """Record the actions in this block as an operator's."""
    with _is_operator.set(True):
        yield


def entries_for(record: ActionRecord, *, trim: bool) -> list[PutEntry]:
    """Return the writes that log an action. With `trim`, they also delete the oldest entries."""
    kinds: list[str] = [EntryKind.AUDIT]
    if _is_operator.get():
        kinds.append(EntryKind.OPERATOR_ACTIONS)
    elif record.action not in _ROUTINE_ACTIONS:
        kinds.append(EntryKind.APPLICATION_ACTIONS)
    name = randomness.SYSTEM.token()[:_ENTRY_NAME_LENGTH]
    text = record._replace(by_application=not _is_operator.get()).encode()
    return [PutEntry(kind, name, text, _LIMITS[kind] if trim else 0) for kind in kinds]


def read_audit_log(store: BoundStore) -> list[LoggedAction]:
    """Return all actions that are kept, newest first."""
    responses = store.send_requests([ListEntries(kind) for kind in _LIMITS])
    by_name = {entry.name: entry for entries in responses for entry in entries}
    return list(skip_invalid(_decode, sorted(by_name.values(), key=attrgetter("at_ms", "text"), reverse=True)))


def by_origin(actions: list[LoggedAction]) -> dict[str, list[LoggedAction]]:
    """Return the entries of operators and those of the application, each under its title unless there are none."""
    sections = {
        "Actions of operators": [action for action in actions if not action.by_application],
        "Calls of the application": [action for action in actions if action.by_application],
    }
    return {title: entries for title, entries in sections.items() if entries}


def _decode(stored: Entry) -> LoggedAction:
    record = ActionRecord.decode(stored.text)
    entry = AuditEntry(
        at=from_ms(stored.at_ms),
        actor=record.actor,
        action=record.action,
        job=record.job,
        reason=record.reason,
        slot=optional_time(record.slot_ms),
        until=optional_time(record.until_ms),
        schedule=record.schedule,
        previous=record.previous,
        selection=record.selection,
    )
    return LoggedAction(entry, record.by_application, record.is_early_start)
