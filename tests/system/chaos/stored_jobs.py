"""A program that creates, edits and deletes stored jobs during a chaos test, and the checks of what became of them."""

import contextlib
import itertools
import threading
from collections import Counter, defaultdict
from collections.abc import Iterator
from datetime import timedelta

from leaselib import At, Every, Store, StoreError
from leaselib._engine.runtime.housekeeping.overdue import find_overdue
from leaselib._util.clock import to_ms
from tests.support import history
from tests.support.cluster import Cluster
from tests.support.history import Violation, guarantees
from tests.support.values import replace
from tests.support.waiting import until
from tests.system.chaos.operators import TIMEOUT_S, retry

HANDLER = "send"
RECURRING = "stored:recurring"
UNHANDLED = "stored:unhandled"
"""A one-off whose handler no instance has, so that it must become overdue."""
OVERDUE_AFTER_S = 16


class StoredJobClient:
    """Change stored jobs in a thread. Each definition has a unique, increasing argument `edition`."""

    def __init__(self, cluster: Cluster, store: Store) -> None:
        self.counts: Counter[str] = Counter()
        self._cluster = cluster
        self._store = store
        self._problems: list[Violation] = []
        self._one_offs: list[str] = []
        self._deleted: dict[str, int] = {}  # By name, the number of runs once `delete_job` had returned.
        self._slots_before_edition: dict[int, set[int]] = {}  # The recurring job's runs once `put_job` had returned.
        self._alerts: list[tuple[str, int]] = []
        self._end = threading.Event()
        self._thread = threading.Thread(target=self._change_jobs, name="stored-jobs", daemon=True)
        self._thread.start()

    def close(self) -> None:
        """Stop changing jobs."""
        self._end.set()
        self._thread.join()

    def _change_jobs(self) -> None:
        try:
            self._put(UNHANDLED, self._soon(0), 0, handler="nobody", max_late=1)
            for edition in itertools.count(1, 3):
                if self._end.wait(0.4):
                    return
                self._put(f"stored:{edition}", self._soon(0.3), edition)
                self._one_offs.append(f"stored:{edition}")
                self._put(RECURRING, Every(0.6), edition + 1)
                self._slots_before_edition[edition + 1] = self._slots(RECURRING)
                self._put_and_delete(f"stored:{edition + 2}", edition + 2)
        except Exception as error:
            self._problems.append(Violation("run", f"stored jobs: {type(error).__name__}: {error}"))

    def _soon(self, seconds: float) -> At:
        return At(retry(self._store.now) + timedelta(seconds=seconds))

    def _put(self, name: str, schedule: At | Every, edition: int, handler: str = HANDLER, **options: float) -> None:
        retry(lambda: self._store.put_job(name, handler, schedule, kwargs={"edition": edition}, **options))

    def _put_and_delete(self, name: str, edition: int) -> None:
        """Delete a one-off shortly before it is due, when instances may have loaded it."""
        self._put(name, self._soon(0.5), edition)
        self._end.wait(0.4)
        retry(lambda: self._store.delete_job(name))
        self._deleted[name] = len(self._slots(name))

    def _slots(self, name: str) -> set[int]:
        return {to_ms(run.slot) for run in retry(lambda: self._store.runs(name, 10_000))}

    def wait_for_outcomes(self) -> None:
        """Wait until the one-offs have ended and the unhandled job is overdue. `check` reports those that are not."""

        def have_ended() -> bool:
            return all(status.last and not status.unfinished for status in self._store.status(self._one_offs))

        def was_reported() -> bool:
            self._alerts += [(report.job, report.slot_ms) for report in find_overdue(self._store, lambda: True)]
            return UNHANDLED in dict(self._alerts) or bool(self._cluster.facts("event", event="overdue", job=UNHANDLED))

        with contextlib.suppress(AssertionError, StoreError):
            until(have_ended, "the one-offs have ended", TIMEOUT_S)
            until(was_reported, "the unhandled job is overdue", OVERDUE_AFTER_S + TIMEOUT_S)

    def without_deleted_jobs(self, whole: history.History) -> history.History:
        """Remove the jobs that are no longer listed, and whose runs the store deletes after a while."""
        return replace(
            whole,
            decisions=[entry for entry in whole.decisions if entry.job not in self._deleted],
            facts=[fact for fact in whole.facts if fact.get("job") not in self._deleted],
            records=[run for run in whole.records if run.job not in self._deleted],
        )

    def check(self, whole: history.History) -> Iterator[Violation]:
        """Check the stored jobs and the alerts, unless the store lost data."""
        if not whole.data_intact:
            return
        yield from self._problems
        editions: defaultdict[tuple[str, int], set[int]] = defaultdict(set)
        for fact in whole.facts:
            if fact["fact"] == "arguments":
                editions[fact["job"], fact["slot"]].add(fact["edition"])
                self.counts["stored takeovers"] += fact["attempt"] > 1
        yield from self._check_definitions(editions)
        runs = Counter(run.job for run in whole.records)
        for name in self._one_offs:
            yield from guarantees.check_one_off(name, runs[name], missed=False, may_be_missed=False)
        yield from self._check_alerts(whole)
        self.counts["stored one-offs"] = len(self._one_offs)

    def _check_definitions(self, editions: dict[tuple[str, int], set[int]]) -> Iterator[Violation]:
        for (name, slot_ms), seen in editions.items():
            if len(seen) > 1:
                yield Violation("S36", f"the attempts of {name} {slot_ms} had the editions {sorted(seen)}")
            if self._deleted.get(name) == 0:
                yield Violation("S36", f"{name} started after its deletion")
            for edition, earlier_slots in self._slots_before_edition.items() if name == RECURRING else ():
                if min(seen) < edition and min(earlier_slots, default=slot_ms) <= slot_ms not in earlier_slots:
                    yield Violation("S36", f"{name} {slot_ms} started with edition {min(seen)} after {edition} was put")

    def _check_alerts(self, whole: history.History) -> Iterator[Violation]:
        events = [(fact["job"], fact["slot"]) for fact in whole.facts if fact.get("event") == "overdue"]
        alerts = [*events, *self._alerts]
        unhandled = [slot_ms for name, slot_ms in alerts if name == UNHANDLED]
        yield from guarantees.check_alerts(UNHANDLED, [range(2**62)], unhandled)
        for name, slot_ms in self._alerts:  # The test scanned only after all jobs had recovered.
            if name != UNHANDLED:
                yield Violation("L19", f"slot {slot_ms} of {name} was reported as overdue in a healthy cluster")
