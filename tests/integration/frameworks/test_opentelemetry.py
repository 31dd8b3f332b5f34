"""The spans that real runs export through the OpenTelemetry SDK."""

import contextlib
import os
import socket
import sys
import threading

import pytest
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

from leaselib import At, Scheduler
from leaselib.integrations.opentelemetry import span
from leaselib.testing import Simulation
from tests.support.records.undecodable import ESCAPED_NAME, FAILING_HANDLERS, NAME
from tests.support.schedulers.runtime import RARELY, run_once
from tests.support.waiting import until


class StockError(Exception):
    pass


@pytest.fixture
def exporter(monkeypatch):
    exporter = InMemorySpanExporter()
    provider = TracerProvider(shutdown_on_exit=False)
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    # set_tracer_provider() works only once per process.
    monkeypatch.setattr(trace, "get_tracer_provider", lambda: provider)
    return exporter


@pytest.fixture
def scheduler(tmp_path):
    with Scheduler(f"sqlite:///{tmp_path}/jobs.db", around=span, catch_up=0) as scheduler:
        yield scheduler


def wait_for_spans(exporter, count):
    until(lambda: len(exporter.get_finished_spans()) >= count, f"{count} finished spans")
    return exporter.get_finished_spans()


def test_attempt_span_is_the_parent_of_handler_spans(scheduler, exporter):
    contexts = []

    @scheduler.every(days=1)
    def report(ctx):
        contexts.append(ctx)
        trace.get_tracer("shop").start_span("query").end()

    scheduler.run_now("report")
    query, attempt = wait_for_spans(exporter, 2)
    (ctx,) = contexts
    assert attempt.name == "report"
    assert attempt.parent is None
    assert query.parent == attempt.context
    assert attempt.status.is_ok
    assert dict(attempt.attributes) == {
        "leaselib.job": "report",
        "leaselib.slot": ctx.slot.isoformat(),
        "leaselib.attempt": 1,
        "leaselib.reason": "manual",
        "leaselib.fence": ctx.fence,
        "leaselib.runner": ctx.runner,
        "leaselib.outcome": "success",
    }


@pytest.mark.parametrize(
    ("error_class", "error_type"), [(StockError, f"{__name__}.StockError"), (SystemExit, "SystemExit")]
)
def test_handler_exception_is_recorded_on_the_span(scheduler, exporter, error_class, error_type):
    @scheduler.every(days=1)
    def order():
        raise error_class("out of stock")

    scheduler.run_now("order")
    (attempt,) = wait_for_spans(exporter, 1)
    assert attempt.attributes["leaselib.outcome"] == "failed"
    assert attempt.attributes["error.type"] == error_type
    assert attempt.status.status_code is trace.StatusCode.ERROR
    assert attempt.status.description == f"{error_class.__name__}: out of stock"
    (event,) = attempt.events
    assert event.attributes["exception.message"] == "out of stock"


def test_span_has_no_secret_of_an_exception(scheduler, exporter):
    secret = "Zq7"

    @scheduler.every(days=1)
    def order():
        raise ValueError(f"Key (token)=({secret}) already exists.") from OSError(f"redis://app:{secret}@cache")

    scheduler.run_now("order")
    (attempt,) = wait_for_spans(exporter, 1)
    assert attempt.events[0].attributes["exception.message"] == "Key (token)=(***) already exists."
    assert secret not in attempt.to_json()


def test_hand_over_is_not_an_error(scheduler, exporter):
    started = threading.Event()

    @scheduler.every(days=1)
    def work(ctx):
        started.set()
        ctx.sleep(60)

    scheduler.run_now("work")
    assert started.wait(20)
    scheduler.stop()
    (attempt,) = wait_for_spans(exporter, 1)
    assert attempt.attributes["leaselib.outcome"] == "interrupted"
    assert attempt.status.status_code is trace.StatusCode.UNSET
    assert attempt.events == ()


