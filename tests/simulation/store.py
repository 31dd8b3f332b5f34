"""The simulated store: the rules on dictionaries, which writes down each decision, and can lose its newest writes.

One thread uses it. Its clock is the world's, moved by `store_offset_ms`.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Sequence
from typing import Any

from leaselib._model.records import ClaimRequest, ClaimResponse, Record
from leaselib._model.requests import Cancel, Finish, Heartbeat, Purge, Release, Request, UpdateJobMetadata
from leaselib._util import clock as _clock
from leaselib.stores._memory import MemoryStore, MemoryTable, Notices
from leaselib.stores._table import carry_out
from tests.support.history import Entry
from tests.support.values import replace

Told = Callable[[Entry], None]


class SimulatedStore(MemoryStore):
    """A MemoryStore that tells `told` each of its decisions, in its own order."""

    def __init__(self, clock: _clock.Clock, epoch: str, told: Told, place: str = "") -> None:
        super().__init__(clock=clock)
        self.place = place
        self.epoch, self._told = epoch, told  # an epoch of its own: the usual one is drawn at random

    def execute(self, calls: Sequence[Request], timeout: float) -> list[Any]:
        """See MemoryStore; each decision is told by itself."""
        return [self._one(call) for call in calls]

    def _one(self, call: Request) -> Any:
        table = _Written(self._jobs, self._board, self._clock.wall_ms(), self.epoch)
        answer = carry_out(table, call)
        if self.place and isinstance(answer, ClaimResponse):
            answer = replace(answer, job_epoch=self.epoch)
        if isinstance(call, ClaimRequest):
            self._tell("claim", call, answer, table, request=call)
        elif isinstance(call, Heartbeat):
            self._tell("heartbeat", call, answer, table, checkpoint=call.checkpoint)
        elif isinstance(call, Finish):
            self._tell("finish", call, answer, table, status=call.status, error=call.error, checkpoint=call.words)
        elif isinstance(call, Release):
            self._tell("release", call, answer, table, checkpoint=call.checkpoint)
        elif isinstance(call, Purge):
            drops = tuple(table.drops)
            self._told(Entry("purge", call.job, table.now_ms, answer, drops=drops, force=call.force))
        elif isinstance(call, Cancel):
            entry = Entry("cancel", call.job, table.now_ms, answer, tuple(table.puts), slot_ms=call.slot_ms)
            self._told(replace(entry, error=call.error))
        elif isinstance(call, UpdateJobMetadata):
            self._told(Entry("steer", call.job, table.now_ms, answer, tuple(table.puts), notes=json.loads(call.notes)))
        else:
            assert not table.puts
        return answer

    def _tell(self, op: Any, call: Any, answer: Any, table: _Written, **brought: Any) -> None:
        puts, drops = tuple(table.puts), tuple(table.drops)
        self._told(Entry(op, call.job, table.now_ms, answer, puts, drops, call.slot_ms, call.token, **brought))

    def all_records(self) -> Iterable[Record]:
        """Every run that is stored, by job and slot."""
        for job in sorted(self._jobs):
            yield from (self._jobs[job].runs[slot] for slot in self._jobs[job].slots)

    def snapshot(self) -> dict[str, Any]:
        """Everything that is stored: what a replica has that hears nothing more from here on."""
        return _copied(self._jobs)

    def twin(self) -> SimulatedStore:
        """Another server with all that this one has now, which tells nobody of its decisions."""
        other = SimulatedStore(self._clock, self.epoch, lambda _: None, self.place)
        other._jobs, other._board = self.snapshot(), {kind: dict(notices) for kind, notices in self._board.items()}
        return other

    def restore(self, snapshot: dict[str, Any]) -> bool:
        """A failover: what was written after the snapshot is lost; what another failover lost since may be back.

        Returns whether anything is another now.
        """
        lost = self._jobs
        self._jobs = _copied(snapshot)
        for job in sorted({*lost, *snapshot}):
            data = self._jobs.get(job)
            survivors = () if data is None else tuple(data.runs[slot] for slot in data.slots)
            loss = Entry("loss", job, self._clock.wall_ms(), puts=survivors)
            self._told(loss if data is None else replace(loss, floor_ms=data.meta.floor_ms, notes=data.meta.notes))
        return lost != snapshot


class _Written(MemoryTable):
    """A transaction that remembers what was written in it. One thread uses the store, so that nothing is locked."""

    def __init__(self, jobs: dict[str, Any], board: dict[str, Notices], now_ms: int, epoch: str) -> None:
        super().__init__(jobs, board, now_ms, epoch)
        self.puts: list[Record] = []
        self.drops: list[tuple[str, int]] = []

    def put(self, record: Record) -> None:
        """See MemoryTable."""
        self.puts.append(record)
        super().put(record)

    def drop(self, job: str, slots: Iterable[int]) -> None:
        """See MemoryTable."""
        slots = list(slots)
        self.drops += [(job, slot) for slot in slots]
        super().drop(job, slots)


def _copied(jobs: dict[str, Any]) -> dict[str, Any]:
    """A copy of the tables; the records in them are frozen."""
    return {
        name: replace(data, runs=dict(data.runs), slots=list(data.slots), running=set(data.running))
        for name, data in jobs.items()
    }
