"""MemoryStore: the rules on dictionaries, guarded by one lock."""

from __future__ import annotations

import threading
from bisect import bisect, insort
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from itertools import islice, takewhile

from leaselib._model import rules
from leaselib._model.records import ClaimRequest, JobRecord, JobState, Record
from leaselib._model.requests import Request, Response
from leaselib._util import clock as _clock
from leaselib._util import randomness
from leaselib.errors import StoreError
from leaselib.stores._base import Store
from leaselib.stores._connection import Connection
from leaselib.stores._table import carry_out

Notices = dict[str, tuple[int, str]]  # by name: when they were posted, and the text


@dataclass
class _Job:
    meta: JobRecord = field(default_factory=JobRecord)
    runs: dict[int, Record] = field(default_factory=dict)
    slots: list[int] = field(default_factory=list)  # the keys of `runs`, sorted
    running: set[int] = field(default_factory=set)


class MemoryStore(Store):
    """Keeps runs in this process's memory: for tests, and for a program that runs as one process.

    Its clock is the machine's. After a fork, parent and child each have a copy of their own.

    Args:
        namespace: only for messages; each MemoryStore is a place of its own.
        clock: what to read the time from; tests hand in their own.
    """

    machine_clock = True

    def __init__(self, namespace: str = "default", *, clock: _clock.Clock = _clock.SYSTEM) -> None:
        super().__init__(namespace)
        self._clock = clock
        self._jobs: dict[str, _Job] = {}
        self._board: dict[str, Notices] = {}
        self._epoch = f"{clock.wall_ms()}-{randomness.SYSTEM.token()}"

    def _begin(self) -> None:
        super()._begin()
        self._lock = threading.Lock()

    def _open_connection(self) -> Connection:
        return self  # there is nothing to connect to

    def execute(self, calls: Sequence[Request], timeout: float) -> list[Response | StoreError]:  # noqa: ARG002
        with self._lock:
            table = MemoryTable(self._jobs, self._board, self._clock.wall_ms(), self._epoch)
            return [carry_out(table, call) for call in calls]

    def __repr__(self) -> str:
        return f"MemoryStore(namespace={self.namespace!r})"


class MemoryTable:
    """The rules' window on the dictionaries, while the lock is held. SQLiteTable has the same methods."""

    def __init__(self, jobs: dict[str, _Job], board: dict[str, Notices], now_ms: int, epoch: str) -> None:
        self._jobs, self._board, self.now_ms, self.epoch = jobs, board, now_ms, epoch

    def _job(self, job: str) -> _Job:
        return self._jobs.get(job) or _Job()

    def view(self, request: ClaimRequest) -> rules.ClaimSnapshot:
        data, slot_ms = self._job(request.job), request.slot_ms
        before_ms = rules.trim_before_ms(request, self.now_ms)
        old = (slot for slot in takewhile(lambda slot: slot < before_ms, data.slots) if slot not in data.running)
        index = bisect(data.slots, rules.horizon_ms(self.now_ms))
        return rules.ClaimSnapshot(
            meta=data.meta,
            run=data.runs.get(slot_ms),
            running=tuple(data.runs[slot] for slot in sorted(data.running - {slot_ms})[: rules.MOST_RUNNING + 1]),
            newest_ms=data.slots[index - 1] if index else None,
            trimmable=tuple(islice(old, rules.trim_limit(request, data.meta))),
        )

    def meta(self, job: str) -> JobRecord:
        return self._job(job).meta

    known = meta  # in SQLite what was read last counts

    def set_meta(self, job: str, meta: JobRecord) -> None:
        self._jobs.setdefault(job, _Job()).meta = meta

    def get(self, job: str, slot_ms: int) -> Record | None:
        return self._job(job).runs.get(slot_ms)

    def state(self, job: str, counted: int) -> JobState:
        data, newest = self._job(job), self.newest(job, counted)
        unfinished = tuple(data.runs[slot] for slot in sorted(data.running))
        counts = Counter[str](record.status for record in newest)
        return JobState(job, unfinished, data.meta.notes, newest[0] if newest else None, counts)

    def expired(self, since_ms: int) -> tuple[int, tuple[Record, ...]]:
        """How many runs are running, and those among them whose leases ended since then."""
        running = [data.runs[slot] for data in self._jobs.values() for slot in data.running]
        return len(running), tuple(run for run in running if since_ms <= run.lease_end_ms <= self.now_ms)

    def newest(self, job: str, limit: int) -> list[Record]:
        """Newest slot first."""
        data = self._job(job)
        return [data.runs[slot] for slot in islice(reversed(data.slots), limit)]

    def slots(self, job: str, ended_only: bool) -> tuple[int, ...]:
        data = self._job(job)
        return tuple(slot for slot in data.slots if not ended_only or slot not in data.running)

    def jobs(self) -> list[str]:
        return sorted(
            job for job, data in self._jobs.items() if data.runs or not rules.forgettable(data.meta, self.now_ms)
        )

    def put(self, record: Record) -> None:
        data = self._jobs.setdefault(record.job, _Job())
        if record.slot_ms not in data.runs:
            insort(data.slots, record.slot_ms)
        data.runs[record.slot_ms] = record
        (data.running.add if record.status == "running" else data.running.discard)(record.slot_ms)

    def drop(self, job: str, slots: Iterable[int]) -> None:
        data = self._job(job)
        for slot in slots:
            del data.runs[slot]
            data.running.discard(slot)
            data.slots.remove(slot)

    def forget(self, job: str) -> None:
        self._jobs.pop(job, None)

    def post(self, kind: str, name: str, text: str | None, keep: int) -> bool:
        notices = self._board.setdefault(kind, {})
        before = notices.pop(name, None)
        text = before and before[1] if text is None else text
        if text:
            notices[name] = self.now_ms, text
        oldest = sorted(notices, key=notices.__getitem__)[:-keep] if keep else ()
        for other in oldest:
            if notices[other][0] < self.now_ms - rules.YOUNG_MS:
                del notices[other]
        return before is not None

    def board(self, kind: str, since_ms: int) -> list[tuple[str, int, str]]:
        found = [(name, at_ms, text) for name, (at_ms, text) in self._board.get(kind, {}).items() if at_ms >= since_ms]
        return sorted(found, key=lambda notice: notice[1:])

    def touch(self) -> None:
        """Writes what is there already; memory can always be written to."""
