"""What all operator actions share: the actor, the audit log and the lookup of jobs.

Actions need only a store, not a running scheduler. An action on one job reads only that job's record.
"""

from __future__ import annotations

import functools
import getpass
import socket
from collections.abc import Iterator
from itertools import chain, islice

from leaselib._model.fleet import Fleet
from leaselib._model.metadata import ActionRecord, EntryKind
from leaselib._model.records import JobState
from leaselib._model.requests import MAX_AUDIT_ENTRIES, FindJobs, PutEntry
from leaselib._process import registry
from leaselib._util import randomness
from leaselib._util.clock import to_ms
from leaselib._util.validation import MAX_NAME_LENGTH, check_name, suggest_name
from leaselib.errors import ConfigurationError, StoreError
from leaselib.stores._queries import StoreQueries

ALL_JOBS = "*"
"""The job name in the audit entry of a bulk action."""
MAX_REASON_LENGTH = 500
MAX_SUGGESTION_CANDIDATES = 1_000
NAMES_PER_PAGE = 5_000
_ENTRY_NAME_LENGTH = 16


@functools.cache
def default_actor() -> str:
    """Return `user@host` for this process."""
    try:
        user = getpass.getuser()
    except (OSError, KeyError, ImportError):  # In a container, the user ID may have no name.
        user = "unknown"
    return f"{user}@{socket.gethostname()}"[:MAX_NAME_LENGTH]


def audit_request(record: ActionRecord) -> PutEntry:
    """Return the request that appends an action to the audit log."""
    name = randomness.SYSTEM.token()[:_ENTRY_NAME_LENGTH]
    return PutEntry(kind=EntryKind.AUDIT, name=name, text=record.encode(), keep=MAX_AUDIT_ENTRIES)


def suggest_job(store: StoreQueries, job: str, timeout: float) -> str:
    """Return a sentence for an "unknown job" error. It considers a bounded number of names."""
    indexed = store.indexed_jobs(FindJobs("code"), MAX_SUGGESTION_CANDIDATES, timeout=timeout)
    stored = store.indexed_jobs(FindJobs("all"), MAX_SUGGESTION_CANDIDATES, timeout=timeout)
    unindexed = islice(_unindexed_jobs(store, timeout), MAX_SUGGESTION_CANDIDATES)
    return suggest_name(job, sorted({*indexed, *stored, *unindexed} - {job}))


def _unindexed_jobs(store: StoreQueries, timeout: float) -> Iterator[str]:
    """Yield the jobs of older releases, and those of this process's schedulers, which may not be registered yet."""
    yield from Fleet(store.instances(timeout=timeout)).listed_jobs()
    for scheduler in registry.schedulers:
        if scheduler.store is store:
            yield from scheduler.jobs


class Admin:
    """The base class for actions on behalf of one actor. The `Store` methods of the same names document them."""

    def __init__(self, store: StoreQueries, *, actor: str | None, reason: str, timeout: float) -> None:
        self._store = store
        self._actor = default_actor() if actor is None else check_name("actor", actor)
        self._reason = _clean_reason(reason)
        self._timeout = timeout

    def _now_ms(self) -> int:
        return to_ms(self._store.now(timeout=self._timeout))

    def _record(self, job: str, action: str) -> ActionRecord:
        return ActionRecord(job=job, action=action, actor=self._actor, reason=self._reason)

    def _audit(self, record: ActionRecord) -> None:
        self._store.send_request(audit_request(record), self._timeout)

    def _read(self, job: str) -> JobState:
        state = self._store.job_states([job], 1, self._timeout)[job]
        if isinstance(state, StoreError):
            raise state
        return state

    def _is_in_this_process(self, job: str) -> bool:
        return any(scheduler.store is self._store and scheduler._has_job(job) for scheduler in registry.schedulers)

    def _check_known(self, job: str) -> None:
        check_name("job", job)
        if self._is_in_this_process(job) or self._store.has_job(job, timeout=self._timeout):
            return
        raise ConfigurationError(f"This store has no job {job!r}. {suggest_job(self._store, job, self._timeout)}")

    def _bulk_candidates(self, query: FindJobs) -> list[str]:
        """Return the sorted names in an index, and those that older releases may have kept out of it."""
        others = chain(self._read_index(FindJobs("code")), _unindexed_jobs(self._store, self._timeout))
        return sorted(self._read_index(query).union(others))

    def _read_index(self, query: FindJobs) -> set[str]:
        """Read an index in overlapping pages, so that concurrent deletions cannot shift a job out of sight."""
        names: set[str] = set()
        offset = 0
        while True:
            page = self._store.send_request(query._replace(offset=offset, limit=NAMES_PER_PAGE), self._timeout).jobs
            if offset > 0 and not (page and page[0].job in names):
                offset = max(0, offset - NAMES_PER_PAGE // 2)
                continue
            names.update(member.job for member in page)
            if len(page) < NAMES_PER_PAGE:
                return names
            offset += NAMES_PER_PAGE - 1


def _clean_reason(reason: str) -> str:
    """Reduce a reason to one line of limited length that every store accepts."""
    words = str(reason or "").replace("\0", "").split(maxsplit=MAX_REASON_LENGTH)
    line = " ".join(words)[:MAX_REASON_LENGTH]
    return line.encode(errors="replace").decode()
