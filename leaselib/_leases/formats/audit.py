"""The audit log of operator actions. Instances poll it to learn which jobs they must reload."""

import json
from dataclasses import dataclass
from datetime import datetime
from typing import NamedTuple

from leaselib._leases.formats.decoding import optional, required


class ActionRecord(NamedTuple):
    """An operator action. It is both an audit log entry and a notification to the running instances."""

    job: str
    action: str
    actor: str
    reason: str = ""
    slot_ms: int | None = None  # The run to start or cancel.
    until_ms: int | None = None  # The end of a timed pause.
    schedule: str | None = None  # The new schedule override.
    previous: str | None = None  # The schedule before a change or a deletion.
    selection: str | None = None  # What it selects, such as "handler remind". For a bulk action, None means all.
    by_application: bool = False  # Whether it came from Python, instead of a command or the dashboard.
    is_early_start: bool = False  # Whether it is the `reschedule` with which `run_now` starts a waiting one-off.

    def encode(self) -> str:
        """Return the entry text."""
        always = {"job": self.job, "verb": self.action, "by": self.actor, "why": self.reason}
        if_set = {
            "slot_ms": self.slot_ms,
            "until": self.until_ms,
            "schedule": self.schedule,
            "previous": self.previous,
            "selection": self.selection,
            "application": self.by_application or None,
            "early": self.is_early_start or None,
        }
        present = {key: value for key, value in if_set.items() if value is not None}
        return json.dumps({**always, **present})

    @classmethod
    def decode(cls, text: str) -> ActionRecord:
        """Parse an entry text, or raise one of `DECODE_ERRORS`."""
        fields = json.loads(text)
        return cls(
            job=required(fields["job"], str),
            action=required(fields["verb"], str),
            actor=required(fields["by"], str),
            reason=required(fields.get("why", ""), str),
            slot_ms=optional(fields.get("slot_ms"), int),
            until_ms=optional(fields.get("until"), int),
            schedule=optional(fields.get("schedule"), str),
            previous=optional(fields.get("previous"), str),
            selection=optional(fields.get("selection"), str),
            by_application=fields.get("application") is True,
            is_early_start=fields.get("early") is True,
        )


@dataclass(frozen=True, slots=True)
class AuditEntry:
    """An operator action in the audit log.

    Attributes:
        at: When it was recorded, on the store's clock.
        actor: Who performed the action.
        action: `pause`, `resume`, `run`, `rerun`, `dismiss`, `cancel`, `reschedule`, `purge`, `delete`, `import`,
            `restore`, or a review's `release` or `drop`.
        job: The name of the affected job, or `*` for a bulk action.
        reason: The reason that the actor gave.
        slot: The slot of the cancelled run, the original slot of a rerun, or the dismissed slot.
        until: The end of a timed pause.
        schedule: The new schedule override, or None for a reset.
        previous: The schedule that a change has replaced, or that of a cancelled one-off.
        selection: Which jobs a bulk action covers, such as `handler remind`. None if it covers all jobs.
    """

    at: datetime
    actor: str
    action: str
    job: str
    reason: str = ""
    slot: datetime | None = None
    until: datetime | None = None
    schedule: str | None = None
    previous: str | None = None
    selection: str | None = None
