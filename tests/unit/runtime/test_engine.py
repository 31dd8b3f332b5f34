"""What the engine does on behalf of the core: events, log records, the overdue scan and stop()."""

import logging
import re
import threading
from datetime import timedelta
from functools import partial
from unittest import mock

import pytest

from leaselib import At, ConfigurationError, Every, MemoryStore, StoreError, __version__
from leaselib._leases.requests import GetRun, UpdateJobMetadata
from leaselib._util.clock import SYSTEM, SystemClock, from_ms
from tests.support.records import job_states
from tests.support.schedulers.runtime import RARELY, WAIT_S, BlockingStore, refuse_threads, started, thread_names
from tests.support.waiting import until

DAY_MS = 86_400_000


class OffsetClock(SystemClock):
    def __init__(self, offset_ms):
        super().__init__()
        self.offset_ms = offset_ms

    def wall_ms(self):
        return super().wall_ms() + self.offset_ms


class FailingStore(MemoryStore):
    """Fails every request while `error` is set."""

    error = None

    def execute(self, requests, timeout):
        error = self.error
        return super().execute(requests, timeout) if error is None else [error] * len(requests)


def test_event_identifies_its_attempt_and_uses_the_store_clock():
    with started(MemoryStore(clock=OffsetClock(DAY_MS))) as app:
        app.run(lambda: None)
        event = app.wait("success")
        (run,) = app.scheduler.store.runs("job")
        assert app.scheduler.health().clock_offset == pytest.approx(DAY_MS / 1000, rel=0.01)
    assert (event.job, event.slot, event.attempt, event.runner) == ("job", run.slot, 1, app.engine.runner)
    assert abs(event.at - run.slot) < timedelta(hours=1)


def test_instance_reports_its_version_and_start_time():
    before = from_ms(SYSTEM.wall_ms())
    with started() as app:
        app.scheduler.add(print, RARELY, name="job")
        (instance,) = until(app.scheduler.store.instances)
    assert instance.version == __version__
    assert before <= instance.since <= from_ms(SYSTEM.wall_ms())


def test_warning_of_the_core_is_logged_unchanged(caplog):
    with started() as app:
        app.scheduler.put_job("100%s", "send", At(app.scheduler.store.now()))
        app.scheduler.store.send_request(UpdateJobMetadata.of("100%s", {"stored": "[]"}))
        app.scheduler.handler("send")(lambda: None)
        (record,) = until(lambda: [record for record in caplog.records if record.levelno == logging.WARNING])
    assert record.getMessage().startswith("Stored job '100%s' cannot run on this instance")


def test_error_of_the_core_is_counted_and_logged_with_its_exception(caplog):
    error = KeyError("unexpected")
    with started() as app:
        with app.engine.lock:
            app.engine.report_error("Cannot process 100%s.", error)
        assert app.scheduler.health().internal_errors == 1
    (record,) = [record for record in caplog.records if record.levelno == logging.ERROR]
    assert (record.getMessage(), record.exc_info[1]) == ("Cannot process 100%s.", error)


def test_stored_job_runs_on_an_instance_without_jobs_in_code():
    with started() as app:
        app.scheduler.put_job("mail:1", "send", At(app.scheduler.store.now()))
        app.scheduler.handler("send")(lambda: None)
        assert app.wait("success").job == "mail:1"
        assert app.scheduler.health().internal_errors == 0


def test_outage_at_the_start_is_reported_and_run_now_may_be_retried():
    store = FailingStore()
    store.error = StoreError("store is down", transient=True)
    with started(store) as app:
        with pytest.raises(StoreError, match=r"Could not start job 'job': .*store is down") as raised:
            app.run(lambda: None)
        assert raised.value.transient is True
        assert "store is down" in app.wait("store_error").error


@pytest.mark.parametrize(("started_elsewhere", "outcome", "skips"), [(True, "won", []), (False, "busy", ["busy"])])
def test_busy_instance_reports_a_skip_only_if_no_other_starts_the_run(started_elsewhere, outcome, skips):
    with started(max_workers=1) as app:
        app.run(lambda ctx: ctx.signal.wait(), "blocker")
        app.scheduler.add(print, RARELY, name="job")
        assert app.engine.run_now("job", forward=lambda: started_elsewhere) == outcome
    assert [event.reason for event in app.named("skip")] == skips


def test_overdue_scan_names_the_job_its_slot_and_its_handler():
    clock = OffsetClock(-DAY_MS)
    store = MemoryStore(clock=clock)
    slot = store.now()
    store.put_job("mail:1", "send", At(slot))
    clock.offset_ms = 0
    with started(store) as app:
        with app.engine.lock:
            app.engine.start_overdue_scan()
        event = app.wait("overdue")
    assert (event.job, event.slot, event.handler) == ("mail:1", slot, "send")


