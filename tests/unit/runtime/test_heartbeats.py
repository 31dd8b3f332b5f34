"""Heartbeat threads and lease deadlines, including while the store hangs."""

import sys
import threading
import time

import pytest

from leaselib import MemoryStore, Scheduler, StoreError
from leaselib._leases.records import ClaimRequest
from leaselib._leases.requests import GetJobStates, Heartbeat
from leaselib._util.clock import SYSTEM, SystemClock
from tests.support.schedulers.runtime import (
    RARELY,
    WAIT_S,
    BlockingStore,
    EventRecorder,
    run_once,
    started,
    thread_names,
)
from tests.support.waiting import until


def test_hanging_heartbeat_does_not_delay_results_claims_or_stop():
    store = BlockingStore(Heartbeat)
    with started(store, max_workers=1, heartbeat=0.05) as app:
        assert app.run(lambda: store.is_blocking.wait(WAIT_S), "first") == "won"
        until(lambda: app.names() == ["start", "success"])
        assert app.run(lambda: None, "second") == "won"
        until(lambda: app.names() == ["start", "success"] * 2)
        assert app.scheduler.stop()
        assert not store.unblock.is_set()


@pytest.mark.parametrize("polls", [False, True], ids=["waits", "polls"])
def test_handler_is_aborted_at_its_deadline_while_the_store_hangs(polls):
    store = BlockingStore()
    observed = []

    def handler(ctx):
        if polls:
            until(lambda: ctx.abort_reason)
        assert ctx.signal.wait(WAIT_S)
        observed.append((ctx.abort_reason, store.unblock.is_set()))

    with started(store, lease=0.4, heartbeat=0.1) as app:
        store.blocked_types = (Heartbeat,)
        app.run(lambda ctx: ctx.signal.wait(WAIT_S), "other")
        app.run(handler)
        until(lambda: observed)
        until(lambda: app.names().count("lost") == 2)
    assert observed == [("unreachable", False)]


@pytest.mark.parametrize("kind", [ClaimRequest, Heartbeat])
def test_deadline_counts_from_when_the_request_was_sent(kind, skip_time):
    """The store may have renewed the lease long before its response arrives."""
    deadlines_ms = []
    sent_ms = []

    class SlowStore(MemoryStore):
        def execute(self, requests, timeout):
            if any(type(request) is kind for request in requests):
                sent_ms.append(SYSTEM.boot_ms())
                skip_time(2000)
            return super().execute(requests, timeout)

    with started(SlowStore(), lease=30, heartbeat=5) as app:

        def handler(ctx):
            if kind is Heartbeat:
                ctx.checkpoint(1, flush=True)
            deadlines_ms.extend(attempt.lease.deadline_ms for attempt in app.engine.attempts())

        app.run(handler)
        until(lambda: app.names() == ["start", "success"])
    assert sent_ms[0] + 20000 < deadlines_ms[0] <= sent_ms[0] + 25000


@pytest.mark.parametrize("heartbeat", [0.4, 5])
def test_max_runtime_does_not_wait_for_a_heartbeat(heartbeat):
    scheduler = Scheduler(MemoryStore(), lease=30, heartbeat=heartbeat, max_runtime=0.3, catch_up=0)
    recorder = EventRecorder(scheduler)
    scheduler.add(lambda ctx: ctx.sleep(20), RARELY, name="long")
    with scheduler:
        scheduler.run_now("long")
        event = recorder.wait("failed")
    assert event.duration is not None
    assert 0.3 <= event.duration < 4
    assert event.error is not None
    assert "max_runtime" in event.error


@pytest.mark.parametrize(("platform", "clock_name"), [("linux", "CLOCK_BOOTTIME"), ("darwin", "CLOCK_MONOTONIC_RAW")])
def test_boot_clock_includes_system_suspend(platform, clock_name, monkeypatch):
    """With any other clock, a check could pass after a takeover during suspend."""
    for number, name in enumerate(("CLOCK_BOOTTIME", "CLOCK_MONOTONIC_RAW", "CLOCK_MONOTONIC", "CLOCK_UPTIME_RAW")):
        monkeypatch.setattr(time, name, number, raising=False)
    asleep_ms = {getattr(time, clock_name): 3600000}
    monkeypatch.setattr(time, "clock_gettime_ns", lambda clock: (5000 + asleep_ms.get(clock, 0)) * 1000000)
    monkeypatch.setattr(time, "monotonic_ns", lambda: 5000 * 1000000)
    monkeypatch.setattr(sys, "platform", platform)
    clock = SystemClock()
    shown_ms = clock.boot_ms()
    monkeypatch.undo()
    assert shown_ms == 3605000


