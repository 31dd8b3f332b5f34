"""One simulated instance: a real core, and what carries out its decisions at once and in the calling thread.

Owned by a `Simulation`. Whatever takes time is that one's business.
"""

from __future__ import annotations

import os
import threading
from collections import deque
from collections.abc import Callable
from contextlib import nullcontext
from typing import TYPE_CHECKING, Any, cast

from leaselib import _core
from leaselib._model.checkpoints import encode_result
from leaselib._model.enums import EventReason
from leaselib._model.records import Record
from leaselib._runtime.executor import Execution, describe, trace_of
from leaselib._runtime.health import Health
from leaselib._util.clock import from_ms
from leaselib._util.randomness import RandomSource
from leaselib._util.validation import duration_ms
from leaselib.errors import ConfigurationError, StoreError
from leaselib.events import event_of, log_event
from leaselib.stores import MemoryStore
from leaselib.testing._context import SteeredContext

if TYPE_CHECKING:
    from leaselib._runtime.engine import Engine
    from leaselib.testing._simulation import Simulation

LOOK_MS = 3_600_000
"""An instance that has nothing to do looks at the time so often."""


class Killed(BaseException):
    """Ends the handler of an instance that was killed. No `except Exception` catches it; `finally` still runs."""


class Clock:
    """The clock of the store and of all instances, in milliseconds since the epoch."""

    def __init__(self, now_ms: int) -> None:
        self.now_ms = now_ms

    def boot_ms(self) -> int:
        return self.now_ms

    wall_ms = boot_ms


class ConfidentStore(MemoryStore):
    """Takes it that a transaction in which a handler called `ctx.finish` was committed if the handler returns."""

    def __init__(self, clock: Clock, instances: list[Instance]) -> None:
        super().__init__(clock=clock)
        self._simulated = instances

    def reschedule(self, job: str, *given: Any, **named: Any) -> None:
        """Instances hear of it at once: to have them ask every few seconds would make a simulated year slow."""
        super().reschedule(job, *given, **named)
        for instance in self._simulated:
            if job in instance.core.jobs and not instance.gone:
                instance.core.unloaded[job] = None

    def _confirm(self, connection: Any, job: str, slot_ms: int, token: str) -> bool:  # noqa: ARG002
        run = self.get(job, from_ms(slot_ms))
        return run is not None and run.status == "running" and run.token == token

    _finish_inside = _confirm


class Steady(RandomSource):
    """Chance without chance: runs start at their very slot."""

    def uniform(self, low: float, high: float) -> float:  # noqa: ARG002
        return low


