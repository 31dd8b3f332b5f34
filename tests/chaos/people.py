"""People in the chaos: they pause, run, cancel and reschedule a job of their own, and look whether that holds.

They act on a thread of their own, beside the store, and do again what it doesn't answer. An audit can't tell what they
did from what instances did, so their job is judged here, by what needs no clock.
"""

from __future__ import annotations

import contextlib
import threading
from collections import Counter
from collections.abc import Callable, Mapping
from types import SimpleNamespace
from typing import Any, TypeVar

from leaselib import Every, Run, SQLiteStore, StoreError, open_store
from leaselib._util import clock as _clock
from leaselib._util.clock import to_ms
from tests.support import history
from tests.support.clock_shim import SteppedClock
from tests.support.values import replace
from tests.support.waiting import until
from tests.system.cluster import Cluster, wall_ms

NAME, OWN_MS, OTHER_MS = "steered", 800, 1300
JOB: Mapping[str, Any] = {"name": NAME, "do": "work", "seconds": 0.6, "every_ms": OWN_MS}
PATIENCE_S = 30.0
T = TypeVar("T")


class People:
    """See the module's text. `clock`: a file's, which is that of all programs on its machine."""

    def __init__(self, cluster: Cluster, clock: SteppedClock | None) -> None:
        self.counts: Counter[str] = Counter()
        self._problems: list[history.Violation] = []
        self._cancelled: list[Run] = []
        self._store = open_store(cluster.url)
        if clock is not None:
            stepped = SimpleNamespace(wall_ms=lambda: wall_ms() + clock.step_ms, boot_ms=_clock.SYSTEM.boot_ms)
            self._store = SQLiteStore(cluster.file, clock=stepped)
        self._end = threading.Event()
        self._thread = threading.Thread(target=self._steer, name="people", daemon=True)
        self._thread.start()

    def close(self) -> None:
        """Has them take back what they have set, and leave once the job runs again."""
        self._end.set()
        self._thread.join()
        self._store.close()

    def check(self, found: history.History) -> list[history.Violation]:
        """As `history.check`, with what they saw. A store that lost data has lost their acts too."""

        def part(theirs: bool) -> history.History:
            return replace(
                found,
                decisions=[entry for entry in found.decisions if entry.job != NAME and not theirs],
                facts=[fact for fact in found.facts if not fact.get("job") or (fact["job"] == NAME) == theirs],
                records=[run for run in found.records if (run.job == NAME) == theirs],
            )

        problems = history.check(part(False))
        if found.kept:
            problems += self._problems
            problems += [each for each in history.check(part(True)) if each.id != "S6"]  # cancelled before it began
            for run in part(True).records:
                if run.status == "success" and run.token not in (run.progress or ()):
                    problems.append(history.Violation("run", f"{run} hasn't the progress of the attempt that ended it"))
            for run in self._cancelled:
                starts = (f for f in found.facts if f["fact"] == "start" and f["job"] == NAME)
                if any(f["slot"] == to_ms(run.slot) and f["attempt"] > run.attempt for f in starts):
                    problems.append(history.Violation("S34", f"{run} was taken over, which had been cancelled"))
        return problems

    def _steer(self) -> None:
        try:
            self._until(lambda: self._store.runs(NAME, 1), "the job has run")
            while not self._end.is_set():
                self._pause()
                self._cancel(1.5)
                self._reschedule()
                self._cancel(1.5)
            before = self._slots()
            self._until(lambda: any(ms % OWN_MS == 0 for ms in self._started(before)), "the job runs as before")
        except Exception as error:
            self._problems.append(history.Violation("run", f"people: {type(error).__name__}: {error}"))

    def _pause(self) -> None:
        self._do(lambda: self._store.pause(NAME))
        before = self._slots()
        self._end.wait(1)
        with contextlib.suppress(StoreError):  # all instances may be away
            self._store.run_now(NAME, wait=3)
            self.counts["people's runs"] += 1
        if started := self._started(before):
            self._problems.append(history.Violation("S32", f"slots {started} started in a pause"))
        self._do(lambda: self._store.resume(NAME))
        self.counts["people's pauses"] += 1

    def _reschedule(self) -> None:
        self._do(lambda: self._store.reschedule(NAME, Every(OTHER_MS / 1000)))
        before = self._slots()
        self._end.wait(2.5)
        if wrong := [ms for ms in self._started(before) if ms % OTHER_MS]:
            self._problems.append(history.Violation("S33", f"slots {wrong} started by the old schedule"))
        self._do(lambda: self._store.reschedule(NAME, None))
        self.counts["people's schedules"] += 1

    def _cancel(self, after_s: float) -> None:
        self._end.wait(after_s)
        slots = [run.slot for run in self._do(lambda: self._store.cancel(NAME))]
        # Read again: another attempt may have begun right before.
        self._cancelled += [run for run in self._runs() if run.slot in slots]
        self.counts["people's cancellations"] += len(slots)

    def _runs(self) -> list[Run]:
        return self._do(lambda: self._store.runs(NAME, 10_000))

    def _slots(self) -> set[int]:
        return {to_ms(run.slot) for run in self._runs()}

    def _started(self, before: set[int]) -> set[int]:
        """The slots that have started since, by a schedule."""
        return {to_ms(run.slot) for run in self._runs() if run.reason in ("scheduled", "catch-up")} - before

    def _do(self, act: Callable[[], T]) -> T:
        return self._until(lambda: [act()], "the store answers")[0]

    def _until(self, fact: Callable[[], Any], what: str) -> Any:
        def look() -> Any:
            with contextlib.suppress(StoreError):
                return fact()

        return until(look, what, PATIENCE_S)
