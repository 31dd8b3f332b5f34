"""How a handler's exceptions and return values are recorded and logged."""

import importlib
import logging
import sys
import threading
import traceback
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass
from typing import Any

import pytest

from leaselib import MemoryStore, Scheduler
from leaselib.integrations.opentelemetry import span
from leaselib.testing import Simulation
from tests.support.schedulers.runtime import (
    RARELY,
    EventRecorder,
    run_once,
    started,
)
from tests.support.waiting import until


def test_failure_is_logged_with_the_handler_traceback(caplog):
    def failing_handler():
        raise RuntimeError("boom")

    run_once(failing_handler)
    (record,) = [record for record in caplog.records if record.levelno == logging.ERROR]
    text = logging.Formatter().format(record)
    assert "in failing_handler" in text
    assert text.endswith("RuntimeError: boom")


class BrokenLogHandler(logging.Handler):
    def emit(self, record):
        raise OSError("no network")


def test_failure_goes_to_stderr_if_logging_raises(capsys, monkeypatch):
    monkeypatch.setattr(logging.getLogger("leaselib.scheduler"), "handlers", [BrokenLogHandler()])
    scheduler = Scheduler(MemoryStore(), catch_up=0)
    recorder = EventRecorder(scheduler)
    scheduler.add(lambda: 1 / 0, RARELY, name="job")
    with scheduler:
        scheduler.run_now("job")
        recorder.wait("failed")
    stderr = capsys.readouterr().err
    assert "ZeroDivisionError" in stderr
    assert "A logging handler or filter raised OSError: no network" in stderr


def test_log_record_has_fields_and_exc_info_with_a_custom_record_factory(caplog):
    factory = logging.getLogRecordFactory()

    def custom_factory(*args, **kwargs):
        record = factory(*args, **kwargs)
        record.job = None
        return record

    scheduler = Scheduler(MemoryStore(), catch_up=0)
    recorder = EventRecorder(scheduler)
    scheduler.add(lambda: 1 / 0, RARELY, name="job")
    logging.setLogRecordFactory(custom_factory)
    try:
        with scheduler:
            scheduler.run_now("job")
            recorder.wait("failed")
    finally:
        logging.setLogRecordFactory(factory)
    (record,) = [r for r in caplog.records if r.levelno == logging.ERROR]
    assert vars(record)["job"] == "job"
    assert record.exc_info is not None
    assert record.exc_info[0] is ZeroDivisionError
    assert "<lambda>" in "".join(traceback.format_tb(record.exc_info[2]))


@dataclass(frozen=True)
class FrozenError(Exception):
    code: int


@dataclass
class GroupLikeError(Exception):
    exceptions: Any


class DynamicAttributeError(Exception):
    def __getattr__(self, name):
        return self.args[0][name]


@pytest.fixture(params=["no framework", "django.db", "flask"])
def framework(request, monkeypatch):
    """Decide which framework the program has imported, whatever earlier tests have. Each one wraps every call."""
    if request.param != "no framework":
        importlib.import_module(request.param)
    for package, module in {"django.db": "django.db", "flask": "flask.globals"}.items():
        if package != request.param:
            monkeypatch.delitem(sys.modules, module, raising=False)


@pytest.mark.usefixtures("framework")
@pytest.mark.parametrize(
    ("kind", "given"),
    [(FrozenError, 402), (GroupLikeError, None), (GroupLikeError, ["no name"]), (DynamicAttributeError, {})],
)
def test_unusual_exception_classes_fail_the_run_normally(kind, given):
    scheduler = Scheduler(MemoryStore(), catch_up=0)
    recorder = EventRecorder(scheduler)

    def job():
        raise kind(given)

    scheduler.add(job, RARELY)
    with scheduler:
        scheduler.run_now("job")
        assert recorder.wait("success", "failed").error == f"{kind.__name__}: {given}"
        assert scheduler.health().internal_errors == 0


