"""Delivery of events to listeners and to the log."""

import dataclasses
import logging
import subprocess
import sys
import threading
from pathlib import Path

import pytest

import leaselib
from leaselib import ConfigurationError, Event
from leaselib._engine.runtime.notifications.alerts import delivery as alert_delivery
from leaselib._engine.runtime.notifications.alerts.texts import Incident
from leaselib._engine.runtime.notifications.event_delivery import EventDelivery
from leaselib._engine.runtime.notifications.event_log import EventLog
from leaselib._engine.runtime.notifications.listeners import Listeners
from leaselib._jobs.wording.exception_text import capture_failure
from leaselib._leases.metadata import LOST_REASONS, MAX_SKIP_COUNT
from leaselib._util import threads
from leaselib._util.clock import from_ms
from leaselib._util.logs import get_logger
from leaselib.events import EVENT_NAMES
from leaselib.stores import MemoryStore


def event(name="success", **fields):
    """Return an event for a run of the job `report`."""
    given = {"job": "report", "slot": from_ms(0), "attempt": 1, "token": "secret-token", "runner": "a"}
    return Event(name, **{**given, "at": from_ms(5), **fields})


@pytest.fixture
def listeners():
    return Listeners()


@pytest.fixture
def records():
    """Collect leaselib's log records at every level."""
    found = []

    class Collector(logging.Handler):
        def emit(self, record):
            found.append(record)

    logger = logging.getLogger("leaselib")
    handler = Collector()
    level = logger.level
    logger.addHandler(handler)
    logger.setLevel(logging.DEBUG)
    yield found
    logger.removeHandler(handler)
    logger.setLevel(level)


def emit(delivery, event, failure=None):
    """Deliver one event and wait for it."""
    delivery.put(event, failure)
    delivery.flush(10000)


def test_event_names_are_stable():
    assert EVENT_NAMES == (
        "start",
        "success",
        "failed",
        "lost",
        "interrupted",
        "skip",
        "rescheduled",
        "overdue",
        "blocked",
        "store_error",
        "store_ok",
        "stopped",
    )


@pytest.mark.parametrize("name", ["finish", "", None, ["start"], "START"])
def test_unknown_event_is_rejected_with_the_valid_names(name, listeners):
    with pytest.raises(ConfigurationError, match=r"Unknown event .* Choose from: start, success, failed, lost"):
        listeners.add(name, print)


def test_listener_must_be_callable(listeners):
    with pytest.raises(ConfigurationError, match=r"A listener must take one Event .*, got 'print'"):
        listeners.add("start", "print")


def test_listeners_are_called_in_order_and_only_for_their_event(listeners):
    received = []
    listeners.add("success", lambda e: received.append(("first", e.name)))
    listeners.add("failed", lambda e: received.append(("failed", e.name)))
    listeners.add("success", lambda e: received.append(("second", e.name)))
    emit(EventDelivery(listeners, MemoryStore()), event())
    assert received == [("first", "success"), ("second", "success")]


@pytest.mark.parametrize("error", [ValueError("boom"), SystemExit(1), KeyboardInterrupt()])
def test_listener_exception_is_logged_and_other_listeners_still_run(error, listeners, records):
    def failing(_):
        raise error

    received = []
    listeners.add("success", failing)
    listeners.add("success", lambda e: received.append(e.name))
    emit(EventDelivery(listeners, MemoryStore()), event())
    assert received == ["success"]
    assert "raised" in records[0].getMessage()
    assert records[0].exc_info[1] is error
    assert records[-1].getMessage().startswith("success")


def test_failing_log_filter_does_not_stop_delivery(listeners):
    class FailingFilter(logging.Filter):
        def filter(self, record):
            raise RuntimeError("filter")

    received = []
    listeners.add("failed", lambda e: received.append(e.attempt))
    logger = logging.getLogger("leaselib.scheduler")
    failing = FailingFilter()
    logger.addFilter(failing)
    try:
        delivery = EventDelivery(listeners, MemoryStore())
        delivery.put(event("failed", attempt=1))
        emit(delivery, event("failed", attempt=2))
    finally:
        logger.removeFilter(failing)
    assert received == [1, 2]


