"""Scheduler: registration, start, stop, run_now, health. No rules: those are the core's and the store's.

Owns the registered jobs and the listeners, guarded by one lock; every public method may be called from any thread. What
runs is an `Engine`: made by `start()`, ended by `stop()`, and replaced by a new one in the child of a fork.
"""

from __future__ import annotations

import atexit
import contextlib
import logging
import os
import socket
import sys
import threading
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import datetime
from math import inf
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, TypeVar, overload

from leaselib import _core
from leaselib._config.handlers import Handler, handler_of, is_defined_anew, name_of
from leaselib._config.options import JobOptions, JobOptionsDict, default_workers, job_options
from leaselib._model.views import Run
from leaselib._process import detection, lifecycle
from leaselib._runtime.engine import Engine
from leaselib._runtime.health import Health
from leaselib._util import clock, randomness, threads
from leaselib._util.clock import from_ms
from leaselib._util.validation import Duration, check_int, check_name, duration_ms, suggest_name
from leaselib.errors import ConfigurationError, StoreError
from leaselib.events import Listener, Listeners
from leaselib.schedules import Cron, Every, Schedule
from leaselib.stores import MemoryStore, Store, open_store

if TYPE_CHECKING:
    from typing_extensions import Unpack

F = TypeVar("F", bound=Callable[..., Any])
L = TypeVar("L", bound=Listener)
OTHERS_S = 5.0
"""So long run_now() waits for other instances if every worker here is busy."""
LOOK_S = 0.1
"""run_forever() looks so often whether a signal came, or somebody called stop()."""
MOST_LOOKED_AT = 1000
"""With more jobs than that it would take too long to find out, for a log record, which slot is next."""

_log = logging.getLogger("leaselib.scheduler")


@dataclass(frozen=True, slots=True)
class Job:
    """A registered job, as `Scheduler.jobs` shows it. Durations in seconds."""

    name: str
    schedule: Schedule
    func: Callable[..., Any]
    options: Mapping[str, Any]


RunningAttempt = Run
"""What `Scheduler.running` holds."""


