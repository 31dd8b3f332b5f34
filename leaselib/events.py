"""Event, and the dispatcher that hands events to listeners and to logging.

A Dispatcher owns a bounded queue and one thread, which alone calls listeners and writes the log records, so that a slow
or raising one delays no heartbeat, claim or signal. Any thread may call it.
"""

from __future__ import annotations

import contextlib
import inspect
import logging
import queue
import sys
import threading
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from leaselib._config.handlers import refuse_method, takes
from leaselib._model.enums import EventReason
from leaselib._model.records import Record
from leaselib._runtime.executor import Trace, describe
from leaselib._util import threads
from leaselib._util.clock import from_ms
from leaselib._util.formatting import escape
from leaselib.errors import ConfigurationError

EVENT_NAMES = (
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
QUEUE_SIZE = 10_000


class Log(logging.Logger):
    """A logger that setting up logging can't silence by the way: `dictConfig` and `fileConfig` disable by default each
    that there was before, and nobody would see that a job fails. To silence it by intent works.
    """

    @property
    def disabled(self) -> bool:
        return bool(vars(self).get("disabled"))

    @disabled.setter
    def disabled(self, value: bool) -> None:
        if sys._getframe(1).f_globals.get("__name__") != "logging.config":
            vars(self)["disabled"] = value


for _name in ("dashboard", "engine", "life", "pings", "scheduler", "store"):
    logging.getLogger(f"leaselib.{_name}").__class__ = Log
_log = logging.getLogger("leaselib.scheduler")
_store_log = logging.getLogger("leaselib.store")
_LEVELS = {  # of the others: INFO
    "start": logging.DEBUG,
    "failed": logging.ERROR,
    "lost": logging.WARNING,
    "interrupted": logging.WARNING,
    "overdue": logging.WARNING,
    "store_error": logging.WARNING,
}


@dataclass(frozen=True, slots=True)
class Event:
    """Something that happened to a run or to an instance.

    Attributes:
        name: `start`, `success`, `failed`, `lost`, `interrupted`, `skip`, `rescheduled`, `overdue`, `store_error`,
            `store_ok` or `stopped`.
        job: the job's name, or None if the event isn't about a job.
        slot: when the run was due; an aware UTC datetime.
        attempt: the attempt's number.
        token: the attempt's token. Who can write to the store can end the run with it.
        runner: the instance that reports the event.
        at: when, on the store's clock (this machine's, as long as the store wasn't heard); an aware UTC datetime.
        reason: for `start` the run's; for `skip` one of overlap, late, missed, busy, superseded, repeated, paused; for
            `lost` refused, unreachable or timeout; for `interrupted` max_attempts, superseded, stopping or unreachable;
            for `store_error` what kind of trouble; for `failed` cancelled, if the run was.
        error: the handler's or the store's error, as text; with `success` what was raised after a committed ctx.finish;
            with `overdue` why nothing became of the slot, as far as that is known.
        duration: seconds that the handler ran.
        handed_over: for `interrupted`: the run was released, so that a backup starts it again at once.
        count: for `skip`: how many slots; counted up to 1000.
    """

    name: str
    job: str | None
    slot: datetime | None
    attempt: int | None
    token: str | None
    runner: str
    at: datetime
    reason: EventReason | None = None
    error: str | None = None
    duration: float | None = None
    handed_over: bool = False
    count: int | None = None


def event_of(
    name: str, record: Record | None, *, slot_ms: int | None = None, duration_ms: int | None = None, **about: Any
) -> Event:
    """What the core tells a `Port`, as listeners get it."""
    if record is not None:
        slot_ms, about = record.slot_ms, about | {"job": record.job, "attempt": record.attempt, "token": record.token}
    slot = None if slot_ms is None else from_ms(slot_ms)
    duration = None if duration_ms is None else duration_ms / 1000
    return Event(name, slot=slot, duration=duration, **{"job": None, "attempt": None, "token": None, **about})


Listener = Callable[[Event], object]


class Listeners(dict[str, list[Listener]]):
    """Who listens to what. Only grows, by steps that are atomic in themselves, so it needs no lock."""

    @staticmethod
    def check(name: str) -> None:
        """Raises ConfigurationError if there is no such event."""
        if name not in EVENT_NAMES:
            raise ConfigurationError(f"there is no event {name!r:.100}; events are {', '.join(EVENT_NAMES)}")

    def add(self, name: str, listener: Listener) -> None:
        """Adds a listener, or raises ConfigurationError."""
        self.check(name)
        refuse_method(listener, f"scheduler.on({name!r})")
        if not callable(listener) or inspect.iscoroutinefunction(listener) or not takes(listener, None):
            raise ConfigurationError(f"a listener must take one Event and not be async; this is {listener!r:.100}")
        self.setdefault(name, []).append(listener)


class Dispatcher:
    """One instance's way to its listeners: a queue, and a thread that is made with the first event that anybody wants.

    `put` may be called with any lock held. Events are told in the order in which they were put.
    """

    def __init__(self, listeners: Listeners) -> None:
        self._listeners = listeners
        self._queue: queue.SimpleQueue[tuple[Event, Trace | None] | None] = queue.SimpleQueue()
        self._thread: threading.Thread | None = None
        self._closed = False
        self._told = self.dropped = 0

    def wanted(self, name: str, reason: str | None = None, error: str | None = None) -> bool:
        """Whether anybody listens to such events, or may log them: most programs don't want to know of each start."""
        return name in self._listeners or _log_of(name).isEnabledFor(_level(name, reason, error))

    def put(self, event: Event, trace: Trace | None = None) -> None:
        """Hands an event on. Never waits: if listeners are too slow, the oldest is dropped and counted."""
        if self._queue.qsize() >= QUEUE_SIZE:
            with contextlib.suppress(queue.Empty):  # the thread has just made room
                self._queue.get_nowait()
                self.dropped += 1
        self._queue.put((event, trace))
        if self._thread is None or self._closed:
            if self._closed:  # of a handler that outlasted stop()
                self._queue.put(None)
            with contextlib.suppress(RuntimeError):  # no more threads, as when the interpreter ends: `close` tells it
                self._thread = threads.spawn("events", self._run)

    def close(self, timeout_ms: int) -> None:
        """Waits until listeners have got what was handed on, for that time at most. Called by a listener: doesn't."""
        self._closed = True
        self._queue.put(None)
        if self._thread is None:
            self._work()
        elif not self.is_current:
            self._thread.join(timeout_ms / 1000)

    @property
    def is_current(self) -> bool:
        """Whether the calling thread is the one that calls listeners."""
        return self._thread is threading.current_thread()

    def _run(self) -> None:
        self._thread = threading.current_thread()  # whoever made it notes it later than the first listener may ask
        self._work()

    def _work(self) -> None:
        while self._tell_next():
            pass

    def _tell_next(self) -> bool:
        """Waits for an event, and tells it; False if it was the last. Nothing that a listener raises, or a handler or a
        filter of the user's log, may end the thread.
        """
        item = self._queue.get()
        if item is None:
            return False
        event, trace = item
        for listener in self._listeners.get(event.name, ()):
            try:
                listener(event)
            except BaseException:  # noqa: BLE001  SystemExit too
                with contextlib.suppress(BaseException):
                    _log.exception("listener %r of event %s raised", listener, event.name)
        with contextlib.suppress(BaseException):
            log_event(event, trace)
            if self.dropped > self._told:
                self._told = self.dropped
                _log.warning("listeners are too slow: %d events were dropped so far", self._told)
        return True


def _log_of(name: str) -> logging.Logger:
    return _store_log if name.startswith("store_") else _log


def _level(name: str, reason: str | None, error: str | None) -> int:
    if reason in ("takeover", "hand-over"):
        return logging.INFO  # how a run goes from one instance to another can be read in both their logs
    if name == "success" and error is not None:
        return logging.WARNING  # it raised after ctx.finish had been committed
    if reason == "repeated" and error is not None:
        return logging.WARNING  # told once
    return _LEVELS.get(name, logging.INFO)


def log_event(event: Event, trace: Trace | None) -> None:
    """Writes its log record, with the handler's traceback."""
    log = _log_of(event.name)
    level = logging.INFO if event.handed_over else _level(event.name, event.reason, event.error)
    if log.isEnabledFor(level):
        extra = {"event" if name == "name" else name: getattr(event, name) for name in Event.__slots__}
        why = "why" if event.name == "skip" else "error"  # nothing went wrong then
        about = "".join(
            f" {why if name == 'error' else name}={extra[name]!s:.300}"
            for name in ("job", "slot", "attempt", "reason", "error", "count")
            if extra[name] is not None
        )
        about = escape(about)  # so that a stored text can't forge log lines or move a terminal's cursor
        record = log.makeRecord(log.name, level, __file__, 0, "%s%s", (event.name, about), None, "emit")
        vars(record).update(extra)  # not by makeRecord: it refuses what a record factory of the program sets already
        if trace is not None and log.hasHandlers():  # else a line on standard error tells that it failed, and no more
            record.exc_text = trace  # where a formatter looks for a traceback's text first
            record.exc_info = type(trace.raised), trace.raised, trace.raised.__traceback__
        try:
            log.handle(record)
        except Exception as error:  # noqa: BLE001  of a handler or a filter of the program, which may be the only one
            if logging.lastResort is not None and level >= logging.lastResort.level:
                logging.lastResort.handle(record)
                failure = f"a handler or filter of logging raised {describe(error)}"
                logging.lastResort.handle(log.makeRecord(log.name, logging.ERROR, __file__, 0, failure, (), None))