class Instance:
    """One instance: for its core a `Port`, for its scheduler and for contexts what the engine is."""

    def __init__(self, simulation: Simulation, runner: str, workers: int) -> None:
        self.simulation, self.runner, self.store = simulation, runner, simulation.store
        self.pid, self.lock = os.getpid(), threading.RLock()
        self.core = _core.Core(runner, _core.Crew(workers), self, Steady())
        self.dead = self.frozen = self.stopping = self.ended = False
        self.all_ended = True
        self._todo: deque[_core.Attempt] = deque()

    @property
    def now_ms(self) -> int:
        return self.simulation._clock.now_ms

    @property
    def gone(self) -> bool:
        return self.dead or self.ended

    # ---- the port ----------------------------------------------------------------------------------------------------

    def begin(self, attempt: _core.Attempt) -> None:
        self._todo.append(attempt)

    def abort(self, attempt: _core.Attempt) -> None:
        """See Port. Handlers find out when they look."""

    def outcome(self, want: _core.Want, answer: str | StoreError) -> None:
        want.outcome = answer

    def tell(self, name: str, record: Record | None = None, *, reason: EventReason | None = None, **about: Any) -> None:
        """See Port. Listeners are called when the core has done what it is at."""
        trace = about.pop("trace", None)
        event = event_of(name, record, runner=self.runner, at=from_ms(self.now_ms), reason=reason, **about)
        self.simulation.events.append(event)
        self.simulation._untold.append((self, event))
        log_event(event, trace)

    # ---- what time brings --------------------------------------------------------------------------------------------

    def turn(self) -> bool:
        """Does the next thing that is due, if there is one."""
        contact = self.core.contact
        if self._travel(contact.beats) or self._travel(contact.runs):
            return True
        if self._todo:
            self._run(self._todo.popleft())
            return True
        return False

    def due_ms(self) -> int:
        """When there is something to do again."""
        return min(self.core.due(self.now_ms, LOOK_MS), self.core.beats_due(self.now_ms))

    def _travel(self, lane: _core.Lane) -> bool:
        """Carries what that lane has to send, if anything."""
        sent = self.core.trip(lane, self.now_ms, self.now_ms)
        if sent:
            answers = self.store.execute([call for _, call in sent], 1)
            self.core.answered(lane, sent, answers, self.now_ms, self.now_ms)
        return bool(sent)

    def _say_all(self) -> None:
        """Carries all that there is to say of runs."""
        while self._travel(self.core.contact.runs):
            pass

    def _run(self, attempt: _core.Attempt) -> None:
        """Calls the attempt's handler, and tells the store how it ended."""
        error = None
        if self.core.attempts.started(attempt, self.now_ms):
            error = self.simulation._call(self, lambda: self._handle(attempt))
        if self.dead:
            return
        if error is None and attempt.inside:
            self.store.finish(attempt.job.name, from_ms(attempt.record.slot_ms), attempt.record.token, "success")
        text, trace = (None, None) if error is None else (describe(error), trace_of(error))
        self.core.attempts.ended(attempt, text, trace, self.now_ms)
        self._say_all()

    def _handle(self, attempt: _core.Attempt) -> None:
        around, context = attempt.job.options.around, SimulatedContext(Execution(cast("Engine", self), attempt))
        with nullcontext() if around is None else around(context):
            attempt.result = encode_result(attempt.job.func(context))

    # ---- for the scheduler and for contexts --------------------------------------------------------------------------

    def add(self, job: _core.Job) -> None:
        self.core.add(job)

    def remove(self, name: str) -> None:
        if name in self.core.jobs:
            self.core.remove(name, self.now_ms)

    def attempts(self) -> list[_core.Attempt]:
        return list(self.core.attempts.values())

    def decide(self, attempt: _core.Attempt, step: Callable[[int], Any]) -> Any:  # noqa: ARG002
        return step(self.now_ms)

    def beat(self, wait_s: float | None = None) -> None:  # noqa: ARG002
        self._travel(self.core.contact.beats)

    def run_now(self, name: str) -> str:
        """See Scheduler. The handler has ended when this returns."""
        if name not in self.core.jobs:
            raise ConfigurationError(f"job {name!r:.200} isn't among those that were named to the simulation")
        if self.store.get(name, from_ms(self.now_ms)) is not None:  # time stands still: by hand comes a moment later
            job = self.core.jobs[name]
            job.manual_ms = max(job.manual_ms, self.now_ms)
        want = self.core.run_now(name, self.now_ms)
        self._say_all()
        self.simulation.advance()
        return str(want.outcome)

    def health(self) -> Health:
        running = [attempt for attempt in self.attempts() if attempt.state == "running"]
        return Health(started=True, store_reachable=True, clock_offset=0.0, attempts_running=len(running))

    def stop(self, timeout_ms: int) -> bool:  # noqa: ARG002
        """See Engine. A handler that calls it, or waits meanwhile, finds out when it looks."""
        self.stopping = True
        self.core.stop(self.now_ms)
        self._say_all()
        self.core.abandon()
        self.ended = True
        self.tell("stopped")
        self.simulation.advance()
        self.simulation._point()
        return self.all_ended


class SimulatedContext(SteeredContext):
    """The context of a simulated run."""

    @property
    def _instance(self) -> Instance:
        return cast(Instance, self._engine)

    def _reached(self, what: str) -> None:
        self._instance.simulation._reached(what)
        if self._instance.dead:  # killed while this handler waited
            raise Killed(f"{self.runner} was killed")

    def _let_pass(self, seconds: float) -> None:
        attempt, instance = self._attempt, self._instance
        length_ms = duration_ms("seconds", seconds, min_ms=0)
        instance.simulation._let_pass(length_ms, lambda: attempt.abort_reason or instance.dead)

    def _should_stop(self) -> bool:
        """As every context does, by the test's clock."""
        attempt = self._attempt
        stops = attempt.abort_reason is not None or attempt.state == "over"
        if not stops and attempt.expired(self._instance.now_ms):
            self._lose("unreachable")
        return stops or attempt.abort_reason is not None
