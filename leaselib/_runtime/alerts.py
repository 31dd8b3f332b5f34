"""Decides when the functions of `Scheduler.on_problem` are called.

All instances together send each topic once per quiet period. An alert that is held back, or whose function raises,
waits in memory and in the store, and is sent later if its problem remains. Without the store, an instance sends.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial

from leaselib._core import InstanceState
from leaselib._model.metadata import short_digest
from leaselib._model.records import Record
from leaselib._model.requests import GetRun
from leaselib._monitoring.definitions import read_fleet
from leaselib._monitoring.overview import overview
from leaselib._monitoring.views import JobView
from leaselib._runtime.alert_ledger import QUIET_PERIOD_MS, TIMEOUT_S, Alert, Ledger
from leaselib._runtime.alert_texts import TRANSIENT_STORE_ERRORS, Incident, as_one_of_many, build_alert, format_alert
from leaselib._runtime.failures import Failure
from leaselib._runtime.listeners import AlertFunction, Listeners
from leaselib._util import randomness
from leaselib._util.clock import to_ms
from leaselib.errors import StoreError
from leaselib.events import Event
from leaselib.stores import Store

ALERT_EVENTS = frozenset({"failed", "lost", "interrupted", "skip", "overdue", "blocked", "store_error", "store_ok"})
MAX_TOPICS = 10
"""How many topics of one kind get their own alert in a quiet period. Further problems share one more."""
LASTING_OUTAGE_MS = 60_000
GATHER_MS = 10_000
"""How long an alert about lost slots waits for those of other jobs, and for the runs that catch up."""
FIRST_RETRY_MS = 60_000
"""The delay after an alert function has raised. It doubles with each try, up to the quiet period."""
SAVE_DELAY_MS = 1_000
"""How long changes to a waiting alert are collected, so that a thousand failures cost a few writes."""
RIVAL_DELAY_MS = (200, 2_000)
"""The range of the random delay after which an instance looks again at an alert that another one was sending."""


def build_incident(event: Event, failure: Failure | None, record: Record | None, instance: InstanceState) -> Incident:
    """Combine an event with its job's options. Call this when it is emitted, because stored jobs are soon unloaded."""
    owner = instance.find_job(event.job or "") or instance.handlers.get(event.handler or "")
    return Incident(event, failure, record, None if owner is None else owner.options)


@dataclass(slots=True)
class _Pending:
    """An alert that one function has yet to get.

    Attributes:
        due_ms: When to look at it next, on the instance's clock.
        retry_delay_ms: How long to wait if the function raises.
        is_delayed: Whether it was held back, failed or came from another instance. Its problem may have ended.
        save_ms: When to store it, if it is new or has changed. A new one goes first, because a call may never end.
    """

    function: AlertFunction
    alert: Alert
    due_ms: int
    retry_delay_ms: int
    is_delayed: bool = False
    save_ms: int | None = 0


