"""The bounded reads and conditional writes of a background scan, and the progress that it leaves for the next."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Iterator
from dataclasses import asdict, dataclass
from typing import NamedTuple

from leaselib._model.enums import IndexName
from leaselib._model.metadata import Entry, EntryKind, skip_invalid
from leaselib._model.registry import LAST_WRITER_KEY
from leaselib._model.requests import FindJobs, PutEntry, UpdateJobMetadata
from leaselib._model.rules import MAX_TIME_MS, MIN_TIME_MS
from leaselib._monitoring.definitions import DefinedJob, define, read_fleet
from leaselib._util.clock import to_ms
from leaselib.errors import StoreError
from leaselib.stores import Store

BATCH_SIZE = 250
MAX_JOBS_PER_WALK = 2_500
"""This limits the time of a scan, and the number of events that it emits."""

_PROGRESS_ENTRY = "positions"
_GUARDED_KEYS = ("version", "since", "due", "paused", "schedule", "removed", LAST_WRITER_KEY)
"""An update is dropped if any of these has changed since the job was read."""


class Position(NamedTuple):
    """A place in a job index: a time, and the number of jobs to skip among those with exactly that time."""

    time_ms: int = MIN_TIME_MS
    offset: int = 0


START = Position()


@dataclass
class ScanProgress:
    """What a scan leaves in the store for the next one, which may run on another instance.

    Attributes:
        scanned_ms: When the last complete search for overdue jobs began.
        frontier: The first job in the `overdue` index that no scan has read.
        recheck: The next job to read again in the `overdue` index.
        running: The next job to read in the `running` index.
        code: The next job to tidy in the `code` index.
        beside_pause: The next job to read in the `code` index while a paused handler crowds the `overdue` index.
        tidied_for: The digest of the circumstances under which the current or last pass over `code` began.
    """

    scanned_ms: int = 0
    frontier: Position = START
    recheck: Position = START
    running: Position = START
    code: Position = START
    beside_pause: Position = START
    tidied_for: str = ""

    @classmethod
    def decode(cls, entry: Entry) -> ScanProgress:
        """Parse an entry, or raise one of `DECODE_ERRORS`."""
        fields = json.loads(entry.text)
        keys = ("frontier", "recheck", "running", "code", "beside_pause")
        positions = {key: Position(*map(int, fields.get(key, START))) for key in keys}
        return cls(scanned_ms=int(fields["scanned_ms"]), tidied_for=str(fields["tidied_for"]), **positions)


class Scan:
    """One background pass over a store."""

    def __init__(self, store: Store, should_continue: Callable[[], bool]) -> None:
        self.store = store
        self._should_continue = should_continue
        self._abandoned = False
        self.fleet = read_fleet(store)
        self.now_ms = to_ms(store.now())
        entries = [entry for entry in store.list_entries(EntryKind.OVERDUE_SCAN) if entry.name == _PROGRESS_ENTRY]
        self.progress = next(skip_invalid(ScanProgress.decode, entries), ScanProgress())

    def should_continue(self) -> bool:
        """Return whether the caller still wants the scan to go on."""
        self._abandoned = self._abandoned or not self._should_continue()
        return not self._abandoned

    def read(self, names: Iterable[str], *, refresh_fleet: bool = False) -> list[DefinedJob]:
        """Read jobs. Unreadable ones are left out; their own requests report them.

        An instance reports its presence before it registers a job. With `refresh_fleet`, the instances are read again
        after the jobs, so that every holder that is alive is seen to be alive.
        """
        states = self.store.job_states(names, 1)
        if refresh_fleet:
            self.fleet = read_fleet(self.store)
        jobs = [define(state, self.fleet) for state in states.values()]
        return [job for job in jobs if isinstance(job, DefinedJob)]

    def update(self, updates: list[tuple[DefinedJob, dict[str, object]]]) -> set[str]:
        """Apply changes to the jobs that are as they were read, and return their names. Do nothing once abandoned."""
        requests = [_conditional_update(job, changes) for job, changes in updates if changes]
        if not requests or not self.should_continue():
            return set()
        responses = self.store.send_batch(requests)
        if all(isinstance(response, StoreError) for response in responses):
            raise next(response for response in responses if isinstance(response, StoreError))
        return {request.job for request, response in zip(requests, responses, strict=True) if response is True}

    def save(self) -> None:
        """Store the progress for the next scan."""
        self.store.send_request(PutEntry(EntryKind.OVERDUE_SCAN, _PROGRESS_ENTRY, json.dumps(asdict(self.progress))))


def _conditional_update(job: DefinedJob, changes: dict[str, object]) -> UpdateJobMetadata:
    return UpdateJobMetadata.of(job.state.job, changes, job.state.facts.expected(*_GUARDED_KEYS, *changes))


class Walk:
    """An iteration over part of a job index, in batches of names.

    Attributes:
        position: Where to continue.
        finished: Whether the walk has reached the end.
    """

    def __init__(self, scan: Scan, index_name: IndexName, start: Position, max_ms: int = MAX_TIME_MS) -> None:
        self._scan = scan
        self._query = FindJobs(index_name, max_ms=max_ms, limit=BATCH_SIZE)
        self.position = start
        self.finished = False

    def __iter__(self) -> Iterator[list[str]]:
        for _ in range(MAX_JOBS_PER_WALK // BATCH_SIZE):
            if self.finished or not self._scan.should_continue():
                return
            query = self._query._replace(min_ms=self.position.time_ms, offset=self.position.offset)
            members = self._scan.store.send_request(query).jobs
            if members:
                yield [member.job for member in members]
            if not self._scan.should_continue():  # The batch may not have been handled.
                return
            self.finished = len(members) < BATCH_SIZE
            if not self.finished:
                # The batch may have taken jobs out of the index, so count those that are still there.
                handled = set(members)
                remaining = [member for member in self._scan.store.send_request(query).jobs if member in handled]
                self._advance([member.time_ms for member in remaining])

    def _advance(self, times_ms: list[int]) -> None:
        if times_ms:
            earlier = self.position.offset if times_ms[-1] == self.position.time_ms else 0
            self.position = Position(times_ms[-1], earlier + times_ms.count(times_ms[-1]))

    def position_or_start(self) -> Position:
        """Return where the next walk begins if walks cycle through the index."""
        return START if self.finished else self.position
