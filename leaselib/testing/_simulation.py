"""Simulation: instances of a program's own scheduler, on a clock that a test moves.

Cores, rules and contexts are those that the program runs with. What the engine does with its threads is done here one
thing after the other, in the thread of the test. When a handler waits, time passes, and all that others have to do in
that time is done before the handler goes on.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from dataclasses import replace
from datetime import datetime, timedelta
from functools import partial

from leaselib import _core
from leaselib._util.clock import from_ms
from leaselib._util.validation import Duration, check_int, duration_ms
from leaselib.errors import Aborted, ConfigurationError
from leaselib.events import Event
from leaselib.scheduler import Scheduler
from leaselib.stores import MemoryStore
from leaselib.testing._context import START, Moments, instant_ms
from leaselib.testing._instance import Clock, ConfidentStore, Instance, Killed


class Simulation(Moments):
    """Runs a scheduler's jobs in the calling thread, at times that the test decides.

    Meanwhile the scheduler counts as started: `run_now`, `health`, `stop` and all else work as usual, but on a
    MemoryStore, and `run_now` returns when the handler has ended. Its own store isn't touched.

        with Simulation(scheduler, "report") as simulation:
            simulation.advance(days=1)

    Args:
        scheduler: one that isn't started.
        jobs: the names of those of its jobs that run; all if none is named.
        at: what the clock shows first. Slots up to then count as dealt with.
        instances: how many there are: `instance-1`, `instance-2`, ...
        raise_errors: whether what a handler or listener raises comes out of the call that let it run. What is told by
            `pytest.fail`, Ctrl-C and the like always does.

    Attributes:
        events: every `Event` so far.
        store: the MemoryStore, which knows what became of runs: `store.runs("report")`.
    """

    def __init__(
        self, scheduler: Scheduler, *jobs: str, at: datetime = START, instances: int = 1, raise_errors: bool = True
    ) -> None:
        super().__init__()
        if not isinstance(scheduler, Scheduler):
            raise ConfigurationError(f"a simulation needs your Scheduler; this is {scheduler!r:.100}")
        for name in jobs:
            scheduler._check_job(name)
        self._clock = Clock(instant_ms("at", at))
        self.events: list[Event] = []
        self._instances: list[Instance] = []
        self.store: MemoryStore = ConfidentStore(self._clock, self._instances)
        self._scheduler, self._jobs, self._raise_errors = scheduler, jobs, raise_errors
        self._count = check_int("instances", instances, minimum=0, maximum=100)
        self._at_work: list[Instance] = []  # whose handlers and listeners are being called, the innermost last
        self._untold: deque[tuple[Instance, Event]] = deque()
        self._depth = 0
        self._error: BaseException | None = None

    def __enter__(self) -> Simulation:
        if self._scheduler._instance is not None:
            raise ConfigurationError(
                "a scheduler that is started can't be simulated: call its stop() first, or set LEASELIB_DISABLED=1 "
                "for tests, so that the program's own start() does nothing"
            )
        scheduler = vars(self._scheduler)
        self._before = {name: scheduler[name] for name in ("_instance", "_store", "_owns_store", "_resumes")}
        scheduler.update(_store=self.store, _owns_store=False, _resumes=False, start=self._start_if_none)
        for _ in range(self._count):
            self._start(fresh=True)
        return self

    def __exit__(self, kind: object, error: object, traceback: object) -> None:
        vars(self._scheduler).pop("start", None)
        vars(self._scheduler).update(self._before)

    # ---- what tests do -----------------------------------------------------------------------------------------------

    @property
    def now(self) -> datetime:
        """What the clock shows, in UTC."""
        return from_ms(self._clock.now_ms)

    def advance(
        self, duration: Duration = 0, *, seconds: float = 0, minutes: float = 0, hours: float = 0, days: float = 0
    ) -> None:
        """Lets so much time pass, and runs what is due in it. A handler that waits may make it longer.

        `advance(minutes=5)`, `advance(300)`, `advance(timedelta(minutes=5))`. `advance()` runs what is due right now.
        """
        more = timedelta(seconds=seconds, minutes=minutes, hours=hours, days=days)
        length_ms = duration_ms("duration", duration, min_ms=0) + duration_ms("duration", more, min_ms=0)
        self._let_pass(length_ms, lambda: False)

    def advance_to(self, instant: datetime) -> None:
        """Lets time pass until that aware datetime."""
        length_ms = instant_ms("instant", instant) - self._clock.now_ms
        if length_ms < 0:
            raise ConfigurationError(f"the clock can't go back: it shows {self.now}, and {instant} is earlier")
        self._let_pass(length_ms, lambda: False)

    def start(self) -> None:
        """Starts one more instance, as `scheduler.start()` does when none runs any more."""
        self._start(fresh=False)

    def kill(self, runner: str | None = None) -> None:
        """Ends an instance as if its process was killed: it says nothing more to the store.

        In a handler that is its own instance, and the handler ends there and then. Elsewhere `runner` names it, unless
        there is only one.
        """
        instance = self._chosen(runner)
        instance.dead = True
        self._point()
        if instance in self._at_work[-1:]:
            raise Killed(f"{instance.runner} was killed")

    def freeze(self, duration: Duration, runner: str | None = None) -> None:
        """Lets so much time pass in which an instance stands still, its heartbeats too. `runner` as for `kill`."""
        instance = self._chosen(runner)
        instance.frozen = True
        try:
            self.advance(duration)
        finally:
            instance.frozen = False

    def _chosen(self, runner: str | None) -> Instance:
        living = {instance.runner: instance for instance in self._instances if not instance.gone}
        if runner is None and self._at_work:
            return self._at_work[-1]
        if runner is None and len(living) == 1:
            return next(iter(living.values()))
        if runner not in living:
            names = ", ".join(living) or "none runs"
            raise ConfigurationError(f"name an instance that runs ({names}); this is {runner!r:.100}")
        return living[runner]

    # ---- time --------------------------------------------------------------------------------------------------------

    def _start_if_none(self) -> Scheduler:
        """In place of `scheduler.start`, which would heed LEASELIB_DISABLED and take SIGTERM over."""
        instance = self._scheduler._instance
        if instance is None or instance.stopping:
            self.start()
        return self._scheduler

    def _start(self, *, fresh: bool) -> None:
        instance = Instance(self, f"instance-{len(self._instances) + 1}", self._scheduler._workers)
        self._instances.append(instance)
        self._point()
        jobs = [
            _core.Job(job.name, job.schedule, replace(options, catch_up_ms=0) if fresh else options, handler)
            for job, options, handler in self._scheduler._jobs.values()
            if not self._jobs or job.name in self._jobs
        ]
        for job in jobs:
            instance.add(job)
        if fresh:  # its jobs begin as if nothing had been missed before
            self._let_pass(0, lambda: False)
            for job in jobs:
                job.options = self._scheduler._jobs[job.name][1]

    def _point(self) -> None:
        """The scheduler is the instance whose handler is at work, else the first that runs."""
        running = (instance for instance in self._instances if not instance.gone)
        vars(self._scheduler)["_instance"] = self._at_work[-1] if self._at_work else next(running, None)

    def _let_pass(self, length_ms: int, until: Callable[[], object]) -> None:
        """Time passes, and everything happens that is due in it. Handlers that wait call it as well."""
        end_ms = self._clock.now_ms + length_ms
        self._depth += 1
        try:
            while self._clock.now_ms <= end_ms and not until():
                awake = [instance for instance in self._instances if not (instance.dead or instance.frozen)]
                if self._tell() or any(instance.turn() for instance in awake):
                    self._raise_error()
                    continue
                due_ms = min([end_ms + 1, *(instance.due_ms() for instance in awake)])
                if due_ms > end_ms:
                    self._clock.now_ms = end_ms
                    break
                self._clock.now_ms = max(due_ms, self._clock.now_ms + 1)
            self._tell()  # also of a handler that waited for longer
            self._raise_error()
        finally:
            self._depth -= 1

    def _tell(self) -> bool:
        """Calls the listeners of what happened last. Whether anything did."""
        told = bool(self._untold)
        while self._untold:
            instance, event = self._untold.popleft()
            for listener in self._scheduler._listeners.get(event.name, ()):
                self._call(instance, partial(listener, event))
        return told

    def _raise_error(self) -> None:
        """What a handler raised is the test's to see, and no business of another handler that happens to wait."""
        error = self._error
        if error is not None and self._depth == 1:
            self._error = None
            raise error

    def _call(self, instance: Instance, what: Callable[[], object]) -> BaseException | None:
        """Calls a handler or a listener of that instance. Returns what it raised."""
        self._at_work.append(instance)
        self._point()
        try:
            what()
        except BaseException as error:  # noqa: BLE001  as the engine does
            expected = not self._raise_errors and isinstance(error, (Exception, SystemExit))
            if not (expected or isinstance(error, (Aborted, Killed))):
                self._error = self._error or error
            return error
        finally:
            self._at_work.pop()
            self._point()
        return None