@pytest.mark.usefixtures("framework")
@pytest.mark.parametrize("options", [{"log_tail": 5}, {"around": [nullcontext, nullcontext]}, {"around": span}])
def test_frozen_exception_is_not_replaced_on_its_way_out(options):
    scheduler = Scheduler(MemoryStore(), catch_up=0, **options)
    recorder = EventRecorder(scheduler)

    def job():
        raise FrozenError(402)

    scheduler.add(job, RARELY)
    with scheduler:
        scheduler.run_now("job")
        assert recorder.wait("failed").error == "FrozenError: 402"


@pytest.mark.usefixtures("framework")
def test_frozen_exceptions_of_listeners_and_alert_functions_are_logged_unchanged(caplog):
    def raise_frozen(*_):
        raise FrozenError(402)

    def logged():
        return [record.exc_info[0] for record in caplog.records if "raised an exception" in record.getMessage()]

    scheduler = Scheduler(MemoryStore(), catch_up=0)
    scheduler.on("failed", raise_frozen)
    scheduler.on_problem(raise_frozen)
    scheduler.add(lambda: 1 / 0, RARELY, name="job")
    with scheduler:
        scheduler.run_now("job")
        until(lambda: len(logged()) >= 2, "the listener and the alert function to fail")
    assert set(logged()) == {FrozenError}


@pytest.mark.usefixtures("framework")
def test_frozen_exception_leaves_a_retry_loop_and_a_simulation_unchanged():
    scheduler = Scheduler(MemoryStore(), catch_up=0)

    @scheduler.every(hours=1)
    def job(ctx):
        for attempt in ctx.retrying(wait=0):
            with attempt:
                raise FrozenError(402)

    with pytest.raises(FrozenError), Simulation(scheduler) as simulation:
        simulation.advance(hours=1)


def test_events_are_queued_under_the_engine_lock(monkeypatch):
    """This keeps events in the order of the decisions that caused them."""
    scheduler = Scheduler(MemoryStore())
    recorder = EventRecorder(scheduler)
    scheduler.add(lambda: None, RARELY, name="job")
    with scheduler:
        engine = scheduler._internals.launcher.runtime
        assert engine is not None
        put = engine.events.put
        lock_held = []

        def recording_put(*event):
            lock_held.append(engine.lock._is_owned())
            put(*event)

        monkeypatch.setattr(engine.events, "put", recording_put)
        scheduler.run_now("job")
        recorder.wait("success")
    assert lock_held == [True] * 3


@pytest.mark.parametrize("error", [MemoryError, RuntimeError, SystemExit])
def test_result_that_cannot_be_encoded_is_still_a_success(error):
    class Unreadable(dict):
        def items(self):
            raise error

    assert run_once(lambda: Unreadable(key=1)).name == "success"


def test_huge_result_is_dropped_and_the_run_succeeds():
    store = MemoryStore()
    assert run_once(lambda: ["x" * 10_000] * 10_000, store=store).name == "success"
    assert store.runs("job")[0].result is None


@pytest.mark.slow
@pytest.mark.parametrize(("status", "outcome"), [(0, "success"), (None, "success"), (2, "failed"), ("", "failed")])
def test_exit_status_decides_the_outcome_also_for_around(status, outcome):
    commits = []

    @contextmanager
    def transaction(ctx):
        yield
        commits.append(ctx.job)

    assert run_once(lambda: sys.exit(status), around=transaction).name == outcome
    assert bool(commits) == (outcome == "success")


def test_exit_with_status_0_after_a_request_to_stop_hands_the_run_over():
    with started() as app:
        app.run(lambda ctx: ctx.signal.wait() and sys.exit(0))
        app.wait("start")
    assert app.wait("success", "failed", "interrupted").handed_over


def test_hang_is_reported_as_an_error_while_it_lasts(caplog):
    unblock = threading.Event()
    with started(lease=0.6, max_runtime=0.01, max_attempts=1, on_store_loss="continue") as app:
        app.run(lambda: unblock.wait(60))
        try:
            assert app.wait("lost").reason == "timeout"
        finally:
            unblock.set()
    assert [record.levelname for record in caplog.records if getattr(record, "event", "") == "lost"] == ["ERROR"]
