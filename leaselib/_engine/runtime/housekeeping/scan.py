"""The bounded reads and conditional writes of a background scan, and the progress that it leaves for the next.

About once a minute, one instance *scans* the store: it looks for overdue and blocked jobs, and then cleans up. It finds
the jobs through indexes, such as `overdue`, `running` and `code` (the jobs in code). One scan reads only a limited part
of each index, so it saves its positions, and the next scan continues from them.
"""

import json
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from itertools import batched
from typing import Any

from leaselib._jobs.definitions.registry import LAST_WRITER_KEY
from leaselib._leases.enums import IndexName
from leaselib._leases.formats.decoding import skip_invalid
from leaselib._leases.formats.entries import Entry, EntryKind
from leaselib._leases.metadata import MetadataChanges
from leaselib._leases.requests import FindJobs, IndexedJob, ListEntries, Ping, PutEntry, Request, UpdateJobMetadata
from leaselib._leases.rules import MAX_TIME_MS, MIN_TIME_MS
from leaselib._monitoring.definitions import DefinedJob, define, read_fleet
from leaselib._operations.storage import walk_index
from leaselib._util.clock import to_ms
from leaselib.errors import StoreError
from leaselib.stores import Store

BATCH_SIZE = 250
MAX_JOBS_PER_WALK = 2_500
"""This limits the time of a scan, and the number of events that it emits."""

_PROGRESS_ENTRY = "positions"
_POSITIONS = ("frontier", "recheck", "running", "code", "beside_pause")
_GUARDED_KEYS = ("version", "since", "due", "paused", "schedule", "removed", LAST_WRITER_KEY)
"""An update is dropped if any of these has changed since the job was read.

They show an edit, a new schedule, a started or settled slot, a pause, a removal or a registration.
"""


START = IndexedJob(MIN_TIME_MS, "")
"""The position before all jobs of an index.

A position is the index entry that was read last. With an empty name, it is before all jobs of its time.
"""


@dataclass
class ScanProgress:
    """What a scan leaves in the store for the next one, which may run on another instance.

    A `Walk` continues after one of these positions. The `overdue` index has two, because jobs stay in it after they
    were reported. With a single position that cycles through the index, those jobs would delay the newly overdue ones.

    Attributes:
        scanned_ms: When the last complete search for overdue jobs began.
        frontier: How far the scans have read the `overdue` index without a gap.
        recheck: How far the jobs before the frontier have been read again.
        running: How far the `running` index has been read.
        code: How far the `code` index has been cleaned up.
        beside_pause: How far the `code` index has been searched for overdue jobs. The name is a stored key.
        tidied_for: A digest of the instances and the current hour, taken when the latest clean-up of `code` began. No
            new clean-up starts while the digest stays the same.
    """

    scanned_ms: int = 0
    frontier: IndexedJob = START
    recheck: IndexedJob = START
    running: IndexedJob = START
    code: IndexedJob = START
    beside_pause: IndexedJob = START
    tidied_for: str = ""

    def encode(self) -> str:
        """Return the entry text. Each position is stored as `[time]`, with its job name under the key "after"."""
        positions: dict[str, IndexedJob] = {key: getattr(self, key) for key in _POSITIONS}
        times = {key: [position.time_ms] for key, position in positions.items()}
        names = {key: position.job for key, position in positions.items()}
        return json.dumps({"scanned_ms": self.scanned_ms, "tidied_for": self.tidied_for, **times, "after": names})

    @classmethod
    def decode(cls, entry: Entry) -> ScanProgress:
        """Parse an entry, or raise one of `DECODE_ERRORS`."""
        fields = json.loads(entry.text)
        names = fields.get("after", {})
        positions = {key: IndexedJob(int(fields.get(key, START)[0]), str(names.get(key, ""))) for key in _POSITIONS}
        return cls(scanned_ms=int(fields["scanned_ms"]), tidied_for=str(fields["tidied_for"]), **positions)