@pytest.mark.parametrize(
    ("name", "logger", "level"),
    [
        ("start", "leaselib.scheduler", logging.DEBUG),
        ("success", "leaselib.scheduler", logging.INFO),
        ("failed", "leaselib.scheduler", logging.ERROR),
        ("lost", "leaselib.scheduler", logging.WARNING),
        ("interrupted", "leaselib.scheduler", logging.WARNING),
        ("blocked", "leaselib.scheduler", logging.WARNING),
        ("skip", "leaselib.scheduler", logging.INFO),
        ("store_error", "leaselib.store", logging.WARNING),
        ("store_ok", "leaselib.store", logging.INFO),
        ("stopped", "leaselib.scheduler", logging.INFO),
    ],
)
def test_each_event_has_its_logger_and_level(name, logger, level, listeners, records):
    emit(EventDelivery(listeners, MemoryStore()), event(name))
    assert [(r.name, r.levelno) for r in records] == [(logger, level)]


@pytest.mark.parametrize(
    ("given", "level"),
    [
        (event("interrupted", handed_over=True), logging.INFO),
        (event("start", reason="takeover", attempt=2), logging.WARNING),
        (event("start", reason="hand-over", attempt=2), logging.INFO),
    ],
    ids=["released", "taken over", "handed over"],
)
def test_takeover_is_a_warning_but_a_hand_over_is_not(given, level, listeners, records):
    emit(EventDelivery(listeners, MemoryStore()), given)
    assert records[0].levelno == level


def test_new_schedule_is_not_logged_as_an_error(listeners, records):
    emit(EventDelivery(listeners, MemoryStore()), event("rescheduled", error="Now hourly."))
    assert records[0].getMessage().endswith(" why=Now hourly.")


def test_record_has_every_field_but_the_message_omits_the_token(listeners, records):
    given = event("skip", reason="missed", count=7, error="why")
    emit(EventDelivery(listeners, MemoryStore()), given)
    (record,) = records
    assert record.event == "skip"
    for field in dataclasses.fields(Event):
        if field.name != "name":
            assert getattr(record, field.name) == getattr(given, field.name), field.name
    fields = record.getMessage().partition(" - ")[0]
    assert fields == "skip job=report slot=1970-01-01 00:00:00+00:00 attempt=1 reason=missed why=why count=7"
    assert "secret-token" not in record.getMessage()


@pytest.mark.parametrize("reason", [*LOST_REASONS, "paused", "overlap"])
@pytest.mark.parametrize(("count", "subject"), [(None, "This slot is"), (3, "These slots are")])
def test_only_lost_slots_are_explained(records, reason, count, subject):
    EventLog().log(event("skip", job="my report", reason=reason, count=count), None, "each-slot")
    (record,) = records
    advice = ("`leaselib rerun URL 'my report' --missing`", "`leaselib dismiss URL 'my report'`")
    for text in (f"{subject} lost, because", *advice):
        assert (text in record.getMessage()) == (reason in LOST_REASONS)


def test_failure_is_logged_with_its_traceback(listeners, records):
    emit(
        EventDelivery(listeners, MemoryStore()),
        event("failed", error="ValueError: boom"),
        capture_failure(ValueError("boom")),
    )
    assert logging.Formatter().format(records[0]).endswith("\nValueError: boom")


def test_stored_text_cannot_forge_log_lines(listeners, records):
    emit(EventDelivery(listeners, MemoryStore()), event("failed", error="a\nsuccess job=x\x1b[2J\u2028"))
    assert records[0].getMessage().isprintable()
    assert "a\\nsuccess" in records[0].getMessage()


def test_long_error_is_truncated_only_in_the_message(listeners, records):
    emit(EventDelivery(listeners, MemoryStore()), event("failed", error="x" * 4096))
    assert len(records[0].getMessage()) < 500
    assert len(records[0].error) == 4096


def test_slow_listener_causes_the_oldest_events_to_be_dropped(listeners, monkeypatch, records):
    monkeypatch.setattr("leaselib._engine.runtime.notifications.event_delivery.QUEUE_SIZE", 3)
    received = []
    called = threading.Event()
    release = threading.Event()

    def slow(event):
        called.set()
        assert release.wait(10)
        received.append(event.attempt)

    listeners.add("success", slow)
    delivery = EventDelivery(listeners, MemoryStore())
    delivery.put(event(attempt=0))
    assert called.wait(10)
    for n in range(1, 6):
        delivery.put(event(attempt=n))
    assert (received, delivery.dropped, records) == ([], 2, [])
    release.set()
    delivery.flush(10000)
    assert received == [0, 3, 4, 5]
    assert [r.getMessage() for r in records if "too slow" in r.getMessage()] == [
        "Listeners are too slow: 2 events have been dropped so far."
    ]