class Alerts:
    """The alerts of one instance. Only one thread may use it.

    The exception of an alert function is logged, and then passed to `on_error`.
    """

    def __init__(
        self,
        listeners: Listeners,
        store: Store,
        boot_ms: Callable[[], int],
        wall_ms: int,
        on_error: Callable[[BaseException], None] = lambda _: None,
    ) -> None:
        self._on_error = on_error
        self._listeners = listeners
        self._store = store
        self._boot_ms = boot_ms
        self._ledger = Ledger(store, boot_ms, wall_ms)
        self._pending: dict[str, _Pending] = {}
        self._store_errors: dict[str | None, tuple[int, Incident]] = {}  # By job, in the order of their due times.
        self._resume_ms: int | None = None
        self._is_closing = False

    def resume(self) -> None:
        """Look in the store for the alerts that other instances have left unsent."""
        if self._listeners.alert_functions and self._store.keeps_metadata:
            self._resume_ms = self._boot_ms()

    def close(self) -> None:
        """Make the new alerts due now. Those that are delayed are only saved, for the next instance."""
        self._is_closing = True

    def receive(self, incident: Incident) -> None:
        """Take an event in `ALERT_EVENTS`. A transient store error causes no alert until it has lasted."""
        event = incident.event
        if event.name == "store_ok":
            self._store_errors.pop(event.job, None)
            self._ledger.note_recovery()
            return
        if event.name == "store_error":
            # No `store_ok` follows a reset or an attempt's error, and none may follow for a stored job.
            if event.reason != "reset" and event.attempt is None and event.handler is None:
                self._watch(incident)
            if event.reason in TRANSIENT_STORE_ERRORS:
                return
        self._report(self._with_record(incident))

    def due_ms(self) -> int | None:
        """Return when `step` must be called, or None if nothing is waiting."""
        return min((due_ms for due_ms, _ in self._steps()), default=None)

    def step(self) -> None:
        """Do the work that is due first."""
        _, step = min(self._steps(), key=lambda entry: entry[0])
        with self._store.temporary_connections():
            step()

    def _steps(self) -> list[tuple[int, Callable[[], None]]]:
        steps: list[tuple[int, Callable[[], None]]] = []
        for key, pending in self._pending.items():
            if pending.save_ms is not None:
                steps.append((0 if self._is_closing else pending.save_ms, partial(self._save, key)))
            if not self._is_closing:
                steps.append((pending.due_ms, partial(self._consider, key)))
            elif not pending.is_delayed:
                steps.append((1, partial(self._consider, key)))
        if self._resume_ms is not None and not self._is_closing:
            steps.append((self._resume_ms, self._refresh))
        if self._store_errors and not self._is_closing:
            steps.append((next(iter(self._store_errors.values()))[0], self._repeat_store_error))
        return steps

    # New alerts

    def _watch(self, incident: Incident) -> None:
        self._store_errors.setdefault(incident.event.job, (self._boot_ms() + LASTING_OUTAGE_MS, incident))

    def _repeat_store_error(self) -> None:
        """Report the error again, because the core emits only its beginning and its end."""
        _, incident = self._store_errors.pop(next(iter(self._store_errors)))
        self._watch(incident)
        self._report(incident)

    def _with_record(self, incident: Incident) -> Incident:
        """Add the record of another instance's run. Only that says which slot a rerun repeats."""
        event = incident.event
        if event.name in ("interrupted", "blocked") and incident.record is None and event.job and event.slot:
            with suppress(StoreError), self._store.temporary_connections():
                run = self._store.send_request(GetRun(event.job, to_ms(event.slot)), TIMEOUT_S)
                return incident._replace(record=run)
        return incident

    def _report(self, incident: Incident) -> None:
        if alert := build_alert(incident):
            for name, function in self._functions().items():
                self._add(name, function, alert)

    def _functions(self) -> dict[str, AlertFunction]:
        """Return the alert functions, under names that are the same in each program that registers them."""
        functions = {}
        counts: Counter[str] = Counter()
        for function in self._listeners.alert_functions.copy():
            name = getattr(function, "__qualname__", type(function).__qualname__)
            counts[name] += 1
            functions[short_digest(f"{counts[name]} {name}")] = function
        return functions

    def _add(self, function_name: str, function: AlertFunction, alert: Alert) -> _Pending:
        key = _key(function_name, alert)
        pending = self._pending.get(key)
        if pending is None:
            due_ms = self._boot_ms() + (GATHER_MS if alert.kind == "skip" else 0)
            pending = self._pending[key] = _Pending(function, alert, due_ms, FIRST_RETRY_MS)
        merged = pending.alert.merge(alert)
        has_changed = (merged.subject, set(merged.jobs)) != (pending.alert.subject, set(pending.alert.jobs))
        if has_changed and pending.save_ms is None:
            pending.save_ms = self._boot_ms() + SAVE_DELAY_MS
        pending.alert = merged
        return pending

    # Steps

    def _refresh(self) -> None:
        """Read the ledger, and take on the unsent alerts of other instances, which may have ended."""
        if self._resume_ms is not None:
            self._resume_ms = self._boot_ms() + FIRST_RETRY_MS
        self._ledger.refresh()
        if self._ledger.is_shared:
            self._resume_ms = None
        functions = self._functions()
        for key, alert in self._ledger.unsent.items():
            name = key.partition(" ")[0]
            if name in functions and key == _key(name, alert):
                is_new = key not in self._pending
                pending = self._add(name, functions[name], alert)
                if is_new:
                    pending.is_delayed, pending.save_ms = True, None

    def _save(self, key: str) -> None:
        pending = self._pending[key]
        pending.save_ms = None
        self._refresh()
        name, kind, _ = key.split(" ", 2)
        recent = {one for one in (*self._ledger.sent_ms(), *self._ledger.unsent) if one.startswith(f"{name} {kind} ")}
        shared = as_one_of_many(pending.alert)
        if key not in recent and len(recent) >= MAX_TOPICS and shared.topic != pending.alert.topic:
            del self._pending[key]
            self._add(name, pending.function, shared)
        elif kind != "store_error":
            self._ledger.save(key, pending.alert)
            if not self._ledger.is_shared and not self._is_closing:
                pending.save_ms = self._boot_ms() + FIRST_RETRY_MS

    def _consider(self, key: str) -> None:
        """Send an alert, postpone it or drop it."""
        pending = self._pending[key]
        was_delayed, pending.is_delayed = pending.is_delayed, True
        pending.due_ms = self._boot_ms() + FIRST_RETRY_MS  # An unexpected error must not cause a busy loop.
        self._refresh()
        alert = pending.alert
        sent_ms = self._ledger.sent_ms().get(key)
        if sent_ms is not None and alert.since_ms <= sent_ms:
            self._drop(key)
            return
        if sent_ms is not None:
            pending.due_ms = self._boot_ms() + sent_ms + QUIET_PERIOD_MS - self._ledger.now_ms()
            self._ledger.save(key, alert)  # The sender may have deleted it.
            return
        affected, needs_rerun = self._examine(alert)
        if was_delayed and alert.jobs and not affected:
            self._drop(key)
        elif self._ledger.reserve(key):
            self._send(key, *format_alert(alert, affected if was_delayed else (), needs_rerun=needs_rerun))
        else:
            pending.is_delayed = was_delayed or self._is_closing
            pending.due_ms = self._boot_ms() + round(randomness.SYSTEM.uniform(*RIVAL_DELAY_MS))

    def _send(self, key: str, subject: str, text: str) -> None:
        pending = self._pending.pop(key)
        began_ms = max(self._ledger.now_ms(), pending.alert.since_ms)  # Both are estimates of the store's time.
        try:
            self._listeners.call_alert(pending.function, subject, text)
        except BaseException as error:  # noqa: BLE001  Even SystemExit must not affect the other alerts.
            if pending.alert.kind != "store_error":  # That is repeated for as long as it lasts.
                pending.due_ms = self._boot_ms() + pending.retry_delay_ms
                pending.retry_delay_ms = min(2 * pending.retry_delay_ms, QUIET_PERIOD_MS)
                self._pending[key] = pending
                self._ledger.save(key, pending.alert)
            self._on_error(error)
        else:
            self._ledger.mark_sent(key, began_ms)
            self._ledger.delete(key)
        self._ledger.release(key)

    def _drop(self, key: str) -> None:
        del self._pending[key]
        self._ledger.delete(key)

    def _examine(self, alert: Alert) -> tuple[tuple[str, ...], bool]:
        """Return the jobs that still have an alert's problem, and whether a repair would make a call. In doubt, all."""
        if not alert.jobs or not self._ledger.is_shared:
            return alert.jobs, True
        try:
            hung = {job for job, _ in read_fleet(self._store, None, TIMEOUT_S).hung_calls()}
            views = overview(self._store, list(alert.jobs), timeout=TIMEOUT_S)
        except StoreError:
            return alert.jobs, True
        affected = tuple(view.name for view in views if view.error or _remains(alert.kind, view, hung))
        return affected, any(view.needs_rerun or view.error for view in views)


def _key(function_name: str, alert: Alert) -> str:
    return f"{function_name} {alert.kind} {short_digest(alert.topic)}"


def _remains(kind: str, job: JobView, hung: set[str]) -> bool:
    """Return whether a job still has the problem that an alert of this kind reports."""
    if job.removed:
        return False
    if kind == "overdue":
        return job.overdue is not None
    if kind == "blocked":
        return job.blocked_since is not None
    if kind == "skip":
        return job.needs_rerun
    if kind == "hang":
        return job.name in hung
    return job.needs_rerun or job.failed or job.name in hung