@pytest.mark.slow
@pytest.mark.parametrize(("check", "outcome"), [(True, "failed"), (False, "interrupted")])
def test_command_that_fails_during_stop_has_the_outcome_of_its_run(scheduler, exporter, tmp_path, check, outcome):
    started, go = tmp_path / "started", tmp_path / "go"
    program = "import os, time; os.mkdir('started')\nwhile not os.path.exists('go'): time.sleep(0.02)\nexit(3)"

    @scheduler.every(days=1)
    def work(ctx):
        threading.Thread(target=lambda: (ctx.signal.wait(), go.touch())).start()
        ctx.run([sys.executable, "-c", program], cwd=tmp_path, check=check)
        ctx.check()

    events = []
    scheduler.on(outcome, events.append)
    scheduler.run_now("work")
    until(started.exists, "the command has started")
    scheduler.stop(60)
    (attempt,) = wait_for_spans(exporter, 1)
    assert (attempt.attributes["leaselib.outcome"], attempt.status.is_ok, len(events)) == (outcome, not check, 1)


def test_span_is_current_inside_other_context_managers(scheduler, exporter):
    current_spans = []

    @contextlib.contextmanager
    def session():
        current_spans.append(trace.get_current_span())
        yield

    @scheduler.every(days=1, around=[span, session])
    def report():
        current_spans.append(trace.get_current_span())

    scheduler.run_now("report")
    (attempt,) = wait_for_spans(exporter, 1)
    assert [current.get_span_context() for current in current_spans] == [attempt.context] * 2


def test_span_of_a_stored_job_is_named_after_its_handler(scheduler, exporter):
    scheduler.handler("remind")(lambda: None)
    scheduler.put_job("remind:42", "remind", At(scheduler.store.now()))
    (attempt,) = wait_for_spans(exporter, 1)
    assert attempt.name == attempt.attributes["leaselib.handler"] == "remind"
    assert attempt.attributes["leaselib.job"] == "remind:42"


@pytest.mark.parametrize("raises", [False, True])
def test_cancelled_run_is_an_error(exporter, raises):
    scheduler = Scheduler("memory://", around=span)

    def work(ctx):
        scheduler.store.cancel("work")
        ctx.signal.wait(60)
        if raises:
            ctx.check()

    scheduler.add(work, RARELY)
    with Simulation(scheduler):
        scheduler.run_now("work")
    (attempt,) = exporter.get_finished_spans()
    assert (attempt.attributes["leaselib.outcome"], attempt.status.is_ok) == ("failed", False)
    assert attempt.attributes["error.type"]


@pytest.mark.parametrize("abort", ["unseen cancellation", "stop"])
def test_handler_that_finishes_despite_an_abort_has_a_successful_span(exporter, abort):
    scheduler = Scheduler("memory://", around=span)

    def work(ctx):
        if abort == "stop":
            scheduler.stop()
            assert ctx.signal.is_set()
        else:
            scheduler.store.cancel("work")
            simulation.advance(20)

    scheduler.add(work, RARELY)
    with Simulation(scheduler) as simulation:
        scheduler.run_now("work")
        (run,) = simulation.store.runs("work")
    (attempt,) = exporter.get_finished_spans()
    assert (run.status, attempt.attributes["leaselib.outcome"], attempt.status.is_ok) == ("success", "success", True)


@pytest.mark.parametrize("method", ["__str__", "__getattr__"])
def test_broken_exception_class_is_not_replaced(exporter, method):
    def work():
        raise type("BrokenError", (Exception,), {method: lambda *_: 1 / 0})

    assert run_once(work, around=span).error.startswith("BrokenError")
    (attempt,) = exporter.get_finished_spans()
    assert attempt.status.description.startswith("BrokenError")
    (event,) = attempt.events
    assert "in work" in event.attributes["exception.stacktrace"]