def test_events_are_delivered_after_close(listeners):
    """A handler may outlast stop()."""
    received = []
    delivered = threading.Event()
    listeners.add("stopped", lambda e: received.append(e.name))
    listeners.add("success", lambda e: delivered.set())
    delivery = EventDelivery(listeners, MemoryStore())
    emit(delivery, event("stopped"))
    assert received == ["stopped"]
    delivery.put(event())
    assert delivered.wait(10)


def test_close_delivers_events_if_no_thread_could_be_started(listeners, monkeypatch):
    def refuse(name, target):
        raise RuntimeError("can't start new thread")

    received = []
    listeners.add("success", lambda e: received.append(e.name))
    monkeypatch.setattr(threads, "spawn", refuse)
    emit(EventDelivery(listeners, MemoryStore()), event())
    assert received == ["success"]


def test_close_from_a_listener_does_not_deadlock(listeners):
    closed = threading.Event()
    delivery = EventDelivery(listeners, MemoryStore())

    def close(_):
        assert delivery.in_own_thread()
        delivery.flush(60000)
        closed.set()

    listeners.add("success", close)
    delivery.put(event())
    assert closed.wait(10)
    assert not delivery.in_own_thread()


@pytest.mark.parametrize(
    ("name", "reason", "error", "level", "wanted"),
    [
        ("start", "scheduled", None, logging.INFO, False),
        ("start", "takeover", None, logging.WARNING, True),
        ("start", "scheduled", None, logging.DEBUG, True),
        ("success", None, None, logging.WARNING, False),
        ("success", None, "raised after ctx.finish", logging.WARNING, True),
        ("failed", None, "boom", logging.ERROR, True),
    ],
)
def test_event_is_wanted_only_if_it_is_logged_or_has_a_listener(name, reason, error, level, wanted, listeners, caplog):
    with caplog.at_level(level, "leaselib"):
        assert EventDelivery(listeners, MemoryStore()).is_wanted(name, reason, error) is wanted
        listeners.add(name, print)
        assert EventDelivery(listeners, MemoryStore()).is_wanted(name, reason, error)


def test_event_is_immutable():
    with pytest.raises(dataclasses.FrozenInstanceError):
        event().name = "other"


FAILING_PROGRAM = """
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
LOGGING_SETUPS = {
    "none": "pass",
    "basicConfig": "logging.basicConfig()",
    "dictConfig": "logging.config.dictConfig({'version': 1, 'handlers': {'h': {'class': 'logging.StreamHandler'}}, "
    "'root': {'handlers': ['h']}})",
    "dictConfig without handlers": "logging.config.dictConfig({'version': 1})",
}


@pytest.mark.slow
@pytest.mark.system
@pytest.mark.parametrize("when", ["early", "late"])
@pytest.mark.parametrize("setup", LOGGING_SETUPS)
def test_failure_is_visible_with_any_logging_configuration(setup, when):
    program = FAILING_PROGRAM.format(setup=LOGGING_SETUPS[setup], **{"early": "", "late": "", when: "configure()"})
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=50, check=True)
    assert done.stderr.count("failed job=bill") == 1
    assert "ValueError: no such customer" in done.stderr
    assert done.stderr.count("in bill") == done.stderr.count("Traceback") == 1
    assert done.stderr.count("job=") == 1


@pytest.mark.slow
@pytest.mark.system
def test_application_logger_class_is_used():
    setup = """
class Redacting(logging.Logger):
    def handle(self, record):
        print(record.getMessage().replace("customer", "***"))
