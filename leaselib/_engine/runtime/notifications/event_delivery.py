"""Delivers events to listeners and the log on a separate thread, so that neither can delay a claim or a heartbeat."""

from collections import deque
from collections.abc import Callable, Collection
from contextlib import suppress
from functools import partial
from typing import Any, cast

from leaselib._engine.runtime.notifications.alerts.delivery import AlertDelivery
from leaselib._engine.runtime.notifications.consumer import Consumer
from leaselib._engine.runtime.notifications.event_log import EventLog, is_logged
from leaselib._engine.runtime.notifications.listeners import Listeners
from leaselib._engine.runtime.notifications.settings import DEFAULT_SETTINGS, NotificationSettings
from leaselib._jobs.definitions.registry import handler_name_of
from leaselib._jobs.missing.kinds import WorkKind
from leaselib._jobs.wording.exception_text import Failure
from leaselib._leases.records import RunRecord
from leaselib._system.hosts.isolation import close_connections, reset_connections
from leaselib._util.clock import from_ms
from leaselib._util.logs import get_logger
from leaselib._util.suggestions import invoked_as
from leaselib.events import Event, EventName
from leaselib.stores import Store

QUEUE_SIZE = 10_000

_log = get_logger("leaselib.scheduler")


def build_event(
    name: str,
    record: RunRecord | None,
    *,
    job: str | None = None,
    slot_ms: int | None = None,
    attempt: int | None = None,
    duration_ms: int | None = None,
    **fields: Any,
) -> Event:
    """Convert the arguments of `Effects.emit` to an Event. If there is a record, it identifies the attempt."""
    token = None
    if record is not None:
        job = record.job
        slot_ms = record.slot_ms
        attempt = record.attempt
        token = record.token
        fields["handler"] = handler_name_of(record)
    slot = None if slot_ms is None else from_ms(slot_ms)
    duration = None if duration_ms is None else duration_ms / 1000
    return Event(
        name=cast("EventName", name), job=job, slot=slot, attempt=attempt, token=token, duration=duration, **fields
    )


class EventDelivery(Consumer[Callable[[], None]]):
    """Delivers one instance's events in order. Events may be queued with any lock held.

    The base class starts a thread on demand. That thread gets each item from `_take`, and passes it to `_consume`. The
    condition `_changed` guards the queue.

    Attributes:
        alerts: The delivery of the alerts, which is flushed with the events.
        dropped: The number of events dropped because the queue was full.
    """

    def __init__(
        self,
        listeners: Listeners,
        store: Store,
        settings: NotificationSettings = DEFAULT_SETTINGS,
        own_names: Callable[[], Collection[str]] = set,
    ) -> None:
        super().__init__("events")
        self.dropped = 0
        self._listeners = listeners
        self._queue: deque[Callable[[], None]] = deque(maxlen=QUEUE_SIZE)
        self._drops_reported = 0
        self._extra_wait_cancelled = False
        self._event_log = EventLog()
        self._invocation = store._client.invocation  # How to write the CLI commands that log messages suggest.
        self.alerts = AlertDelivery(listeners, store, settings, self._changed, own_names)

    @property
    def sends_alerts(self) -> bool:
        """Whether the application has an alert function."""
        return bool(self._listeners.alert_functions)

    def is_wanted(self, name: str, reason: str | None = None, error: str | None = None) -> bool:
        """Return whether such an event has a listener or would be logged."""
        return bool(self._listeners.by_event[name]) or is_logged(name, reason, error)

    def put(self, event: Event, failure: Failure | None = None, work_kind: WorkKind = "each-slot") -> None:
        """Queue an event without blocking."""
        self.call_soon(partial(self._deliver, event, failure, work_kind))

    def end_scan(self) -> None:
        """After a scan for overdue jobs, queue a log summary of the jobs that got no warning of their own."""
        self.call_soon(self._event_log.end_scan)

    def call_soon(self, callback: Callable[[], None]) -> None:
        """Queue a call for the event thread. A full queue drops its oldest."""
        with self._changed:
            if len(self._queue) == self._queue.maxlen:
                self.dropped += 1
            self._queue.append(callback)
            self.wake()

    def flush(self, timeout_ms: int, extra_ms: int = 0) -> None:
        """Close the queue and wait for its events to be delivered. Return at once when called from a listener.

        After `timeout_ms`, the wait continues for `extra_ms`. If the stop has been short and an alert could be lost,
        it continues for up to a few seconds more. `cancel_extra_wait` ends both extensions.
        """
        consumers = (self, self.alerts)
        for consumer in consumers:
            consumer.close()
            consumer._consume_if_no_thread()
        if self.in_own_thread():
            return

        def have_ended() -> bool:
            return all(consumer.has_ended() for consumer in consumers)

        with self._changed:
            # Every stop waits this long for the last events, even if it is told to hurry.
            self._changed.wait_for(have_ended, timeout_ms / 1000)

            # Listeners and alerts can take longer, so use the part of the stop timeout that the handlers did not need.
            self._changed.wait_for(lambda: have_ended() or self._extra_wait_cancelled, extra_ms / 1000)

            # The time is up. Wait only for alerts that would be lost, because they are neither sent nor saved.
            overtime_s = self.alerts.overtime_ms() / 1000
            self._changed.wait_for(lambda: self.alerts.has_ended() or self._extra_wait_cancelled, overtime_s)
        self.alerts.warn_if_unfinished()

    def cancel_extra_wait(self) -> None:
        """Limit the current or coming `flush` to its timeout."""
        with self._changed:
            self._extra_wait_cancelled = True
            self._changed.notify_all()

    def in_own_thread(self) -> bool:
        """Return whether the caller is a listener or an alert function."""
        return super().in_own_thread() or self.alerts.in_own_thread()

    def _run(self) -> None:
        with invoked_as(self._invocation):
            super()._run()

    def _take(self) -> Callable[[], None] | None:
        self._changed.wait_for(lambda: self._queue or self._closed)
        return self._queue.popleft() if self._queue else None

    def _consume(self, item: Callable[[], None]) -> None:
        item()
        if self.dropped > self._drops_reported:
            self._drops_reported = self.dropped
            _log.warning("Listeners are too slow: %d events have been dropped so far.", self._drops_reported)
        if not self._queue:
            close_connections()  # Listeners and log handlers may have opened database connections in this thread.

    def _deliver(self, event: Event, failure: Failure | None, work_kind: WorkKind) -> None:
        for listener in self._listeners.by_event[event.name].copy():
            with suppress(BaseException):  # It has been logged. Even SystemExit must not affect the other listeners.
                self._listeners.call(listener, event)
            reset_connections()
        self._event_log.log(event, failure, work_kind)