class Scheduler:
    """Runs each due run of its jobs on exactly one of the instances that share a store.

    What can't work as it is given, here or to a method, raises a ConfigurationError that says what to write instead.

    Args:
        store: a Store, or its URL (see `open_store`).
        runner: this instance's name; by default host, process id and a random part.
        max_workers: handlers running at once on this instance; by default min(32, cpus + 4).
        stop_timeout: seconds that `stop()` waits for handlers.
        handle_sigterm: whether SIGTERM hands runs over before it ends the process, where nobody else handles it.
        options: defaults for every job's options; see the table in MANUAL.md.
    """

    def __init__(
        self,
        store: Store | str,
        *,
        runner: str | None = None,
        max_workers: int | None = None,
        stop_timeout: Duration = 10,
        handle_sigterm: bool = True,
        **options: Unpack[JobOptionsDict],
    ) -> None:
        self._given, self._owns_store = store, not isinstance(store, Store)
        self._store: Store = store if isinstance(store, Store) else open_store(store)
        self._named = None if runner is None else check_name("runner", runner)
        workers = default_workers() if max_workers is None else max_workers
        self._workers = check_int("max_workers", workers, minimum=1, maximum=4096)
        self._stop_timeout_ms = duration_ms("stop_timeout", stop_timeout, min_ms=0)
        self._handles_sigterm = handle_sigterm
        self._defaults: dict[str, Any] = dict(options)
        job_options(self._defaults, Scheduler.__init__)
        self._jobs: dict[str, tuple[Job, JobOptions, Handler]] = {}
        self._listeners = Listeners()
        self._instance: Engine | None = None
        self._lock = threading.RLock()
        self._stop_result = True
        self._forked = False
        self._resumes = False  # it was started, and begins a little later, or in a process that is forked from this one
        lifecycle.track(self)

    def every(
        self,
        interval: Duration | None = None,
        *,
        name: str | None = None,
        seconds: float | None = None,
        minutes: float | None = None,
        hours: float | None = None,
        days: float | None = None,
        weeks: float | None = None,
        replace: bool = False,
        **options: Unpack[JobOptionsDict],
    ) -> Callable[[F], F]:
        """A decorator: runs the function at whole multiples of an interval since 1970-01-01T00:00:00Z.

        `every(minutes=5)`, `every(300)`, `every(timedelta(minutes=5))`. Returns the function unchanged.
        """
        job_options({**self._defaults, **options}, Scheduler.every)  # first: every(minute=5) has no interval
        schedule = Every(interval, seconds=seconds, minutes=minutes, hours=hours, days=days, weeks=weeks)
        return lambda func: self.add(func, schedule, name=name, replace=replace, **options)

    def cron(
        self,
        expression: str,
        *,
        tz: Any = "UTC",
        name: str | None = None,
        replace: bool = False,
        **options: Unpack[JobOptionsDict],
    ) -> Callable[[F], F]:
        """A decorator: runs the function as a cron expression says, in a time zone. Returns the function unchanged."""
        job_options({**self._defaults, **options}, Scheduler.cron)
        schedule = Cron(expression, tz)
        return lambda func: self.add(func, schedule, name=name, replace=replace, **options)

    def add(
        self,
        func: F,
        schedule: Schedule,
        *,
        name: str | None = None,
        replace: bool = False,
        **options: Unpack[JobOptionsDict],
    ) -> F:
        """Registers a job, before or after `start()`. Returns the function unchanged.

        With `replace` it takes the place of a job of that name, also where an earlier scheduler of this process runs it
        on the same store. There a function that is defined anew, as by a notebook's cell that is run again, does so in
        any case. A run under way goes on.
        """
        handler = handler_of(func)
        name = check_name("job name", name_of(func) if name is None else name)
        if not isinstance(schedule, Schedule):
            raise ConfigurationError(
                f"schedule must be a leaselib.Every or Cron, such as Every(minutes=5); this is {schedule!r:.100}"
            )
        given = {**self._defaults, **options}
        checked = job_options(given, Scheduler.add)
        if "ping" in given:
            given["ping"] = checked.ping  # which doesn't show its URLs
        job = Job(name, schedule, func, MappingProxyType(given))
        for other in self._others_with(name):
            if replace or is_defined_anew(func, other.jobs[name].func):
                other.remove(name)
            elif hasattr(sys, "ps1"):  # in a notebook or a console
                _log.warning("%r goes on with an earlier job %r: write replace=True to end that", other, name)
        with self._lock:
            if name in self._jobs and not replace:
                raise ConfigurationError(
                    f"there is a job {name!r} already: write replace=True to have this one take its place, remove that "
                    f"one first by scheduler.remove({name!r}), or give this one another name: name='...'"
                )
            if name in self._jobs:
                self.remove(name)
            self._jobs[name] = job, checked, handler
            if self._instance is not None:
                self._instance.add(_core.Job(name, schedule, checked, handler))
        return func

    def _others_with(self, name: str) -> list[Scheduler]:
        others = [other for other in lifecycle.schedulers() if other is not self and other._place() == self._place()]
        return [other for other in others if other._instance is not None and name in other._jobs]

    def _place(self) -> object:
        """Where the runs are kept: the same for stores that were made twice, as by a notebook's cell."""
        return self._store if isinstance(self._given, MemoryStore) else repr(self._store)

    def remove(self, name: str) -> None:
        """Removes a job: this instance claims no more of its runs, and watches none. A run under way goes on."""
        with self._lock:
            self._check_job(name)
            del self._jobs[name]
            if self._instance is not None:
                self._instance.remove(name)

    def _check_job(self, name: str) -> None:
        with self._lock:
            if name not in self._jobs:
                raise ConfigurationError(f"there is no job {name!r:.200}; {suggest_name(name, self._jobs)}")

    @overload
    def on(self, event: str, func: L) -> L: ...

    @overload
    def on(self, event: str) -> Callable[[L], L]: ...

    def on(self, event: str, func: L | None = None) -> L | Callable[[L], L]:
        """Calls `func(Event)` for each such event: `on("failed", f)`, or `@on("failed")` above it.

        Listeners are called one after the other on a thread of their own; one that raises is logged and harms nothing.
        """
        if func is None:
            self._listeners.check(event)  # now: a bare @scheduler.on would else drop the listener without a word
            return lambda listener: self.on(event, listener)
        self._listeners.add(event, func)
        return func

    @property
    def jobs(self) -> Mapping[str, Job]:
        """The registered jobs by name; a read-only snapshot."""
        with self._lock:
            return MappingProxyType({name: job for name, (job, *_) in self._jobs.items()})

    @property
    def running(self) -> tuple[RunningAttempt, ...]:
        """The runs whose handlers are at work on this instance, as they were claimed; a read-only snapshot."""
        instance = self._instance  # read once: stop() may end it meanwhile
        attempts = [] if instance is None else instance.attempts()
        return tuple(attempt.record.to_run() for attempt in attempts if attempt.state == "running")

    @property
    def runner(self) -> str | None:
        """This instance's name while it runs, else None."""
        instance = self._instance
        return None if instance is None else instance.runner

    @property
    def store(self) -> Store:
        """The store."""
        return self._store

    def start(self) -> Scheduler:
        """Starts this instance and returns the scheduler at once, whether or not the store can be reached.

        Idempotent. At interpreter exit a scheduler that still runs is stopped; at SIGTERM too, if this is called in the
        main thread. While a stop() is under way, perhaps in the thread that calls this, another instance starts beside
        the one that ends. Does nothing, and logs that, with `LEASELIB_DISABLED=1` in the environment, in the workers of
        a pool, in the parent of a debug reloader, and while Django loads its project for a command that doesn't serve.
        Raises RuntimeError if the system allows no threads.
        """
        reason, wait_s = detection.why_not(), detection.start_in()
        if reason is not None:
            _log.info("no jobs run in process %d: %s", os.getpid(), reason)
            return self
        if command := detection.loading_command():
            _log.info("no jobs run in Django's command %r, unless it calls start() or run_now() itself", command)
            wait_s = inf
        with self._lock:
            if self._instance is None or self._instance.stopping:
                self._start_in(wait_s)
        return self

    def _start_in(self, wait_s: float) -> None:
        """Starts after that time, on a thread of its own, if this process turns out to be there for it."""
        if self._handles_sigterm and wait_s < inf:
            lifecycle.heed_sigterm()
        if not wait_s:
            self._start_instance()
            return
        self._resumes = True
        gunicorn = sys.modules.get("gunicorn.workers.ggevent")

        def resume() -> None:
            clock.sleep(wait_s)
            if gunicorn is not None:  # it has made greenlets of threads since the fork, and other locks belong to them
                self._store._after_fork()
                self._lock = threading.RLock()
            reason = detection.why_not()
            with self._lock:
                self._resumes &= reason is None
                if self._resumes:
                    self._start_instance()
            lifecycle.end_with_its_threads()

        if gunicorn is not None:
            gunicorn.gevent.spawn(resume)
        elif wait_s < inf:
            threads.spawn("later", resume)

    def _start_instance(self) -> None:
        self._resumes = False
        version = str(sys.modules["leaselib"].__version__)
        instance = Engine(self._store, self._runner_name(), self._workers, self._listeners, version)
        self._instance = instance  # until a signal handler stops it, perhaps right here
        lifecycle.at_exit(self.stop)
        for job, options, handler in self._jobs.values():
            instance.add(_core.Job(job.name, job.schedule, options, handler))
        if _log.isEnabledFor(logging.INFO):
            _log.info("started %s on %r: %s", instance.runner, self._store, self._outlook())

    def _outlook(self) -> str:
        """What a started instance is about to do, for its log record."""
        schedules = [job.schedule for job, *_ in self._jobs.values()]
        jobs = f"{len(schedules)} job{'s' * (len(schedules) != 1)}"
        if not 0 < len(schedules) <= MOST_LOOKED_AT:
            return jobs
        now_ms = clock.SYSTEM.wall_ms()
        slots = [slot_ms for schedule in schedules if (slot_ms := schedule.next_ms(now_ms)) is not None]
        return f"{jobs}, the next slot is {from_ms(min(slots))}" if slots else jobs

    def _runner_name(self) -> str:
        if self._named is not None and not self._forked:
            return self._named
        base = socket.gethostname() if self._named is None else self._named
        return f"{base[:150] or 'host'}-{os.getpid()}-{randomness.SYSTEM.token()[:6]}"

    def stop(self, timeout: Duration | None = None) -> bool:
        """Claims no more, sets every handler's signal, and waits for handlers. Returns whether all ended in time.

        A handler that raises is handed over to another instance at once; one that returns is a success; one that still
        runs at the time-out keeps its lease until that runs out. Idempotent, thread-safe, and may be called from a
        handler (which it doesn't wait for) or a listener.

        Args:
            timeout: seconds; by default `stop_timeout`. If the store doesn't answer, what is on its way to it is waited
                for up to 2 s longer.
        """
        timeout_ms = self._stop_timeout_ms if timeout is None else duration_ms("timeout", timeout, min_ms=0)
        with self._lock:
            instance, self._resumes = self._instance, False
        if instance is None:
            return self._stop_result
        try:
            return instance.stop(timeout_ms)
        finally:
            with self._lock:
                if instance is self._instance and instance.ended:  # else a stop() still waits, or there is a new one
                    if self._owns_store:
                        self._store.close()
                    atexit.unregister(self.stop)
                    self._instance, self._stop_result = None, instance.all_ended

    def __enter__(self) -> Scheduler:
        return self.start()

    def __exit__(self, kind: object, error: object, traceback: object) -> None:
        self.stop()

    def run_forever(self) -> None:
        """Starts, blocks until `stop()`, and turns SIGTERM and SIGINT into one. For a process that does nothing else.

        Called outside the main thread it can't handle signals, and only blocks.
        """
        self.start()
        told: list[object] = []
        numbers = lifecycle.SIGNALS if threading.current_thread() is threading.main_thread() else ()
        heard = [lifecycle.Heard(number, lambda *given: told.append(given)) for number in numbers]
        try:
            while not told and (self._instance is not None or self._resumes):
                clock.sleep(LOOK_S)
            if told:
                self.stop()
        finally:
            for each in heard:
                each.end()

    def _after_fork(self) -> None:
        """In the child of a fork: a started scheduler starts afresh, a little later, on threads of its own."""
        was, self._instance = self._instance, None
        self._lock, self._forked = threading.RLock(), True
        self._resumes |= was is not None and not was.stopping
        if detection.is_helper():
            self._resumes = False
        if self._resumes:
            try:
                self._start_in(detection.HOLD_S)
            except RuntimeError as error:
                _log.warning("no thread can be started in this forked child, so no jobs run in it: %s", error)

    def run_now(self, name: str) -> str:
        """Claims a run of the job whose slot is now, under the same rules as any other, and runs it here if it is won.

        If every worker here is busy, another instance is asked to run it. Returns the claim's outcome (`won`,
        `overlap`, ...), or `busy` if no other one has a worker for it either.

        Raises:
            StoreError: the store could not be asked, or gave no answer: then the run may be there all the same. It is
                given back as soon as the store can be reached; until its lease is over another instance may take it.
        """
        with self._lock:
            if self._resumes:
                self._start_instance()
            instance = self._instance
        if instance is None:
            raise ConfigurationError(
                f"run_now needs a started scheduler: {detection.why_not() or 'call start() first'}"
            )
        self._check_job(name)
        outcome = instance.run_now(name)
        with contextlib.suppress(StoreError):
            if outcome == "busy" and not instance.stopping and self._others_have(name, instance.runner):
                self._store.run_now(name, wait=OTHERS_S, by=instance.runner)
                return "won"
        return outcome

    def _others_have(self, name: str, runner: str) -> bool:
        """Whether another instance lives that has the job."""
        return any(other.alive and name in other.jobs for other in self._store.instances() if other.name != runner)

    def pause(self, name: str | None = None, *, until: datetime | None = None, why: str = "") -> None:
        """Has no instance start the job's slots, until that time or until somebody resumes it. See Store.pause."""
        self._store.pause(name, until=until, why=why, by=self.runner)

    def resume(self, name: str | None = None, *, why: str = "") -> None:
        """Ends the pause. Slots that were due in it don't start any more."""
        self._store.resume(name, why=why, by=self.runner)

    def reschedule(self, name: str, schedule: Schedule | None, *, why: str = "") -> None:
        """Has all instances run the job by that schedule, also after a restart; None takes it back."""
        self._store.reschedule(name, schedule, why=why, by=self.runner)

    def cancel(self, name: str, slot: datetime | None = None, *, why: str = "") -> list[Run]:
        """Has the job's handlers told to stop, wherever they run; with `slot`, that run's alone. See Store.cancel."""
        return self._store.cancel(name, slot, why=why, by=self.runner)

    def health(self) -> Health:
        """How this instance is; never waits for the store."""
        instance = self._instance
        if instance is None:
            return Health(started=self._resumes)
        with instance.lock:
            return instance.health()

    def __repr__(self) -> str:
        state = "started" if self._instance or self._resumes else "not started"
        return f"<Scheduler on {self._store!r}, {len(self._jobs)} jobs, {state}>"