logging.setLoggerClass(Redacting)
"""
    program = "import logging" + setup + FAILING_PROGRAM.format(setup="pass", early="", late="")
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=50, check=True)
    assert "no such ***" in done.stdout
    assert done.stderr == ""


def test_logger_can_be_disabled_explicitly(monkeypatch):
    log = get_logger("leaselib.scheduler")
    assert log.isEnabledFor(logging.CRITICAL)
    monkeypatch.setattr(log.logger, "disabled", True)
    assert not log.isEnabledFor(logging.CRITICAL)


def test_all_modules_use_loggers_that_survive_dict_config():
    sources = Path(leaselib.__file__).parent.rglob("*.py")
    assert [path for path in sources if "_log = logging.getLogger(" in path.read_text("utf-8")] == []


def test_alert_function_that_is_added_twice_is_called_once(listeners):
    subjects = []

    def alert(subject, text):
        subjects.append(subject)

    listeners.add_alert(alert)
    listeners.add_alert(alert)
    delivery = EventDelivery(listeners, MemoryStore())
    delivery.alerts.put(Incident(event("failed")))
    delivery.flush(10000)
    assert subjects == ["report failed"]


def test_alert_function_does_not_wait_for_its_own_thread(listeners):
    returned = threading.Event()

    def stop(subject, text):
        delivery.flush(60000)
        delivery.alerts.join(60)
        returned.set()

    listeners.add_alert(stop)
    delivery = EventDelivery(listeners, MemoryStore())
    delivery.alerts.put(Incident(event("failed")))
    assert returned.wait(10)
    delivery.flush(10000)


def test_problems_that_overflow_the_queue_of_alerts_are_counted_in_a_warning(listeners, records, monkeypatch):
    monkeypatch.setattr(alert_delivery, "QUEUE_SIZE", 1)
    delivery = EventDelivery(listeners, MemoryStore())
    with delivery._changed:  # This keeps the thread from taking any.
        for _ in range(3):
            delivery.alerts.put(Incident(event("failed")))
    delivery.flush(10000)
    assert [record.getMessage() for record in records] == [
        "An on_problem function is too slow: 2 problems were only logged."
    ]


def test_flush_waits_beyond_its_timeout_for_the_extra_time(listeners):
    delivered = []

    def listener(event):
        threading.Event().wait(0.05)  # It must outlast the timeout.
        delivered.append(event.name)

    listeners.add("success", listener)
    delivery = EventDelivery(listeners, MemoryStore())
    delivery.put(event())
    delivery.flush(0, extra_ms=10000)
    assert delivered == ["success"]


@pytest.mark.parametrize(("error", "level"), [(None, logging.INFO), ("The zones differ.", logging.WARNING)])
def test_repeated_local_time_is_a_warning_only_with_an_explanation(listeners, records, error, level):
    emit(EventDelivery(listeners, MemoryStore()), event("skip", reason="repeated", error=error))
    assert [record.levelno for record in records] == [level]


def test_warning_says_when_the_count_of_lost_slots_is_a_lower_bound(listeners, records):
    emit(EventDelivery(listeners, MemoryStore()), event("skip", reason="missed", count=MAX_SKIP_COUNT))
    assert "These 1,000+ slots are lost" in records[0].getMessage()


@pytest.mark.parametrize(("name", "has_last_resort"), [("success", True), ("failed", False)])
def test_broken_log_filter_prints_nothing_that_the_last_resort_would_not(
    records, monkeypatch, capsys, name, has_last_resort
):
    monkeypatch.setattr(logging.getLogger("leaselib.scheduler"), "filters", [lambda record: 1 / 0])
    if not has_last_resort:
        monkeypatch.setattr(logging, "lastResort", None)
    EventLog().log(event(name), None, "each-slot")
    assert (records, capsys.readouterr().err) == ([], "")


@pytest.mark.parametrize("name", ["store_error", "overdue", "lost"])
def test_log_keeps_the_advice_at_the_end_of_a_long_error(name, records):
    EventLog().log(event(name, error=f"Cannot open {'folder/' * 100}. Create it."), None, "each-slot")
    assert records[0].getMessage().endswith("Create it.")


def test_log_explains_why_a_run_has_no_attempt_left(records):
    EventLog().log(event("interrupted", reason="max_attempts"), None, "each-slot")
    assert "Every attempt hung or ended with its process" in records[0].getMessage()


def test_log_suggests_no_command_for_a_memory_store(listeners, records):
    emit(EventDelivery(listeners, MemoryStore()), event("skip", reason="late"))
    assert records[0].getMessage().endswith("because the claim reached the store too late.")
