"""What the engine does on behalf of the core: events, log records, shard lookups, the overdue scan and stop()."""

import logging
import threading
from datetime import timedelta

import pytest

from leaselib import At, Every, MemoryStore, StoreError, __version__
from leaselib._model.requests import UpdateJobMetadata
from leaselib._util.clock import SYSTEM, SystemClock, from_ms
from tests.support.runtime import RARELY, WAIT_S, refuse_threads, started
from tests.support.waiting import until

DAY_MS = 86_400_000


class OffsetClock(SystemClock):
    def __init__(self, offset_ms):
        super().__init__()
        self.offset_ms = offset_ms

    def wall_ms(self):
        return super().wall_ms() + self.offset_ms


class ShardedStore(MemoryStore):
    """Puts each job on its own shard, unless `lookup_error` is set."""

    sharded = True
    lookup_error = None

    def shards(self, jobs, timeout):
        if self.lookup_error is not None:
            raise self.lookup_error
        return [f"shard of {job:s}" for job in jobs]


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


def test_stored_job_runs_on_a_sharded_store_without_jobs_in_code():
    with started(ShardedStore()) as app:
        app.scheduler.put_job("mail:1", "send", At(app.scheduler.store.now()))
        app.scheduler.handler("send")(lambda: None)
        assert app.wait("success").job == "mail:1"
        assert app.scheduler.health().internal_errors == 0


def test_failed_shard_lookup_is_reported_and_run_now_may_be_retried():
    store = ShardedStore()
    store.lookup_error = StoreError("cluster is down", transient=False)
    with started(store) as app:
        with pytest.raises(StoreError, match=r"Could not start job 'job': .*cluster is down") as raised:
            app.run(lambda: None)
        assert raised.value.transient is True
        assert "cluster is down" in app.wait("store_error").error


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


def test_overdue_scan_without_a_thread_is_skipped_and_logged(monkeypatch, caplog):
    caplog.set_level(logging.INFO, "leaselib")
    refuse_threads(monkeypatch, "overdue")
    with started() as app, app.engine.lock:
        app.engine.start_overdue_scan()
    assert "Skipped the scan for overdue jobs: can't start new thread" in caplog.text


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


def test_job_that_is_removed_before_its_shard_is_known_never_runs():
    store = ShardedStore()
    store.lookup_error = StoreError("no route to the cluster", transient=True)
    with started(store) as app:
        for name in ("removed", "kept"):
            app.scheduler.add(lambda: None, Every(0.02), name=name)
        app.wait("store_error")
        app.scheduler.remove("removed")
        store.lookup_error = None
        app.wait("success", count=6)
    assert {event.job for event in app.named("start")} == {"kept"}
