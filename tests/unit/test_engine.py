"""The threads of an instance: none waits for another's trip to the store, and none is missed when there are too few.

Stores here hold up a trip until the test lets it go on, or move the clock; nothing is slept for.
"""

from __future__ import annotations

import signal
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any

import pytest

from leaselib import ConfigurationError, Event, Every, MemoryStore, RunContext, Scheduler, StoreError
from leaselib._model.records import ClaimRequest
from leaselib._model.requests import GetJobStates, Heartbeat, Ping
from leaselib._runtime.engine import Engine
from leaselib._util import clock as _clock
from tests.support.values import replace
from tests.support.waiting import until

RARELY = Every(days=36_500)
WAIT_S = 10.0
"""No wait for a fact is longer."""


class Held(MemoryStore):
    """A store on which calls of the kinds in `held` wait for `go_on`."""

    def __init__(self) -> None:
        super().__init__()
        self.held: set[type] = set()
        self.came, self.go_on = threading.Event(), threading.Event()

    def execute(self, calls: Sequence[Any], timeout: float) -> list[Any]:
        if self.held & {type(call) for call in calls}:
            self.came.set()
            assert self.go_on.wait(2 * WAIT_S)
        return super().execute(calls, timeout)


class Started:
    """A started scheduler, its engine, and what it told of runs."""

    def __init__(self, store: MemoryStore, **options: Any) -> None:
        self.scheduler = Scheduler(store, catch_up=0, **options)
        self.events: list[Event] = []
        for name in ("start", "success", "failed", "lost", "interrupted"):
            self.scheduler.on(name, self.events.append)
        engine = self.scheduler.start()._instance
        assert engine is not None
        self.engine: Engine = engine

    def run(self, handler: Callable[..., object], name: str = "job") -> str:
        """Runs that by hand."""
        self.scheduler.add(handler, RARELY, name=name)
        return self.scheduler.run_now(name)

    def names(self) -> list[str]:
        """Of the events so far."""
        return [event.name for event in self.events]


@contextmanager
def started(store: MemoryStore, **options: Any) -> Iterator[Started]:
    """Lets every call go on at the end, and stops."""
    it = Started(store, **options)
    try:
        yield it
    finally:
        if isinstance(store, Held):
            store.go_on.set()
        it.scheduler.stop()


# ---- trips that get no answer --------------------------------------------------------------------------------------


def test_a_heartbeat_without_answer_delays_neither_its_runs_end_nor_the_next_run_nor_stop() -> None:
    store = Held()
    store.held = {Heartbeat}
    with started(store, max_workers=1, heartbeat=0.05) as it:
        assert it.run(lambda: store.came.wait(WAIT_S), "first") == "won"
        until(lambda: it.names() == ["start", "success"])
        assert it.run(lambda: None, "second") == "won"
        until(lambda: it.names() == ["start", "success"] * 2)
        assert it.scheduler.stop()
        assert not store.go_on.is_set()


@pytest.mark.parametrize("asks", [False, True], ids=["waits", "asks"])
def test_a_handler_hears_of_its_deadline_in_time_while_the_store_hangs(asks: bool) -> None:
    """The thread that carries its heartbeat is stuck; its own keeps the time."""
    store, told = Held(), []

    def handler(ctx: RunContext) -> None:
        if asks:
            until(lambda: ctx.abort_reason)
        assert ctx.signal.wait(WAIT_S)
        told.append((ctx.abort_reason, store.go_on.is_set()))

    with started(store, lease=0.4, heartbeat=0.1) as it:
        store.held = {Heartbeat}
        it.run(lambda ctx: ctx.signal.wait(WAIT_S), "other")
        it.run(handler)
        until(lambda: told)
        until(lambda: it.names().count("lost") == 2)
    assert told == [("unreachable", False)]


