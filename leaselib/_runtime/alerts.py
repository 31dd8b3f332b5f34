"""Decides when the functions of `Scheduler.on_problem` are called."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from contextlib import suppress
from functools import partial

from leaselib._core import InstanceState
from leaselib._model.metadata import EntryKind, short_digest
from leaselib._model.records import Record
from leaselib._model.requests import PutEntry
from leaselib._monitoring.overview import overview
from leaselib._runtime.alert_texts import TRANSIENT_STORE_ERRORS, Incident, as_one_of_many, find_problem, format_text
from leaselib._runtime.failures import Failure
from leaselib._runtime.listeners import AlertFunction, Listeners
from leaselib._util.clock import to_ms
from leaselib.errors import StoreError
from leaselib.events import Event
from leaselib.stores import Store

ALERT_EVENTS = frozenset({"failed", "lost", "interrupted", "skip", "overdue", "blocked", "store_error", "store_ok"})
QUIET_PERIOD_MS = 3_600_000
MAX_SUBJECTS = 10
"""How many subjects the events of one name get in a quiet period. Further problems share one more."""
LASTING_OUTAGE_MS = 60_000
RETRY_MS = 300_000
"""How long an alert waits after it was held back or its function raised, before it is considered again."""
MAX_MARKERS = 200
TIMEOUT_S = 2.0


def build_incident(event: Event, failure: Failure | None, record: Record | None, instance: InstanceState) -> Incident:
    """Combine an event with its job's options. Call this when it is emitted, because stored jobs are soon unloaded."""
    owner = instance.find_job(event.job or "") or instance.handlers.get(event.handler or "")
    return Incident(event, failure, record, covers_missed=owner is not None and owner.options.covers_missed)


class Alerts:
    """The rate limits and store errors of one instance or simulation. Only one thread may use it.

    Its methods return one call for each alert function, so that the caller decides what becomes of exceptions.
    """

    def __init__(self, listeners: Listeners, now_ms: Callable[[], int], store: Store | None = None) -> None:
        self._store = store if store is not None and store.keeps_metadata else None
        self._unsent: dict[tuple[int, str], tuple[int, AlertFunction, Incident]] = {}  # By function and subject.
        self._listeners = listeners
        self._now_ms = now_ms
        self._sent_ms: dict[tuple[int, str], dict[str, int]] = defaultdict(dict)  # By function, event and subject.
        self._store_errors: dict[str | None, tuple[int, Incident]] = {}  # By job, in the order of their due times.

    def receive(self, incident: Incident) -> list[Callable[[], None]]:
        """Return the calls for an event in `ALERT_EVENTS`. A transient store error has none until it has lasted."""
        event = incident.event
        if event.name == "store_ok":
            self._store_errors.pop(event.job, None)
            return []
        if event.name == "store_error":
            # No `store_ok` follows a reset or an attempt's error, and none may follow for a stored job.
            if event.reason != "reset" and event.attempt is None and event.handler is None:
                self._watch(incident)
            if event.reason in TRANSIENT_STORE_ERRORS:
                return []
        return self._calls(incident)

    def wait_s(self) -> float | None:
        """Return the time until `remind` must be called, or None if nothing is waiting."""
        times_ms = [due_ms for due_ms, _ in self._store_errors.values()] + [due[0] for due in self._unsent.values()]
        due_ms = min(times_ms, default=None)
        return None if due_ms is None else max(0, due_ms - self._now_ms()) / 1000

    def remind(self) -> list[Callable[[], None]]:
        """Return the calls for what is due. The core emits only the beginning and the end of a store error."""
        for key, (due_ms, function, incident) in self._unsent.items():
            if due_ms <= self._now_ms():
                del self._unsent[key]
                return [partial(self._send, function, incident)] if self._has_missing_work(incident) else []
        if not self._store_errors:
            return []
        _, incident = self._store_errors.pop(next(iter(self._store_errors)))
        self._watch(incident)
        return self._calls(incident)

    def _watch(self, incident: Incident) -> None:
        self._store_errors.setdefault(incident.event.job, (self._now_ms() + LASTING_OUTAGE_MS, incident))

    def _calls(self, incident: Incident) -> list[Callable[[], None]]:
        return [partial(self._send, function, incident) for function in self._listeners.alert_functions]

    def _send(self, function: AlertFunction, incident: Incident) -> None:
        """Call a function unless it has had the subject recently. A call that raises does not count."""
        problem = find_problem(incident)
        if problem is None:
            return
        now_ms = self._now_ms()
        key = (id(function), incident.event.name)
        recent = {subject: at_ms for subject, at_ms in self._sent_ms[key].items() if now_ms - at_ms < QUIET_PERIOD_MS}
        if problem.subject not in recent and len(recent) >= MAX_SUBJECTS:
            problem = as_one_of_many(problem, incident.event)
        if incident.event.name in ("failed", "interrupted", "skip"):  # These may never occur again.
            self._unsent[id(function), problem.subject] = (now_ms + RETRY_MS, function, incident)
        name = getattr(function, "__qualname__", type(function).__qualname__)
        marker = short_digest(f"{self._listeners.alert_functions.index(function)} {name} {problem.subject}")
        if problem.subject not in recent and not self._was_sent_by_another(marker):
            self._listeners.call_alert(function, problem.subject, format_text(problem, incident))
            self._sent_ms[key] = recent | {problem.subject: now_ms}
            self._unsent.pop((id(function), problem.subject), None)
            with suppress(StoreError):
                if self._store is not None:
                    self._store.send_request(PutEntry(EntryKind.ALERTS, marker, "1", MAX_MARKERS), TIMEOUT_S)

    def _was_sent_by_another(self, marker: str) -> bool:
        """Return whether any instance has sent an alert in the quiet period. In doubt, it is sent again."""
        with suppress(StoreError):
            if self._store is not None:
                since_ms = to_ms(self._store.now(timeout=TIMEOUT_S)) - QUIET_PERIOD_MS + 1
                entries = self._store.list_entries(EntryKind.ALERTS, since_ms, timeout=TIMEOUT_S)
                return any(entry.name == marker for entry in entries)
        return False

    def _has_missing_work(self, incident: Incident) -> bool:
        with suppress(StoreError):
            if self._store is not None:
                (job,) = overview(self._store, [str(incident.event.job)], timeout=TIMEOUT_S)
                return bool(job.failed_slots or job.lost)
        return True