def test_backlog_is_logged_as_a_count_and_listeners_hear_of_each_job(caplog):
    clock = OffsetClock(-DAY_MS)
    store = MemoryStore(clock=clock)
    for number in range(40):
        store.put_job(f"mail:{number}", "send", At(store.now()))
    clock.offset_ms = 0
    with started(store) as app:
        with app.engine.lock:
            app.engine.start_overdue_scan()
        until(lambda: "Overdue jobs of handler 'send': 30 more, 40 so far. No running instance" in caplog.text)
    assert len(app.named("overdue")) == 40
    assert sum(record.levelno == logging.WARNING for record in caplog.records) == 11


def test_overdue_scan_without_a_thread_is_skipped_and_logged(monkeypatch, caplog):
    caplog.set_level(logging.INFO, "leaselib")
    refuse_threads(monkeypatch, "overdue")
    with started() as app, app.engine.lock:
        app.engine.start_overdue_scan()
    assert "Skipped the scan for overdue jobs: can't start new thread" in caplog.text


def test_store_that_keeps_failing_the_check_at_the_start_costs_only_one_thread():
    class UncheckableStore(MemoryStore):
        _has_start_check = True

        def _check_at_start(self, timeout):
            raise StoreError("The server is busy.", transient=True)

    with started(UncheckableStore()) as app:
        for count in (1, 2):
            app.run(lambda: None, f"job-{count}")
            app.wait("success", count=count)
        assert len(thread_names("check")) == 1


@pytest.mark.parametrize("max_runtime", [60, None], ids=["hang", "expired lease"])
def test_alert_shows_a_stack_only_for_a_hang_and_only_that_of_its_own_job(skip_time, max_runtime):
    def ask_bank():
        release.wait(WAIT_S)

    def ask_supplier():
        release.wait(WAIT_S)

    def has_lost(count):
        skip_time(61_000)
        return len(app.named("lost")) >= count

    release, texts = threading.Event(), []
    options = {"max_runtime": max_runtime, "on_store_loss": "continue" if max_runtime else "abort"}
    with started(lease=60, settings={"max_sleep_ms": 5}, **options) as app:
        app.scheduler.on_problem(lambda subject, text: texts.append(text))
        for count, (job, handler) in enumerate([("pay", ask_bank), ("order", ask_supplier)], start=1):
            app.run(handler, job)
            app.wait("start", count=count)
            until(partial(has_lost, count), "the end of the lease")
        (text,) = until(lambda: [text for text in texts if "job 'order'" in text], "the alert")
        release.set()
    assert re.findall(r", in (ask_\w+)", text) == (["ask_supplier"] if max_runtime else [])


def test_stop_from_a_handler_does_not_wait_for_that_handler():
    results = []
    with started() as app:
        app.run(lambda: results.append(app.engine.stop(timeout_ms=int(2_000 * WAIT_S))))
        assert until(lambda: results) == [True]


def test_second_stop_waits_for_the_first_and_returns_its_result():
    release = threading.Event()
    with started(settings={"join_ms": 0, "flush_ms": int(1_000 * WAIT_S)}) as app:
        app.scheduler.on("stopped", lambda event: release.wait(WAIT_S))
        first_stop = threading.Thread(target=app.engine.stop, args=(0,))
        first_stop.start()
        app.wait("stopped")
        results = []
        second_stop = threading.Thread(target=lambda: results.append(app.engine.stop(0)))
        second_stop.start()
        until(lambda: results or app.engine._group.changed._waiters, "the second stop to wait")
        release.set()
        for thread in (first_stop, second_stop):
            thread.join(WAIT_S)
    assert results == [True]


def test_job_that_is_removed_before_the_first_response_never_runs():
    store = FailingStore()
    store.error = StoreError("no route to the store", transient=True)
    with started(store) as app:
        for name in ("removed", "kept"):
            app.scheduler.add(lambda: None, Every(0.02), name=name)
        app.wait("store_error")
        app.scheduler.remove("removed")
        store.error = None
        app.wait("success", count=6)
    assert {event.job for event in app.named("start")} == {"kept"}


def test_job_that_the_engine_does_not_have_cannot_run_now():
    with started() as app, pytest.raises(ConfigurationError, match="was removed"):
        app.engine.run_now("mail:1", forward=pytest.fail)


def test_stopped_instance_asks_no_other_to_start_a_run():
    with started() as app:
        app.scheduler.add(print, RARELY, name="job")
        app.scheduler.stop()
        assert app.engine.run_now("job", forward=lambda: True) == "busy"


