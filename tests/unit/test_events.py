"""Listeners and the dispatcher: who is called, in which order, and what a log record holds."""

from __future__ import annotations

import dataclasses
import logging
import subprocess
import sys
import threading
from collections.abc import Iterator
from typing import Any

import pytest

from leaselib import events
from leaselib._runtime.executor import trace_of
from leaselib._util import threads
from leaselib._util.clock import from_ms
from leaselib.errors import ConfigurationError
from leaselib.events import EVENT_NAMES, Dispatcher, Event, Listeners


def event(name: str = "success", **fields: Any) -> Event:
    """An event of a run of job `report`."""
    given = {"job": "report", "slot": from_ms(0), "attempt": 1, "token": "secret-token", "runner": "a"}
    return Event(name, **{**given, "at": from_ms(5), **fields})


@pytest.fixture
def listeners() -> Listeners:
    """Nobody listens."""
    return Listeners()


@pytest.fixture
def records() -> Iterator[list[logging.LogRecord]]:
    """The records of logger `leaselib`, at every level."""
    found: list[logging.LogRecord] = []

    class Keep(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            found.append(record)

    logger, handler = logging.getLogger("leaselib"), Keep()
    level = logger.level
    logger.addHandler(handler)
    logger.setLevel(logging.DEBUG)
    yield found
    logger.removeHandler(handler)
    logger.setLevel(level)


def emit(dispatcher: Dispatcher, event: Event, trace: str | None = None) -> None:
    """Tells of an event, and waits until that is done."""
    dispatcher.put(event, trace)
    dispatcher.close(10_000)


def test_the_event_names_are_the_documented_ones():
    assert EVENT_NAMES == (
        "start",
        "success",
        "failed",
        "lost",
        "interrupted",
        "skip",
        "rescheduled",
        "overdue",
        "store_error",
        "store_ok",
        "stopped",
    )


@pytest.mark.parametrize("name", ["finish", "", None, ["start"], "START"])
def test_an_event_that_there_isnt_is_refused_with_those_that_there_are(name: Any, listeners: Listeners):
    with pytest.raises(ConfigurationError, match=r"there is no event .*; events are start, success, failed, lost"):
        listeners.add(name, print)


def test_a_listener_that_cant_be_called_is_refused(listeners: Listeners):
    with pytest.raises(ConfigurationError, match=r"a listener must take one Event .*; this is 'print'"):
        listeners.add("start", "print")  # type: ignore[arg-type]


def test_listeners_are_called_in_the_order_of_adding_and_only_for_their_event(listeners: Listeners):
    heard: list[tuple[str, str]] = []
    listeners.add("success", lambda e: heard.append(("first", e.name)))
    listeners.add("failed", lambda e: heard.append(("failed", e.name)))
    listeners.add("success", lambda e: heard.append(("second", e.name)))
    emit(Dispatcher(listeners), event())
    assert heard == [("first", "success"), ("second", "success")]


@pytest.mark.parametrize("error", [ValueError("boom"), SystemExit(1), KeyboardInterrupt()])
def test_a_listener_that_raises_is_logged_and_harms_no_other(
    error: BaseException, listeners: Listeners, records: list[logging.LogRecord]
):
    def bad(_: Event) -> None:
        raise error

    heard: list[str] = []
    listeners.add("success", bad)
    listeners.add("success", lambda e: heard.append(e.name))
    emit(Dispatcher(listeners), event())
    assert heard == ["success"]
    assert "raised" in records[0].getMessage()
    assert records[0].exc_info[1] is error
    assert records[-1].getMessage().startswith("success")


def test_a_log_filter_that_raises_harms_nothing(listeners: Listeners):
    class Bad(logging.Filter):
        def filter(self, record: logging.LogRecord) -> bool:
            raise RuntimeError("filter")

    heard: list[int | None] = []
    listeners.add("failed", lambda e: heard.append(e.attempt))
    logger, bad = logging.getLogger("leaselib.scheduler"), Bad()
    logger.addFilter(bad)
    try:
        dispatcher = Dispatcher(listeners)
        dispatcher.put(event("failed", attempt=1))
        emit(dispatcher, event("failed", attempt=2))
    finally:
        logger.removeFilter(bad)
    assert heard == [1, 2]


@pytest.mark.parametrize(
    ("name", "logger", "level"),
    [
        ("start", "leaselib.scheduler", logging.DEBUG),
        ("success", "leaselib.scheduler", logging.INFO),
        ("failed", "leaselib.scheduler", logging.ERROR),
        ("lost", "leaselib.scheduler", logging.WARNING),
        ("interrupted", "leaselib.scheduler", logging.WARNING),
        ("skip", "leaselib.scheduler", logging.INFO),
        ("store_error", "leaselib.store", logging.WARNING),
        ("store_ok", "leaselib.store", logging.INFO),
        ("stopped", "leaselib.scheduler", logging.INFO),
    ],
)
def test_every_event_is_one_record_of_its_logger_and_level(
    name: str, logger: str, level: int, listeners: Listeners, records: list[logging.LogRecord]
):
    emit(Dispatcher(listeners), event(name))
    assert [(r.name, r.levelno) for r in records] == [(logger, level)]


@pytest.mark.parametrize(
    "given",
    [
        event("interrupted", handed_over=True),
        event("start", reason="takeover", attempt=2),
        event("start", reason="hand-over", attempt=2),
    ],
    ids=["released", "taken over", "handed over"],
)
def test_a_run_that_goes_from_one_instance_to_another_is_logged_as_information(
    given: Event, listeners: Listeners, records: list[logging.LogRecord]
):
    emit(Dispatcher(listeners), given)
    assert records[0].levelno == logging.INFO


def test_a_record_has_every_field_and_its_text_has_no_token(listeners: Listeners, records: list[logging.LogRecord]):
    given = event("skip", reason="missed", count=7, error="why")
    emit(Dispatcher(listeners), given)
    (record,) = records
    assert record.event == "skip"
    for field in dataclasses.fields(Event):
        if field.name != "name":
            assert getattr(record, field.name) == getattr(given, field.name), field.name
    assert record.getMessage() == (
        "skip job=report slot=1970-01-01 00:00:00+00:00 attempt=1 reason=missed why=why count=7"
    )
    assert "secret-token" not in record.getMessage()


def test_a_failure_is_logged_with_its_traceback(listeners: Listeners, records: list[logging.LogRecord]):
    emit(Dispatcher(listeners), event("failed", error="ValueError: boom"), trace_of(ValueError("boom")))
    assert logging.Formatter().format(records[0]).endswith("\nValueError: boom")


def test_a_text_from_the_store_cant_forge_log_lines(listeners: Listeners, records: list[logging.LogRecord]):
    emit(Dispatcher(listeners), event("failed", error="a\nsuccess job=x\x1b[2J\u2028"))
    assert records[0].getMessage().isprintable()
    assert "a\\nsuccess" in records[0].getMessage()


def test_a_long_error_is_cut_in_the_log_and_whole_in_the_record(listeners: Listeners, records: list[logging.LogRecord]):
    emit(Dispatcher(listeners), event("failed", error="x" * 4_096))
    assert len(records[0].getMessage()) < 500
    assert len(records[0].error) == 4_096


def test_a_slow_listener_holds_up_nobody_and_the_oldest_events_are_dropped_and_counted(
    listeners: Listeners, monkeypatch: pytest.MonkeyPatch, records: list[logging.LogRecord]
):
    monkeypatch.setattr(events, "QUEUE_SIZE", 3)
    heard: list[int | None] = []
    called, go_on = threading.Event(), threading.Event()

    def slow(event: Event) -> None:
        called.set()
        assert go_on.wait(10)
        heard.append(event.attempt)

    listeners.add("success", slow)
    dispatcher = Dispatcher(listeners)
    dispatcher.put(event(attempt=0))
    assert called.wait(10)
    for n in range(1, 6):
        dispatcher.put(event(attempt=n))
    assert (heard, dispatcher.dropped, records) == ([], 2, [])
    go_on.set()
    dispatcher.close(10_000)
    assert heard == [0, 3, 4, 5]
    assert [r.getMessage() for r in records if "too slow" in r.getMessage()] == [
        "listeners are too slow: 2 events were dropped so far"
    ]


def test_what_is_told_after_close_reaches_listeners_too(listeners: Listeners):
    """A handler may outlast stop()."""
    heard: list[str] = []
    over = threading.Event()
    listeners.add("stopped", lambda e: heard.append(e.name))
    listeners.add("success", lambda e: over.set())
    dispatcher = Dispatcher(listeners)
    emit(dispatcher, event("stopped"))
    assert heard == ["stopped"]
    dispatcher.put(event())
    assert over.wait(10)


def test_where_no_thread_can_be_made_events_are_told_at_the_end(listeners: Listeners, monkeypatch: pytest.MonkeyPatch):
    def refuse(name: str, target: object) -> None:
        raise RuntimeError("can't start new thread")

    heard: list[str] = []
    listeners.add("success", lambda e: heard.append(e.name))
    monkeypatch.setattr(threads, "spawn", refuse)
    emit(Dispatcher(listeners), event())
    assert heard == ["success"]


def test_a_listener_that_closes_does_not_wait_for_itself(listeners: Listeners):
    """It may stop the scheduler."""
    closed = threading.Event()
    dispatcher = Dispatcher(listeners)

    def close(_: Event) -> None:
        assert dispatcher.is_current
        dispatcher.close(60_000)
        closed.set()

    listeners.add("success", close)
    dispatcher.put(event())
    assert closed.wait(10)
    assert not dispatcher.is_current


@pytest.mark.parametrize(
    ("name", "reason", "error", "level", "wanted"),
    [
        ("start", "scheduled", None, logging.INFO, False),
        ("start", "takeover", None, logging.INFO, True),
        ("start", "scheduled", None, logging.DEBUG, True),
        ("success", None, None, logging.WARNING, False),
        ("success", None, "raised after ctx.finish", logging.WARNING, True),
        ("failed", None, "boom", logging.ERROR, True),
    ],
)
def test_only_what_is_logged_or_listened_to_is_wanted(
    name: str, reason: str | None, error: str | None, level: int, wanted: bool, listeners: Listeners,
    caplog: pytest.LogCaptureFixture,
):  # fmt: skip
    with caplog.at_level(level, "leaselib"):
        assert Dispatcher(listeners).wanted(name, reason, error) is wanted
        listeners.add(name, print)
        assert Dispatcher(listeners).wanted(name, reason, error)


def test_an_event_cant_be_changed():
    with pytest.raises(dataclasses.FrozenInstanceError):
        event().name = "other"  # type: ignore[misc]


FAILS = """
import logging, logging.config, threading
from leaselib import MemoryStore, Scheduler

def configure(): {setup}
def bill(): raise ValueError("no such customer")

ended = threading.Event()
{early}
with Scheduler(MemoryStore()) as scheduler:
    {late}
    scheduler.on("failed", lambda event: ended.set())
    scheduler.every(days=1, catch_up=0)(bill)
    scheduler.run_now("bill")
    assert ended.wait(20)
"""
SETUPS = {
    "none": "pass",
    "basicConfig": "logging.basicConfig()",
    "dictConfig": "logging.config.dictConfig({'version': 1, 'handlers': {'h': {'class': 'logging.StreamHandler'}}, "
    "'root': {'handlers': ['h']}})",
    "dictConfig without handlers": "logging.config.dictConfig({'version': 1})",
}


@pytest.mark.parametrize("when", ["early", "late"])
@pytest.mark.parametrize("setup", SETUPS)
def test_a_failing_job_is_seen_however_logging_is_set_up(setup: str, when: str):
    """With its traceback if anything is set up; and nothing else is said that a program didn't ask for."""
    program = FAILS.format(setup=SETUPS[setup], **{"early": "", "late": "", when: "configure()"})
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=50, check=True)
    assert done.stderr.count("failed job=bill") == 1
    assert "ValueError: no such customer" in done.stderr
    assert ("in bill" in done.stderr) == (setup in ("basicConfig", "dictConfig")) == ("Traceback" in done.stderr)
    assert done.stderr.count("job=") == 1


def test_each_logger_outlives_a_configuration_that_does_not_name_it_and_can_be_silenced():
    import leaselib.stores.redis._line  # noqa: F401

    loggers = [logger for name, logger in logging.Logger.manager.loggerDict.items() if name.startswith("leaselib.")]
    assert loggers
    for logger in loggers:
        if isinstance(logger, logging.Logger):
            assert type(logger) is events.Log, logger
            logger.disabled = True
            assert not logger.isEnabledFor(logging.CRITICAL)
            logger.disabled = False
