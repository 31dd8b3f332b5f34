"""The public scheduler: job registration, start and stop."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from datetime import tzinfo
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, TypeVar, overload

from leaselib._config.handlers import is_defined_anew, qualified_name, unbound_handler
from leaselib._config.jobs import Job as Job  # noqa: PLC0414  It is public here.
from leaselib._config.jobs import Registration, validate_job
from leaselib._config.options import (
    DEFAULT_STOP_TIMEOUT_S,
    RELOAD_STOP_TIMEOUT_S,
    JobOptionsDict,
    default_workers,
    job_options,
)
from leaselib._config.stored import StoredHandler
from leaselib._core import AttemptState, ScheduledJob
from leaselib._model.views import Run
from leaselib._process import detection, register_scheduler, registry, signals
from leaselib._runtime.dispatcher import Listeners, check_event_name
from leaselib._runtime.health import Health
from leaselib._runtime.interface import Application, Launcher
from leaselib._runtime.launcher import ProcessLauncher
from leaselib._runtime.management import JobManagement
from leaselib._util import clock
from leaselib._util.logs import get_logger
from leaselib._util.validation import Duration, check_bool, check_int, check_name, duration_ms
from leaselib.errors import ConfigurationError
from leaselib.events import EventName, Listener
from leaselib.schedules import At, Cron, Every, Schedule
from leaselib.schedules._calendar import FieldValue
from leaselib.schedules._instants import Instant
from leaselib.schedules._zones import DEFAULT_ZONE, chosen_zone
from leaselib.stores import MemoryStore, Store

if TYPE_CHECKING:
    from typing_extensions import Unpack

F = TypeVar("F", bound=Callable[..., Any])
L = TypeVar("L", bound=Listener)

STOP_POLL_INTERVAL_S = 0.1

_log = get_logger("leaselib.scheduler")


RunningAttempt = Run
"""The type of the items in `Scheduler.running`."""


class Scheduler(JobManagement):
    """Runs each scheduled run on one of the instances that share a store. All methods are thread-safe.

    Args:
        store: A `Store`, a URL for `open_store`, or the `Path` of a SQLite file.
        runner: This instance's name. The default combines the host name, the process ID and a random suffix.
        max_workers: The most handlers that run at once on this instance. The default is `min(32, cpus + 4)`.
        stop_timeout: How long `stop()` waits for handlers. Under a debug reloader, the default is 1 second.
        handle_sigterm: Whether to hand runs over on SIGTERM, if the application does not handle that signal.
        tz: The time zone of schedules that do not name one, such as `Europe/Paris`, or `local` for this machine's.
        poll_interval: How often to check the store for run requests, operator actions and stored jobs. The default
            is 3 seconds, and 1 second for stored jobs. A longer interval also slows all other periodic requests.
        **options: Defaults for the job options, such as `lease` and `max_attempts`.

    Raises:
        ConfigurationError: An argument is invalid.
    """

    def __init__(
        self,
        store: Store | str | os.PathLike[str],
        *,
        runner: str | None = None,
        max_workers: int | None = None,
        stop_timeout: Duration = DEFAULT_STOP_TIMEOUT_S,
        handle_sigterm: bool = True,
        tz: str | tzinfo = DEFAULT_ZONE,
        poll_interval: Duration | None = None,
        **options: Unpack[JobOptionsDict],
    ) -> None:
        if max_workers is None:
            max_workers = default_workers()
        if stop_timeout is DEFAULT_STOP_TIMEOUT_S and detection.is_reloader_child():
            stop_timeout = RELOAD_STOP_TIMEOUT_S
        self._stop_timeout_ms = duration_ms("stop_timeout", stop_timeout, min_ms=0)
        self._tz = chosen_zone(tz) or DEFAULT_ZONE
        self._defaults: dict[str, Any] = dict(options)
        job_options(self._defaults, Scheduler.__init__)
        self._jobs: dict[str, Registration] = {}
        self._snapshot: Mapping[str, Job] | None = None
        self._application = Application(
            max_workers=check_int("max_workers", max_workers, minimum=1, maximum=4096),
            listeners=Listeners(),
            create_jobs=lambda: [_to_scheduled_job(registration) for registration in self._jobs.values()],
            poll_interval_ms=None if poll_interval is None else duration_ms("poll_interval", poll_interval, min_ms=10),
        )
        self._process = ProcessLauncher(
            store,
            self._application,
            runner=None if runner is None else check_name("runner", runner),
            handle_sigterm=check_bool("handle_sigterm", handle_sigterm),
            stop_at_exit=self.stop,
        )
        self._launcher: Launcher = self._process
        register_scheduler(self)

    # Registration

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
        start: Instant | None = None,
        end: Instant | None = None,
        tz: str | tzinfo = DEFAULT_ZONE,
        args: Sequence[Any] | None = None,
        kwargs: Mapping[str, Any] | None = None,
        replace: bool = False,
        **options: Unpack[JobOptionsDict],
    ) -> Callable[[F], F]:
        """Run the decorated function at every multiple of an interval since 1970-01-01T00:00:00Z, or since `start`.

        Args:
            interval: Seconds or a timedelta. Alternatively, give `seconds`, `minutes`, `hours`, `days` or `weeks`.
            start: The first slot, as a datetime or ISO 8601 text. Give every instance the same value.
            end: The latest possible slot.
            tz: The time zone of `start` and `end` if they have no UTC offset. The default is the scheduler's.
            name: The job's name. The default is the function's name.
            args: Positional arguments for the function.
            kwargs: Keyword arguments for the function.
            replace: Replace an existing job of that name, as in `add()`.
            **options: Job options that override the scheduler's defaults.

        Returns:
            A decorator that registers the function and returns it unchanged.

        Raises:
            ConfigurationError: An argument is invalid.
        """
        # Check the options first, so that every(minute=5) reports the typo and not a missing interval.
        job_options({**self._defaults, **options}, Scheduler.every)
        parts: dict[str, Any] = {"seconds": seconds, "minutes": minutes, "hours": hours, "days": days, "weeks": weeks}
        schedule = Every(interval, **parts, start=start, end=end, tz=chosen_zone(tz) or self._tz)
        return lambda func: self.add(func, schedule, name=name, args=args, kwargs=kwargs, replace=replace, **options)

    def cron(
        self,
        expression: str | None = None,
        *,
        second: FieldValue | None = None,
        minute: FieldValue | None = None,
        hour: FieldValue | None = None,
        weekday: FieldValue | None = None,
        week: FieldValue | None = None,
        day: FieldValue | None = None,
        month: FieldValue | None = None,
        year: FieldValue | None = None,
        start: Instant | None = None,
        end: Instant | None = None,
        tz: str | tzinfo = DEFAULT_ZONE,
        name: str | None = None,
        args: Sequence[Any] | None = None,
        kwargs: Mapping[str, Any] | None = None,
        replace: bool = False,
        **options: Unpack[JobOptionsDict],
    ) -> Callable[[F], F]:
        """Run the decorated function on a cron schedule.

        Args:
            expression: A cron expression, such as `"0 6 * * *"`. Alternatively, give calendar fields such as `hour`
                and `weekday`; see `Cron`.
            start: The earliest possible slot, as a datetime or ISO 8601 text.
            end: The latest possible slot.
            tz: The schedule's time zone, as a name or a tzinfo. The default is the scheduler's.
            name: The job's name. The default is the function's name.
            args: Positional arguments for the function.
            kwargs: Keyword arguments for the function.
            replace: Replace an existing job of that name, as in `add()`.
            **options: Job options that override the scheduler's defaults.

        Returns:
            A decorator that registers the function and returns it unchanged.

        Raises:
            ConfigurationError: An argument is invalid.
        """
        job_options({**self._defaults, **options}, Scheduler.cron)
        times: dict[str, Any] = {"second": second, "minute": minute, "hour": hour, "start": start, "end": end}
        dates: dict[str, Any] = {"weekday": weekday, "week": week, "day": day, "month": month, "year": year}
        schedule = Cron(expression, chosen_zone(tz) or self._tz, **times, **dates)
        return lambda func: self.add(func, schedule, name=name, args=args, kwargs=kwargs, replace=replace, **options)

    def at(
        self,
        when: Instant,
        *,
        tz: str | tzinfo = DEFAULT_ZONE,
        name: str | None = None,
        args: Sequence[Any] | None = None,
        kwargs: Mapping[str, Any] | None = None,
        replace: bool = False,
        **options: Unpack[JobOptionsDict],
    ) -> Callable[[F], F]:
        """Run the decorated function once. The other arguments are those of `add()`.

        Args:
            when: A datetime or ISO 8601 text. Give every instance the same value.
            tz: The time zone of `when` if it has no UTC offset. The default is the scheduler's.

        Returns:
            A decorator that registers the function and returns it unchanged.

        Raises:
            ConfigurationError: An argument is invalid.
        """
        job_options({**self._defaults, **options}, Scheduler.at)
        schedule = At(when, chosen_zone(tz) or self._tz)
        return lambda func: self.add(func, schedule, name=name, args=args, kwargs=kwargs, replace=replace, **options)

    def add(
        self,
        func: F,
        schedule: Schedule,
        *,
        name: str | None = None,
        args: Sequence[Any] | None = None,
        kwargs: Mapping[str, Any] | None = None,
        replace: bool = False,
        **options: Unpack[JobOptionsDict],
    ) -> F:
        """Register a job, before or after `start()`.

        Args:
            func: The handler. It may take a `RunContext` in addition to `args` and `kwargs`.
            schedule: When the job runs.
            name: The job's name. The default is the function's name.
            args: Positional arguments for the function.
            kwargs: Keyword arguments for the function.
            replace: Replace an existing job of that name, and remove it from this process's other started schedulers
                on the same store. That removal is automatic when the function has been redefined, for example by
                rerunning a notebook cell. Active runs continue.
            **options: Job options that override the scheduler's defaults.

        Returns:
            The function, unchanged.

        Raises:
            ConfigurationError: An argument is invalid, or the name is taken.
        """
        registration = validate_job(
            func,
            self._in_own_zone(schedule),
            name=name,
            args=args,
            kwargs=kwargs,
            given={**self._defaults, **options},
            caller=Scheduler.add,
        )
        registration = registration.with_next_run(self._next_run_time)
        name = registration.job.name
        replace = check_bool("replace", replace)
        self._remove_from_other_schedulers(registration.job, replace=replace)
        with self._process.lock:
            previous = self._jobs.get(name)
            if previous is not None:
                if not replace:
                    raise ConfigurationError(
                        f"Job {name!r} is already registered. Pass replace=True to replace it, call "
                        f"scheduler.remove({name!r}) first, or choose another name with name='...'."
                    )
                self.remove(name)
            self._jobs[name] = registration
            self._snapshot = None
            if runtime := self._launcher.runtime:
                runtime.add_job(_to_scheduled_job(registration, previous))
        self._log_warnings(registration)
        return func

    def _log_warnings(self, registration: Registration) -> None:
        for message in registration.warnings(clock.SYSTEM.wall_ms()):
            _log.warning("Job %r: %s", registration.job.name, message)

    def _remove_from_other_schedulers(self, job: Job, *, replace: bool) -> None:
        for other in registry.schedulers:
            if other is self or not isinstance(other, Scheduler):
                continue
            existing = other._jobs.get(job.name)
            if existing is None or other.runner is None or other._store_identity() != self._store_identity():
                continue
            if replace or is_defined_anew(job.func, existing.job.func):
                with suppress(ConfigurationError):  # Another thread has just removed it.
                    other.remove(job.name)
            elif detection.is_interactive():
                _log.warning("%r still runs an earlier job %r. Pass replace=True to remove it.", other, job.name)

    def _store_identity(self) -> object:
        """Return a value that is equal for stores that were opened separately on the same location."""
        if isinstance(self.store, MemoryStore) and not self._process.owns_store:
            return self.store
        return repr(self.store)

    def remove(self, name: str) -> None:
        """Remove a job from this instance. Active runs continue.

        Args:
            name: The job's name.

        Raises:
            ConfigurationError: The job is not registered.
        """
        with self._process.lock:
            self._check_job(name)
            del self._jobs[name]
            self._snapshot = None
            if runtime := self._launcher.runtime:
                runtime.remove_job(name)

    @overload
    def on(self, event: EventName, func: L) -> L: ...

    @overload
    def on(self, event: EventName) -> Callable[[L], L]: ...

    def on(self, event: EventName, func: L | None = None) -> L | Callable[[L], L]:
        """Add an event listener. Listeners run in order on one thread, and their exceptions are only logged.

        Args:
            event: An event name, such as `"failed"`.
            func: A function that takes an `Event`. Omit it to use this method as a decorator.

        Returns:
            The function, or a decorator if it was omitted.

        Raises:
            ConfigurationError: The event is unknown, or the function cannot be called with an event.
        """
        if func is None:
            check_event_name(event)  # A bare @scheduler.on would otherwise drop the listener silently.
            return lambda listener: self.on(event, listener)
        self._application.listeners.add(event, func)
        return func

    # Stored jobs

    def handler(
        self, name: str, *, replace: bool = False, max_workers: int | None = None, **options: Unpack[JobOptionsDict]
    ) -> Callable[[F], F]:
        """Let this instance run the stored jobs that name this handler. See `put_job`.

        Args:
            name: The name that stored jobs use for the decorated function.
            replace: Replace an existing handler of that name.
            max_workers: The most workers of this instance that the handler's jobs may use at once.
            **options: Job options that override the scheduler's defaults. Each stored job can override them in turn.

        Returns:
            A decorator that registers the function and returns it unchanged. The function receives a job's `kwargs`,
            and the `RunContext` if it has a parameter named `ctx`.

        Raises:
            ConfigurationError: An argument is invalid, or the name is taken.
        """
        if callable(name):
            raise ConfigurationError("handler needs a name. Write @scheduler.handler('name').")
        name = check_name("handler name", name)
        replace = check_bool("replace", replace)
        if max_workers is not None:
            max_workers = check_int("max_workers", max_workers, minimum=1)
        if options.get("run_on_start"):
            raise ConfigurationError("run_on_start does not apply to stored jobs. Call put_job at startup instead.")
        combined = job_options({**self._defaults, **options}, Scheduler.handler)

        def register(func: F) -> F:
            handler = StoredHandler(name, unbound_handler(func), self._defaults, options, combined, max_workers)
            with self._process.lock:
                if name in self._application.handlers and not replace:
                    raise ConfigurationError(
                        f"Handler {name!r} is already registered. Pass replace=True to replace it."
                    )
                self._application.handlers[name] = handler
                if runtime := self._launcher.runtime:
                    runtime.add_handler(handler)
            return func

        return register

    # State

    @property
    def jobs(self) -> Mapping[str, Job]:
        """A read-only snapshot of the registered jobs, by name."""
        snapshot = self._snapshot
        if snapshot is None:
            with self._process.lock:
                snapshot = self._snapshot = MappingProxyType({name: entry.job for name, entry in self._jobs.items()})
        return snapshot

    @property
    def running(self) -> tuple[RunningAttempt, ...]:
        """The runs whose handlers are executing on this instance, as they were when claimed."""
        runtime = self._launcher.runtime
        attempts = [] if runtime is None else runtime.attempts()
        return tuple(attempt.record.to_run() for attempt in attempts if attempt.state is AttemptState.RUNNING)

    def health(self) -> Health:
        """Return this instance's state without contacting the store."""
        runtime = self._launcher.runtime
        return Health(started=self._is_started()) if runtime is None else runtime.health()

    def _is_started(self) -> bool:
        return self._launcher.start_pending or self._launcher.runtime is not None

    def __repr__(self) -> str:
        state = "started" if self._is_started() else "not started"
        return f"<Scheduler on {self.store!r}, {len(self._jobs)} jobs, {state}>"

    # Starting and stopping

    def start(self) -> Scheduler:
        """Start running jobs in background threads, without waiting for the store.

        A second call does nothing, but a call during `stop()` starts a new instance. The scheduler stops at
        interpreter exit, and on SIGTERM if it was started from the main thread.

        This method only logs a message if `LEASELIB_DISABLED=1` is set, in a pool worker, in the parent process of a
        debug reloader, and while Django loads the project for a command that is not a server.

        Returns:
            This scheduler.

        Raises:
            RuntimeError: No thread can be started.
        """
        self._launcher.start()
        return self

    def stop(self, timeout: Duration | None = None) -> bool:
        """Stop claiming runs, signal all handlers to stop, and wait for them.

        A handler that raises is handed over to another instance. One that returns has succeeded. One that outlasts
        the timeout is taken over when its lease expires. This method is idempotent. Handlers and listeners may call it.

        Args:
            timeout: The longest wait for handlers; `stop_timeout` by default. Pending store requests, events and
                pings may each take another 2 seconds.

        Returns:
            Whether all handlers, other than the caller, ended in time.
        """
        timeout_ms = self._stop_timeout_ms if timeout is None else duration_ms("timeout", timeout, min_ms=0)
        return self._launcher.stop(timeout_ms)

    def __enter__(self) -> Scheduler:
        return self.start()

    def __exit__(self, kind: object, error: object, traceback: object) -> None:
        self.stop()

    def run_forever(self) -> None:
        """Start the scheduler and block until it stops. In the main thread, SIGTERM and SIGINT stop it."""
        self.start()
        with signals.catch_stop_signals() as signal_received:
            while self._is_started() and not signal_received():
                clock.sleep(STOP_POLL_INTERVAL_S)
            if signal_received():
                self.stop()

    def _after_fork(self) -> None:
        self._process.after_fork()

    def _use_launcher(self, launcher: Launcher | None) -> None:
        """Run jobs through another launcher, such as a simulation's. None restores the default."""
        self._launcher = launcher or self._process


def _to_scheduled_job(registration: Registration, replaced: Registration | None = None) -> ScheduledJob:
    job, options, handler = registration
    return ScheduledJob(
        name=job.name,
        schedule=job.schedule,
        options=options,
        handler=handler,
        function=qualified_name(job.func),
        replaces_schedule=replaced is not None and replaced.job.schedule.describe() != job.schedule.describe(),
    )