@pytest.mark.parametrize("kind", [ClaimRequest, Heartbeat])
def test_trust_in_a_lease_counts_from_before_its_claim_or_heartbeat_was_sent(
    kind: type, monkeypatch: pytest.MonkeyPatch
) -> None:
    """However long the answer takes: the store may have renewed the lease right at the beginning."""
    ahead_ms, boot_ns = [0], _clock.SystemClock.boot_ns
    monkeypatch.setattr(_clock.SystemClock, "boot_ns", lambda self: boot_ns(self) + ahead_ms[0] * 1_000_000)
    deadlines_ms: list[int] = []
    carried_ms: list[int] = []

    class Slow(MemoryStore):
        def execute(self, calls: Sequence[Any], timeout: float) -> list[Any]:
            if any(type(call) is kind for call in calls):
                carried_ms.append(_clock.SYSTEM.boot_ms())
                ahead_ms[0] += 2_000
            return super().execute(calls, timeout)

    with started(Slow(), lease=30, heartbeat=5) as it:

        def handler(ctx: RunContext) -> None:
            if kind is Heartbeat:
                ctx.checkpoint(1, flush=True)  # returns once a heartbeat was answered
            deadlines_ms.extend(attempt.deadline_ms for attempt in it.engine.attempts())

        it.run(handler)
        until(lambda: it.names() == ["start", "success"])
    assert carried_ms[0] + 20_000 < deadlines_ms[0] <= carried_ms[0] + 25_000


def test_the_answer_to_another_claim_starts_nothing() -> None:
    """Whether the own claim was won isn't known then, and so its token is released."""

    class Confused(MemoryStore):
        def execute(self, calls: Sequence[Any], timeout: float) -> list[Any]:
            answers = super().execute(calls, timeout)
            pairs = zip(calls, answers, strict=True)
            return [replace(a, token="another's") if type(c) is ClaimRequest else a for c, a in pairs]

    store = Confused()
    with started(store) as it:
        with pytest.raises(StoreError, match="another claim"):
            it.run(lambda: None)
        until(lambda: store.runs("job")[0].released)
    assert it.names() == []


