"""The alert thread beside a stuck function or a silent store."""

import threading

import pytest

from leaselib import MemoryStore, StoreError
from leaselib._engine.runtime.notifications.alerts import budget, watchdog
from leaselib._engine.runtime.notifications.alerts.texts import Incident
from leaselib._leases.formats.entries import EntryKind
from leaselib._leases.requests import ListEntries
from leaselib.events import Event
from tests.support.schedulers.runtime import WAIT_S, refuse_threads, started
from tests.support.waiting import until

QUICK_STOP = {"flush_ms": 1, "join_ms": 0}


@pytest.fixture
def release():
    event = threading.Event()
    yield event
    event.set()


class SilentStore(MemoryStore):
    """Keeps the alert thread waiting when it saves an alert, and then fails."""

    def __init__(self, release):
        super().__init__()
        self.is_waiting = threading.Event()
        self._release = release

    def send_batch(self, requests, timeout=10):
        if "ZeroDivisionError" in str(requests):
            self.is_waiting.set()
            self._release.wait(WAIT_S)
            raise StoreError("The server did not respond.", transient=True)
        return super().send_batch(requests, timeout)


class SlowStore(MemoryStore):
    """Keeps the alert thread waiting for its first request that contains a text."""

    def __init__(self, release, text):
        super().__init__()
        self.is_waiting = threading.Event()
        self._release = release
        self._text = text
        self.matching_requests = 0

    def send_batch(self, requests, timeout=10):
        if threading.current_thread().name.endswith("alerts") and self._text in str(requests):
            self.matching_requests += 1
            self.is_waiting.set()
            self._release.wait(WAIT_S)
        return super().send_batch(requests, timeout)


def alert_delivery(app):
    return app.scheduler._internals.launcher.runtime.events.alerts


def queue_failure(app, job):
    """Make a job fail while the alert thread is busy."""
    app.run(lambda: 1 / 0, name=job)
    until(lambda: job in repr(alert_delivery(app)._queue.copy()), "the queued event")


def test_log_names_a_stuck_function_and_the_next_one_waits_for_it(caplog, monkeypatch, release):
    monkeypatch.setattr(watchdog, "STUCK_AFTER_S", 0.01)
    chatted = threading.Event()

    def by_mail(subject, text):
        release.wait(WAIT_S)

    with started(settings=QUICK_STOP) as app:
        app.scheduler.on_problem(by_mail)
        app.scheduler.on_problem(lambda subject, text: chatted.set())
        app.run(lambda: 1 / 0)
        until(lambda: "The on_problem function by_mail" in caplog.text)
        app.scheduler.stop(0)
        assert [record.levelname for record in caplog.records if "by_mail" in record.message] == ["ERROR", "WARNING"]
        assert not chatted.is_set()
        release.set()
        assert chatted.wait(WAIT_S)


def test_alert_leaves_without_a_thread_to_watch_it(monkeypatch):
    refuse_threads(monkeypatch, "alert-watchdog")
    mailed = threading.Event()
    with started() as app:
        app.scheduler.on_problem(lambda subject, text: mailed.set())
        app.run(lambda: 1 / 0)
        assert mailed.wait(WAIT_S)


def test_quick_stop_waits_for_an_alert_that_a_silent_store_holds_up(monkeypatch, release):
    store, subjects = SilentStore(release), []
    overtime_ms = budget.StoreBudget.overtime_ms
    monkeypatch.setattr(budget.StoreBudget, "overtime_ms", lambda self: release.set() or overtime_ms(self))
    with started(store, settings=QUICK_STOP) as app:
        app.scheduler.on_problem(lambda subject, text: subjects.append(subject))
        app.run(lambda: 1 / 0)
        assert store.is_waiting.wait(WAIT_S)
        app.scheduler.stop(0)
        assert len(subjects) == 1


def test_quick_stop_waits_for_an_event_that_the_busy_alert_thread_has_not_seen(monkeypatch, release):
    store, subjects = SlowStore(release, "ListEntries"), []
    overtime_ms = budget.StoreBudget.overtime_ms
    monkeypatch.setattr(budget.StoreBudget, "overtime_ms", lambda self: release.set() or overtime_ms(self))
    with started(store, settings=QUICK_STOP) as app:
        app.scheduler.on_problem(lambda subject, text: subjects.append(subject))
        alert_delivery(app).resume()
        assert store.is_waiting.wait(WAIT_S)
        queue_failure(app, "billing")
        app.scheduler.stop(0)
        assert len(subjects) == 1


def test_stop_saves_a_queued_event_before_it_sends_a_saved_alert(release):
    store, saved_counts = SlowStore(release, "sending"), []

    def count_saved(subject, text):
        saved_counts.append(len(store.send_request(ListEntries(EntryKind.UNSENT_ALERTS))))

    with started(store) as app:
        app.scheduler.on_problem(count_saved)
        app.run(lambda: 1 / 0, name="report")
        assert store.is_waiting.wait(WAIT_S)
        queue_failure(app, "billing")
        alert_delivery(app).hurry(WAIT_S * 1000)
        release.set()
    assert saved_counts == [2, 1]


@pytest.mark.parametrize(
    "fields",
    [
        {"name": "interrupted", "handed_over": True},
        {"name": "failed", "reason": "cancelled"},
        {"name": "skip", "reason": "overlap"},
        {"name": "skip", "reason": "paused"},
    ],
    ids=str,
)
def test_event_without_an_alert_does_not_delay_one_during_a_stop(release, fields):
    store, subjects = SlowStore(release, "sending"), []
    with started(store) as app:
        app.scheduler.on_problem(lambda subject, text: subjects.append(subject))
        app.run(lambda: 1 / 0, name="report")
        assert store.is_waiting.wait(WAIT_S)
        event = Event(**fields, job="export", slot=None, attempt=None, token=None, runner="web-1", at=store.now())
        alert_delivery(app).put(Incident(event))
        alert_delivery(app).hurry(WAIT_S * 1000)
        release.set()
    assert len(subjects) == 1
    assert store.matching_requests == 1, "The alert gave way, and was reserved again."


def test_wait_for_alerts_counts_against_the_time_for_pings(caplog, monkeypatch, release):
    monkeypatch.setattr(budget, "MIN_STOP_MS", 50)
    store, timeouts_ms = SilentStore(release), []
    monkeypatch.setattr(
        "leaselib._engine.runtime.engine.Pings.close", lambda _, timeout_ms: timeouts_ms.append(timeout_ms)
    )
    with started(store, settings=QUICK_STOP) as app:
        app.scheduler.on_problem(lambda subject, text: None)
        app.run(lambda: 1 / 0)
        assert store.is_waiting.wait(WAIT_S)
        app.scheduler.stop(0)
    assert timeouts_ms == [0]
    assert "Alerts are still waiting for the store" in caplog.text