def test_run_now_does_not_wait_for_a_scheduled_run_to_get_its_thread(monkeypatch):
    refuse_threads(monkeypatch, "worker")
    with started(settings={"run_now_ms": int(1_000 * WAIT_S)}, catch_up=60, jitter=0) as app:
        app.scheduler.add(print, At(app.scheduler.store.now()), name="job")
        until(app.engine.attempts)
        deadline_ms = SYSTEM.boot_ms() + 1_000 * WAIT_S
        assert app.scheduler.run_now("job") == "overlap"
        assert SYSTEM.boot_ms() < deadline_ms


@pytest.mark.parametrize(("handler", "pings"), [("watched", 1), ("unwatched", 0), ("unknown", 0), (None, 0)])
def test_dead_run_of_a_job_that_is_not_loaded_is_pinged_only_if_its_handler_has_a_check(handler, pings):
    with started() as app, mock.patch.object(app.engine._pings, "put") as put:
        app.scheduler.handler("watched", ping="https://monitor.invalid/check")(lambda: None)
        app.scheduler.handler("unwatched")(lambda: None)
        with app.engine.lock:
            app.engine.emit("interrupted", reason="max_attempts", job="mail:1", slot_ms=0, handler=handler)
    assert [call.args[:2] for call in put.call_args_list] == [("failed", "mail:1")] * pings


@pytest.mark.parametrize(("event", "pings"), [("success", 0), ("failed", 1)])
def test_run_without_an_attempt_here_is_pinged_only_if_it_has_failed(event, pings):
    with started() as app, mock.patch.object(app.engine._pings, "put") as put:
        app.scheduler.add(print, RARELY, name="job", ping="https://monitor.invalid/check")
        with app.engine.lock:
            app.engine.emit(event, job_states.run(0, event))
    assert put.call_count == pings


@pytest.mark.parametrize("caller", ["handler", "listener"])
def test_second_stop_does_not_wait_if_the_first_is_waiting_for_its_caller(caller):
    def stop_again(_event=None):
        results.append(app.engine.stop(int(1_000 * WAIT_S)))
        phases.append(app.engine.has_stopped)

    def handler(ctx):
        ctx.signal.wait(WAIT_S)
        stop_again()

    results, phases = [], []
    with started(settings={"flush_ms": int(1_000 * WAIT_S)}) as app:
        if caller == "handler":
            app.run(handler)
        else:
            app.scheduler.on("stopped", stop_again)
        assert app.engine.stop(int(500 * WAIT_S))
    assert (results, phases) == ([False], [False])


def test_hand_over_that_the_store_has_accepted_is_not_reported_as_unconfirmed(caplog):
    store = BlockingStore(GetRun)
    with started(store, settings={"join_ms": 0}) as app:
        app.run(lambda ctx: ctx.sleep(600))
        app.wait("start")
        stopping = threading.Thread(target=app.engine.stop, args=(int(1_000 * WAIT_S),))
        stopping.start()
        assert store.is_blocking.wait(WAIT_S)  # The run has been released, and is being read back.
        app.engine.cancel_wait()
        stopping.join(WAIT_S)
        assert app.wait("interrupted").handed_over
    assert "did not confirm its outcome" not in caplog.text


def test_cancelled_handler_that_outlasts_the_stop_will_not_start_again(caplog):
    release = threading.Event()
    with started(heartbeat=0.02, settings={"join_ms": 0}) as app:
        app.run(lambda: release.wait(WAIT_S))
        app.scheduler.cancel("job")
        until(lambda: app.engine.attempts()[0].abort.reason)
        assert not app.engine.stop(0)
        release.set()
        until(lambda: not app.engine.cut_off_jobs(), "the end of the handler")
    assert "It will not start again unless you rerun it" in caplog.text


def test_forked_child_does_not_wait_for_the_handlers_of_its_parent():
    with started() as app:
        app.run(lambda ctx: ctx.sleep(600))
        app.wait("start")
        group = app.engine._group
        with app.engine.lock, mock.patch.object(group, "_pid", 0), mock.patch.object(group, "wait_for") as wait_for:
            app.engine.await_late_outcomes()
            assert app.engine.cut_off_jobs() == []
        wait_for.assert_not_called()


@pytest.mark.parametrize(("handler", "check"), [("old", "old"), ("renamed", "current")])
def test_dead_run_pings_its_own_handlers_check_although_the_job_has_changed(handler, check):
    with started() as app, mock.patch.object(app.engine._pings, "put") as put:
        app.scheduler.handler("old", ping="https://monitor.invalid/old")(lambda: None)
        app.scheduler.add(print, RARELY, name="job", ping="https://monitor.invalid/current")
        with app.engine.lock:
            app.engine.emit("interrupted", reason="max_attempts", job="job", slot_ms=0, handler=handler)
    assert [call.args[2].success for call in put.call_args_list] == [f"https://monitor.invalid/{check}?rid={{run_id}}"]