@pytest.mark.parametrize(("is_final", "outcome"), [(False, "interrupted"), (True, "failed")])
def test_handlers_own_exception_during_a_stop_is_recorded(exporter, is_final, outcome):
    scheduler, started = Scheduler("memory://", around=span, catch_up=0), threading.Event()

    def work(ctx):
        ctx._handle.errors_are_final = is_final  # As for a crontab's command that has a single attempt.
        started.set()
        ctx.signal.wait(60)
        raise StockError

    scheduler.add(work, RARELY)
    with scheduler:
        scheduler.run_now("work")
        assert started.wait(20)
    (attempt,) = wait_for_spans(exporter, 1)
    assert attempt.attributes["leaselib.outcome"] == outcome
    assert attempt.attributes["error.type"].endswith("StockError")


@pytest.mark.parametrize("handler", FAILING_HANDLERS)
def test_every_text_of_a_span_is_valid_utf8(exporter, monkeypatch, handler):
    monkeypatch.setattr(socket, "gethostname", lambda: NAME)
    scheduler = Scheduler("memory://", around=span, catch_up=0)
    scheduler.add(handler, RARELY, name="load")
    with scheduler:
        scheduler.run_now("load")
        (attempt,) = wait_for_spans(exporter, 1)
    (event,) = attempt.events
    for value in (attempt.status.description, *attempt.attributes.values(), *event.attributes.values()):
        assert NAME not in str(value)
    assert ESCAPED_NAME in event.attributes["exception.stacktrace"]
    assert attempt.attributes["leaselib.runner"].startswith(ESCAPED_NAME)


def test_long_error_is_escaped_but_otherwise_complete(exporter):
    text = "\xe9t\xe9\n" * 5_000

    def load():
        raise ValueError(text + NAME)

    run_once(load, around=span)
    (attempt,) = exporter.get_finished_spans()
    assert attempt.status.description == f"ValueError: {text}{ESCAPED_NAME}"
    assert attempt.events[0].attributes["exception.message"] == text + ESCAPED_NAME


def test_discarded_run_is_no_error(scheduler, exporter):
    scheduler.handler("parse", discard_on=ValueError)(lambda: int("invalid"))
    scheduler.enqueue("parse")
    (attempt,) = wait_for_spans(exporter, 1)
    assert (attempt.attributes["leaselib.outcome"], attempt.status.is_ok, attempt.events) == ("discarded", True, ())


@pytest.mark.parametrize(("sees_stop", "outcome"), [(False, "discarded"), (True, "interrupted")])
def test_span_does_not_change_what_a_discard_during_a_stop_does(exporter, sees_stop, outcome):
    scheduler = Scheduler("memory://", around=span)

    @scheduler.handler(discard_on=StockError)
    def order(ctx):
        scheduler.stop()
        assert not sees_stop or ctx.signal.is_set()
        raise StockError

    with Simulation(scheduler, raise_errors=False) as simulation:
        job = order.enqueue()
        simulation.advance(5)
        (run,) = simulation.store.runs(job)
    (attempt,) = exporter.get_finished_spans()
    assert (attempt.attributes["leaselib.outcome"], attempt.status.is_ok) == (outcome, True)
    assert run.released == sees_stop


def crash():
    os._exit(3)


def sell_out():
    raise StockError


@pytest.mark.slow
@pytest.mark.system
@pytest.mark.parametrize(("function", "outcome"), [(crash, "lost"), (sell_out, "failed")])
def test_span_of_a_subprocess_has_the_outcome_of_its_event(scheduler, exporter, function, outcome):
    events = []
    scheduler.on(outcome, events.append)
    scheduler.handler(subprocess=True)(function).enqueue()
    until(lambda: events, f"the event {outcome}")
    (attempt,) = wait_for_spans(exporter, 1)
    assert (attempt.attributes["leaselib.outcome"], attempt.status.is_ok) == (outcome, False)