class Scan:
    """One background pass over a store."""

    def __init__(self, store: Store, should_continue: Callable[[], bool]) -> None:
        self.store = store
        self._should_continue = should_continue
        self._abandoned = False
        self.fleet = read_fleet(store._bind())
        reads: list[Request[Any]] = [Ping(), ListEntries(EntryKind.OVERDUE_SCAN)]
        pong, entries = store.send_requests(reads)
        self.now_ms = to_ms(pong.now)
        self.entries: list[Entry] = entries
        self.written_ms = {entry.name: entry.at_ms for entry in entries}
        self.previous_ms = self.written_ms.get(_PROGRESS_ENTRY, 0)  # When the previous scan ended.
        saved = [entry for entry in entries if entry.name == _PROGRESS_ENTRY]
        self.progress = next(skip_invalid(ScanProgress.decode, saved), ScanProgress())

    def should_continue(self) -> bool:
        """Return whether the caller still wants the scan to go on."""
        self._abandoned = self._abandoned or not self._should_continue()
        return not self._abandoned

    def read(self, names: Iterable[str], *, refresh_fleet: bool = False) -> list[DefinedJob]:
        """Read jobs, and omit the unreadable ones. An instance reports such an error when it loads or claims the job.

        With `refresh_fleet`, read the instances again after the jobs. The fleet then has every running instance that
        has registered one of these jobs, because an instance reports its presence before it registers a job.
        """
        states = self.store.job_states(names, 1)
        if refresh_fleet:
            self.fleet = read_fleet(self.store._bind())
        jobs = [define(state, self.fleet) for state in states.values()]
        return [job for job in jobs if isinstance(job, DefinedJob)]

    def update(self, updates: list[tuple[DefinedJob, MetadataChanges]]) -> set[str]:
        """Apply changes to the jobs that are as they were read, and return their names. Do nothing once abandoned."""
        requests = [_conditional_update(job, changes) for job, changes in updates if changes]
        if not requests or not self.should_continue():
            return set()
        responses = self.store.send_batch(requests)
        updated = set()
        errors = []
        for request, response in zip(requests, responses, strict=True):
            if isinstance(response, StoreError):
                errors.append(response)
            elif response is True:
                updated.add(request.job)
        # Raise only if every update failed. Otherwise, the caller must learn which jobs were updated.
        if len(errors) == len(requests):
            raise errors[0]
        return updated

    def save(self) -> None:
        """Store the progress for the next scan."""
        self.store.send_request(PutEntry(EntryKind.OVERDUE_SCAN, _PROGRESS_ENTRY, self.progress.encode()))


def _conditional_update(job: DefinedJob, changes: MetadataChanges) -> UpdateJobMetadata:
    return UpdateJobMetadata.of(job.state.job, changes, job.state.facts.expected(*_GUARDED_KEYS, *changes))


class Walk:
    """An iteration over part of a job index, in batches of names.

    Attributes:
        position: Where to continue.
        finished: Whether the walk has reached the end.
    """

    def __init__(self, scan: Scan, index_name: IndexName, start: IndexedJob, max_ms: int = MAX_TIME_MS) -> None:
        self._scan = scan
        self._query = FindJobs(index_name, max_ms=max_ms)
        self.position = start
        self.finished = False

    def __iter__(self) -> Iterator[list[str]]:
        if not self._scan.should_continue():
            return
        entries = walk_index(self._scan.store._bind(), self._query, MAX_JOBS_PER_WALK, self.position)
        count = 0
        for batch in batched(entries, BATCH_SIZE):
            yield [entry.job for entry in batch]
            if not self._scan.should_continue():  # The batch may not have been handled.
                return
            self.position = batch[-1]
            count += len(batch)
        self.finished = count < MAX_JOBS_PER_WALK  # At the limit, more entries may follow.

    def next_start(self) -> IndexedJob:
        """Return where the next walk begins if walks cycle through the index."""
        return START if self.finished else self.position