def test_a_run_in_which_leaselib_itself_fails_is_no_success(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("leaselib._runtime.engine.describe", lambda error: 1 / 0)
    with started(MemoryStore()) as it:
        it.run(lambda: int("no number"))
        until(lambda: len(it.events) == 2)
        assert (it.names(), it.engine.internal_errors) == (["start", "failed"], 1)


# ---- too few threads -----------------------------------------------------------------------------------------------


def refusing(monkeypatch: pytest.MonkeyPatch, name: str) -> None:
    """The system makes no thread whose name begins so."""
    start = threading.Thread.start

    def refuse(thread: threading.Thread) -> None:
        if thread.name.startswith(f"leaselib-{name}"):
            raise RuntimeError("can't start new thread")
        start(thread)

    monkeypatch.setattr(threading.Thread, "start", refuse)


def test_an_instance_that_gets_no_thread_does_not_start(monkeypatch: pytest.MonkeyPatch) -> None:
    scheduler = Scheduler(MemoryStore())
    refusing(monkeypatch, "scheduler")
    with pytest.raises(RuntimeError, match="can't start"):
        scheduler.start()
    assert not scheduler.health().started


@pytest.mark.parametrize("name", ["worker", "beat"])
def test_a_run_for_which_there_is_no_thread_is_handed_over_and_a_later_one_starts(
    name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The system may have more a moment later."""
    store = MemoryStore()
    with started(store, max_workers=2) as it:
        with monkeypatch.context() as few:
            refusing(few, name)
            it.run(lambda: None)
            until(lambda: it.names() == ["interrupted"])
        assert store.runs("job")[0].released
        assert it.run(lambda: None, "later") == "won"
        until(lambda: it.names() == ["interrupted", "start", "success"])


def test_no_worker_is_made_for_a_run_that_one_is_just_bringing_from_the_store(monkeypatch: pytest.MonkeyPatch) -> None:
    """Any thread may look what is left to do in that moment. Under load there came ever more threads."""
    travel = Engine._travel

    def travel_and_look(engine: Engine, *trip: Any) -> None:
        travel(engine, *trip)
        with engine.lock:
            engine.share(_clock.SYSTEM.boot_ms())

    monkeypatch.setattr(Engine, "_travel", travel_and_look)
    with started(MemoryStore(), max_workers=1, jitter=0) as it:
        for number in range(20):
            it.scheduler.add(lambda: None, Every(0.05), name=f"job{number}")
        until(lambda: it.names().count("success") >= 40)
        assert it.engine._hired == 1


# ---- start, stop and removal at the same time ------------------------------------------------------------------------


@contextmanager
def stopping() -> Iterator[tuple[Scheduler, threading.Event, threading.Thread]]:
    """A scheduler whose stop() waits, in a thread of its own, for a handler that ends with the event."""
    running, end = threading.Event(), threading.Event()

    def handler() -> None:
        running.set()
        end.wait(WAIT_S)

    scheduler = Scheduler(MemoryStore(), stop_timeout=WAIT_S)
    scheduler.add(handler, RARELY)
    scheduler.start()
    assert scheduler.run_now("handler") == "won"
    assert running.wait(WAIT_S)
    first = threading.Thread(target=scheduler.stop)
    first.start()
    until(lambda: scheduler._instance.stopping)
    try:
        yield scheduler, end, first
    finally:
        end.set()
        first.join(WAIT_S)
        scheduler.stop()


def test_a_stop_ends_what_was_started_during_an_earlier_stop() -> None:
    """Whichever of the two returns first."""
    with stopping() as (scheduler, end, first):
        scheduler.start()
        assert scheduler.stop()
        assert not scheduler.health().started
        end.set()
        first.join(WAIT_S)
        assert not scheduler.health().started


def test_a_second_stop_waits_as_long_as_it_is_told_and_says_what_is_so() -> None:
    """Not as long as the first, and not what became of an earlier one."""
    with stopping() as (scheduler, _, first):
        assert scheduler.stop(0.05) is False
        assert first.is_alive()


def test_a_start_during_a_stop_that_finds_no_threads_raises_and_the_stop_goes_on(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with stopping() as (scheduler, end, first):
        refusing(monkeypatch, "scheduler")
        with pytest.raises(RuntimeError, match="can't start"):
            scheduler.start()
        end.set()
        first.join(WAIT_S)
        assert not scheduler.health().started


def test_a_job_that_is_removed_while_it_is_started_by_hand_is_no_key_error() -> None:
    with started(MemoryStore()) as it:
        it.run(lambda: None)
        it.scheduler.remove("job")
        with pytest.raises(ConfigurationError, match="'job' was removed"):
            it.engine.run_now("job")


def test_a_signal_handler_may_stop_a_scheduler_whatever_the_main_thread_is_doing() -> None:
    """It runs in that very thread, perhaps amid `health()` or `run_now()`, which hold the instance's lock."""
    scheduler, stopped = Scheduler(MemoryStore()).start(), []
    engine = scheduler._instance
    assert engine is not None

    def interrupted() -> None:
        with engine.lock:
            stopped.append(scheduler.stop())

    thread = threading.Thread(target=interrupted, daemon=True)
    thread.start()
    thread.join(WAIT_S)
    assert stopped == [True]


def test_ctrl_c_during_run_now_leaves_the_lock_with_the_thread_that_holds_it() -> None:
    """The first ends the wait; others come while the main thread waits to have the lock back."""
    store, told, errors = Held(), threading.Semaphore(0), []
    store.held = {ClaimRequest}
    scheduler = Scheduler(store, catch_up=0)
    scheduler.add(lambda: None, RARELY, name="job")

    main = threading.get_ident()

    def on_signal(*_: object) -> None:
        told.release()
        raise InterruptedError  # as KeyboardInterrupt, but that would end pytest

    def interrupt(engine: Engine) -> None:
        assert store.came.wait(WAIT_S)
        try:
            with engine.lock:
                for wait_s in (WAIT_S, 0.1, 0.1, 0.1):  # a later one is heard at once only if it can do harm
                    signal.pthread_kill(main, signal.SIGINT)
                    told.acquire(timeout=wait_s)
        except RuntimeError as error:
            errors.append(error)
        store.go_on.set()

    before = signal.signal(signal.SIGINT, on_signal)
    try:
        with scheduler:
            assert scheduler._instance is not None
            thread = threading.Thread(target=interrupt, args=(scheduler._instance,))
            thread.start()
            with pytest.raises(InterruptedError):
                scheduler.run_now("job")
            thread.join(WAIT_S)
    finally:
        signal.signal(signal.SIGINT, before)
    assert errors == []


def test_a_stop_between_two_looks_at_the_instance_harms_nobody_who_asks() -> None:
    """As a health route may, in another thread."""

    class Stopping(Scheduler):
        @property
        def _instance(self) -> Engine | None:
            """The instance for one look, and none from then on."""
            found, self._kept = self._kept, None
            return found

        @_instance.setter
        def _instance(self, instance: Engine | None) -> None:
            self._kept = instance

    with started(MemoryStore()) as it:
        scheduler = Stopping(MemoryStore())
        for name, expected in (("runner", it.engine.runner), ("running", ())):
            scheduler._kept = it.engine
            assert getattr(scheduler, name) == expected


# ---- health ----------------------------------------------------------------------------------------------------------


def test_health_tells_a_store_that_was_not_heard_yet_from_one_that_is_away() -> None:
    """In the first moment of each start a /healthz route said that the store was away."""
    store = Held()
    store.held = {Ping}
    with started(store) as it:
        it.scheduler.add(print, RARELY, name="job")
        assert store.came.wait(WAIT_S)
        health = it.scheduler.health()
        assert (health.started, health.store_reachable, health.store_error) == (True, False, None)
        store.go_on.set()
        until(lambda: it.scheduler.health().store_reachable, "the first answer")
        assert it.scheduler.health().store_error is None


def test_health_counts_the_handlers_that_hang() -> None:
    """Each keeps a worker until it returns, though its run is given up."""
    go_on = threading.Event()
    with started(MemoryStore(), lease=0.3, max_runtime=0.1) as it:
        assert it.run(lambda: go_on.wait(WAIT_S)) == "won"
        until(lambda: it.scheduler.health().handlers_hung == 1, "the handler to count as hung")
        assert it.scheduler.health().attempts_running == 1
        go_on.set()
        until(lambda: it.scheduler.health().handlers_hung == 0, "its end")


class Away(MemoryStore):
    """A store of two places, some of which are away."""

    scattered = True

    def __init__(self, *away: str) -> None:
        super().__init__()
        self.away = away

    def places(self, jobs: Sequence[str], timeout: float) -> list[str]:
        return list(jobs)

    def execute(self, calls: Sequence[Any], timeout: float) -> list[Any]:
        return [self._one(call) for call in calls]

    def _one(self, call: Any) -> Any:
        if isinstance(call, GetJobStates):
            return [self._one(Ping(job=job)) if job in self.away else self._one_state(job) for job in call.jobs]
        if call.job in self.away:
            return StoreError("no answer", transient=True, job=call.job)
        return super().execute([call], 1)[0]

    def _one_state(self, job: str) -> Any:
        return super().execute([GetJobStates((job,))], 1)[0][0]


@pytest.mark.parametrize(("away", "reachable"), [(("a",), True), (("a", "b"), False)])
def test_a_store_is_reachable_while_one_of_its_places_is(away: tuple[str, ...], reachable: bool) -> None:
    """A node that is away is the trouble of its jobs."""
    with started(Away(*away)) as it:
        troubles: list[str | None] = []
        it.scheduler.on("store_error", lambda event: troubles.append(event.job))
        for name in ("a", "b"):
            it.scheduler.add(print, RARELY, name=name)
        until(lambda: set(troubles) == set(away), "the jobs to tell")
        until(lambda: it.scheduler.health().store_reachable == reachable, "health() to know")
        assert (it.scheduler.health().store_error is None) == reachable


# ---- the clock -------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("platform", "goes_on"), [("linux", "CLOCK_BOOTTIME"), ("darwin", "CLOCK_MONOTONIC_RAW")])
def test_durations_are_told_by_the_clock_that_goes_on_during_suspend(
    platform: str, goes_on: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """By any other a check passes after waking, though the run was taken over meanwhile."""
    for number, name in enumerate(("CLOCK_BOOTTIME", "CLOCK_MONOTONIC_RAW", "CLOCK_MONOTONIC", "CLOCK_UPTIME_RAW")):
        monkeypatch.setattr(time, name, number, raising=False)
    asleep_ms = {getattr(time, goes_on): 3_600_000}
    monkeypatch.setattr(time, "clock_gettime_ns", lambda clock: (5_000 + asleep_ms.get(clock, 0)) * 1_000_000)
    monkeypatch.setattr(time, "monotonic_ns", lambda: 5_000 * 1_000_000)
    monkeypatch.setattr(sys, "platform", platform)
    clock = _clock.SystemClock()
    shown_ms = clock.boot_ms()
    monkeypatch.undo()
    assert shown_ms == 3_605_000