def test_every_run_on_a_reused_worker_gets_heartbeats():
    store = MemoryStore()

    def wait_for_renewal(ctx):
        first_lease_end = store.get(ctx.job, ctx.slot).lease_end
        until(lambda: store.get(ctx.job, ctx.slot).lease_end > first_lease_end)

    with started(store, max_workers=1, heartbeat=0.02) as app:
        alarm = app.engine._heartbeats.alarm
        for number in range(1, 4):
            app.run(wait_for_renewal, f"job{number}")
            app.wait("success", count=number)
            until(lambda: alarm.sleeps_past(SYSTEM.boot_ms() + 2000 * WAIT_S), "the heartbeat thread to go idle")
        assert thread_names("worker") == ["leaselib-worker-1"]


def test_second_thread_enforces_max_runtime_while_a_heartbeat_hangs():
    store = BlockingStore(Heartbeat)
    with started(store, lease=600, heartbeat=0.02) as app:
        app.run(lambda ctx: ctx.sleep(600), "other")
        assert store.is_blocking.wait(WAIT_S)
        app.run(lambda ctx: ctx.sleep(600), max_runtime=0.05)
        assert "max_runtime" in app.wait("failed").error


def test_heartbeats_use_the_main_connection_if_their_own_fails():
    class Store(MemoryStore):
        def execute(self, requests, timeout):
            if threading.current_thread().name.startswith("leaselib-beat"):
                return [StoreError("wrong password")] * len(requests)
            return super().execute(requests, timeout)

    def handler(ctx):
        for number in range(3):
            ctx.checkpoint(number, flush=True)

    assert run_once(handler, store=Store()).error is None


class OutageStore(MemoryStore):
    """Refuses heartbeats while `is_down` is set, and counts them."""

    def __init__(self):
        super().__init__()
        self.is_down = True
        self.refused = 0

    def execute(self, requests, timeout):
        if self.is_down and any(isinstance(request, Heartbeat) for request in requests):
            self.refused += 1
            raise StoreError("connection refused", transient=True)
        return super().execute(requests, timeout)


@pytest.mark.parametrize("on_store_loss", ["abort", "continue"])
def test_checkpoint_flush_outlasts_an_outage_that_the_lease_does(on_store_loss, skip_time):
    store = OutageStore()
    with started(store, lease=300, heartbeat=5, on_store_loss=on_store_loss) as app:
        app.run(lambda ctx: ctx.checkpoint(1, flush=True))
        until(lambda: store.refused)
        skip_time(200_000)
        refused_before = store.refused
        until(lambda: store.refused > refused_before + 1)
        store.is_down = False
        assert app.wait("success", "failed").error is None


@pytest.mark.slow
def test_checkpoint_flush_in_a_longer_outage_leaves_the_run_to_the_next_attempt():
    store = OutageStore()
    resumed_from = []

    def handler(ctx):
        resumed_from.append(ctx.resume)
        if ctx.attempt == 1:
            try:
                ctx.checkpoint("half", flush=True)
            finally:
                store.is_down = False

    with started(store, lease=2) as app:
        app.run(handler)
        event = app.wait("success", "failed")
    assert (event.name, resumed_from) == ("success", [None, "half"])


def test_heartbeats_continue_while_the_scheduler_thread_hangs():
    store = BlockingStore()
    with started(store, lease=600, heartbeat=0.02) as app:
        app.run(lambda ctx: ctx.signal.wait())
        store.blocked_types = (GetJobStates,)
        app.scheduler.add(print, RARELY, name="other")
        assert store.is_blocking.wait(WAIT_S)
        store.blocked_types = ()
        for _ in range(3):
            (run,) = store.runs("job")
            until(lambda run=run: store.get("job", run.slot).lease_end > run.lease_end, "a renewal")


def test_standby_thread_enforces_deadlines_while_a_heartbeat_hangs():
    store = BlockingStore()
    may_end = threading.Event()  # The handlers make no checks, which would notice the deadline themselves.
    with started(store, lease=1, heartbeat=0.02) as app:
        try:
            for name in ("first", "second"):
                app.run(lambda: may_end.wait(2 * WAIT_S), name)
            (run,) = store.runs("second")
            until(
                lambda: (store.runs("second")[0].lease_end - run.lease_end).total_seconds() > 0.1 or app.named("lost")
            )
            store.blocked_types = (Heartbeat,)  # By now one thread keeps time, and the other stands by.
            until(lambda: len(app.named("lost")) >= 2, "both deadlines")
        finally:
            may_end.set()
