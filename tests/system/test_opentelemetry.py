"""Spans of real runs, as OpenTelemetry's own SDK has them."""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path
from typing import Any

import pytest
from opentelemetry import trace
from opentelemetry.sdk.trace import ReadableSpan, TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

from leaselib import RunContext, Scheduler
from leaselib.integrations.opentelemetry import span
from tests.support.waiting import until
from tests.support.web import examples

exporter = InMemorySpanExporter()


@pytest.fixture(scope="module", autouse=True)
def provider() -> None:
    """A process has one, set once."""
    tracers = TracerProvider()
    tracers.add_span_processor(SimpleSpanProcessor(exporter))
    trace.set_tracer_provider(tracers)


@pytest.fixture
def scheduler(tmp_path: Path) -> Iterator[Scheduler]:
    exporter.clear()
    scheduler = Scheduler(f"sqlite:///{tmp_path}/jobs.db", around=span)
    yield scheduler
    scheduler.stop()


def spans(number: int) -> dict[str, ReadableSpan]:
    """By name, once there are so many."""
    until(lambda: len(exporter.get_finished_spans()) >= number, "spans")
    return {found.name: found for found in exporter.get_finished_spans()}


def test_a_run_has_a_span_that_is_the_parent_of_what_its_handler_does(scheduler: Scheduler) -> None:
    seen: list[RunContext] = []

    @scheduler.every(days=1, catch_up=0)
    def report(ctx: RunContext) -> None:
        seen.append(ctx)
        with trace.get_tracer("shop").start_as_current_span("query"):
            pass

    scheduler.start().run_now("report")
    found = spans(2)
    run, (ctx,) = found["report"], seen
    assert run.parent is None
    assert found["query"].parent == run.context
    assert run.status.is_ok
    assert run.attributes is not None
    assert datetime.fromisoformat(str(run.attributes["leaselib.slot"])) == ctx.slot
    assert {name: value for name, value in run.attributes.items() if name != "leaselib.slot"} == {
        "leaselib.job": "report",
        "leaselib.attempt": 1,
        "leaselib.reason": "manual",
        "leaselib.fence": ctx.fence,
        "leaselib.runner": ctx.runner,
        "leaselib.outcome": "success",
    }


def test_what_a_handler_raises_is_the_spans_error(scheduler: Scheduler) -> None:
    class StockError(Exception):
        pass

    @scheduler.every(days=1, catch_up=0)
    def order() -> None:
        raise StockError("none left")

    @scheduler.every(days=1, catch_up=0)
    def leave() -> None:
        raise SystemExit(3)

    scheduler.start()
    scheduler.run_now("order")
    scheduler.run_now("leave")
    found = spans(2)
    for name, kind, text in (("order", StockError, "none left"), ("leave", SystemExit, "3")):
        failed = found[name]
        assert failed.attributes is not None
        assert failed.attributes["leaselib.outcome"] == "failed"
        assert str(failed.attributes["error.type"]).endswith(kind.__qualname__)
        assert (failed.status.status_code, failed.status.description) == (
            trace.StatusCode.ERROR,
            f"{kind.__name__}: {text}",
        )
        (event,) = failed.events
        assert event.attributes is not None
        assert event.attributes["exception.message"] == text


def test_a_hand_over_is_no_error(scheduler: Scheduler) -> None:
    """Else each deployment would look like trouble."""
    began = threading.Event()

    @scheduler.every(days=1, catch_up=0)
    def wait(ctx: RunContext) -> None:
        began.set()
        ctx.sleep(60)

    scheduler.start().run_now("wait")
    began.wait(20)
    scheduler.stop()
    (run,) = spans(1).values()
    assert run.attributes is not None
    assert run.attributes["leaselib.outcome"] == "interrupted"
    assert run.status.status_code is trace.StatusCode.UNSET
    assert run.events == ()


def test_a_span_goes_with_what_is_around_handlers_already(scheduler: Scheduler) -> None:
    seen = []

    @contextlib.contextmanager
    def session() -> Iterator[None]:
        seen.append(trace.get_current_span())
        yield

    @scheduler.every(days=1, catch_up=0, around=[span, session])
    def report() -> None:
        seen.append(trace.get_current_span())

    scheduler.start().run_now("report")
    (run,) = spans(1).values()
    assert [found.get_span_context() for found in seen] == [run.context] * 2


def test_the_pages_example_makes_spans(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    exporter.clear()
    ((_, program),) = examples("OpenTelemetry")
    names: dict[str, Any] = {"__name__": "traced"}
    exec(program, names)
    with names["scheduler"]:
        assert spans(1)["refresh_prices"].status.is_ok
