"""An operator who pauses, runs, cancels and reschedules one job during a chaos test.

The store audit cannot distinguish operator actions from requests of instances, so this job has its own checks.
"""

import contextlib
import threading
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from types import SimpleNamespace
from typing import Any

from leaselib import Every, Run, SQLiteStore, Store, StoreError, open_store
from leaselib._util import clock as system_clock
from leaselib._util.clock import to_ms
from tests.support import history
from tests.support.clocks.clock_shim import SteppedClock
from tests.support.cluster import Cluster, wall_ms
from tests.support.values import replace
from tests.support.waiting import until

NAME = "managed"
INTERVAL_MS = 800
OVERRIDE_INTERVAL_MS = 1300
JOB: Mapping[str, Any] = {"name": NAME, "do": "work", "seconds": 0.6, "every_ms": INTERVAL_MS, "report_progress": True}
TIMEOUT_S = 30.0


class Operator:
    """Perform actions in a thread, retrying on store errors."""

    def __init__(self, store: Store) -> None:
        self.counts: Counter[str] = Counter()
        self._problems: list[history.Violation] = []
        self._cancelled: list[Run] = []
        self._requested: list[Run] = []
        self._store = store
        self._end = threading.Event()
        self._thread = threading.Thread(target=self._operate, name="operator", daemon=True)
        self._thread.start()

    def close(self) -> None:
        """Undo the operator's settings and wait until the job runs normally."""
        self._end.set()
        self._thread.join()

    def check(self, whole: history.History) -> list[history.Violation]:
        """Check the whole history. Skip the managed job after a data loss, which can also lose actions."""
        others = replace(
            whole,
            decisions=[entry for entry in whole.decisions if entry.job != NAME],
            facts=[fact for fact in whole.facts if fact.get("job") != NAME],
            records=[run for run in whole.records if run.job != NAME],
        )
        managed = replace(
            whole,
            decisions=[],
            facts=[fact for fact in whole.facts if fact.get("job") in (None, NAME)],
            records=[run for run in whole.records if run.job == NAME],
        )
        problems = history.check(others)
        if whole.data_intact:
            problems += self._problems
            problems += self._check_managed_job(managed)
        return problems

    def _check_managed_job(self, managed: history.History) -> Iterator[history.Violation]:
        # S6 needs the decisions to recognize a run that was cancelled before its handler started.
        yield from (violation for violation in history.check(managed) if violation.id != "S6")
        for run in managed.records:
            if run.status == "success" and run.token not in (run.progress or ()):
                yield history.Violation("run", f"{run} lacks the progress of its last attempt")
        if len({run.slot for run in self._requested if run.reason != "scheduled"}) < len(self._requested):
            yield history.Violation("S35", f"the requests did not each get a run of their own: {self._requested}")
        starts = [fact for fact in managed.facts if fact["fact"] == "start"]
        for run in self._cancelled:
            if any(start["slot"] == to_ms(run.slot) and start["attempt"] > run.attempt for start in starts):
                yield history.Violation("S34", f"{run} was taken over after its cancellation")

    def _operate(self) -> None:
        try:
            _until(lambda: self._store.runs(NAME, 1), "the job has run")
            while not self._end.is_set():
                self._pause()
                self._cancel(1.5)
                self._reschedule()
                self._cancel(1.5)
            before = self._slots()
            _until(lambda: any(ms % INTERVAL_MS == 0 for ms in self._started(before)), "the job runs as before")
        except Exception as error:
            self._problems.append(history.Violation("run", f"operator: {type(error).__name__}: {error}"))

    def _pause(self) -> None:
        retry(lambda: self._store.pause(NAME))
        before = self._slots()
        self._end.wait(1)
        with contextlib.suppress(StoreError):  # All instances may be down.
            self._requested.append(self._store.run_now(NAME, wait=3))
            self.counts["operator runs"] += 1
        if started := self._started(before):
            self._problems.append(history.Violation("S32", f"slots {started} started in a pause"))
        retry(lambda: self._store.resume(NAME))
        self.counts["operator pauses"] += 1

    def _reschedule(self) -> None:
        retry(lambda: self._store.reschedule(NAME, Every(OVERRIDE_INTERVAL_MS / 1000)))
        before = self._slots()
        self._end.wait(2.5)
        if wrong := [ms for ms in self._started(before) if ms % OVERRIDE_INTERVAL_MS]:
            self._problems.append(history.Violation("S33", f"slots {wrong} started by the old schedule"))
        retry(lambda: self._store.reschedule(NAME, None))
        self.counts["operator schedules"] += 1

    def _cancel(self, after_s: float) -> None:
        self._end.wait(after_s)
        slots = [run.slot for run in retry(lambda: self._store.cancel(NAME))]
        # Read again: another attempt may have begun right before.
        self._cancelled += [run for run in self._runs() if run.slot in slots]
        self.counts["operator cancellations"] += len(slots)

    def _runs(self) -> list[Run]:
        return retry(lambda: self._store.runs(NAME, 10_000))

    def _slots(self) -> set[int]:
        return {to_ms(run.slot) for run in self._runs()}

    def _started(self, before: set[int]) -> set[int]:
        """Return the slots that the schedule has started and that are not in `before`."""
        return {to_ms(run.slot) for run in self._runs() if run.reason in ("scheduled", "catch-up")} - before


def open_client(cluster: Cluster, clock: SteppedClock | None) -> Store:
    """Open the cluster's store. `clock` is the shared clock of a SQLite store."""
    if clock is None:
        return open_store(cluster.url)
    stepped = SimpleNamespace(wall_ms=lambda: wall_ms() + clock.step_ms, boot_ms=system_clock.SYSTEM.boot_ms)
    return SQLiteStore(cluster.file, clock=stepped)


def retry[T](action: Callable[[], T]) -> T:
    """Call `action` until it raises no store error."""
    return _until(lambda: [action()], "the store responds")[0]


def _until(condition: Callable[[], Any], what: str) -> Any:
    def poll() -> Any:
        with contextlib.suppress(StoreError):
            return condition()

    return until(poll, what, TIMEOUT_S)
