"""What handlers are given in tests: a context that waits without sleeping, and tells the test where the handler is.

Owned by one handler, and used in the test's thread.
"""

from __future__ import annotations

import json
import os
import threading
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime, timezone
from typing import TYPE_CHECKING, Any, cast, get_args

from leaselib._config.options import job_options
from leaselib._core import Attempt, Job
from leaselib._model.checkpoints import encode_checkpoint
from leaselib._model.enums import AbortReason, Reason
from leaselib._model.records import Record
from leaselib._runtime.executor import Execution
from leaselib._util.clock import to_ms
from leaselib._util.validation import check_choice, check_int
from leaselib.context import RunContext, Signal
from leaselib.errors import ConfigurationError
from leaselib.schedules import Cron

if TYPE_CHECKING:
    from leaselib._runtime.engine import Engine

START = datetime(2026, 1, 1, tzinfo=timezone.utc)
LONGEST_WAIT_S = 86_400
"""A handler that waits for its signal without a time-out has waited in vain after so long."""


@dataclass
class Plan:
    """An action for when a handler has got somewhere so many times more."""

    what: str
    left: int
    action: Callable[[], object]


class Moments:
    """What is to happen when a handler gets somewhere. Counted from when it is asked for."""

    def __init__(self) -> None:
        self._plans: list[Plan] = []

    def at_check(self, number: int, action: Callable[[], object]) -> None:
        """Calls `action()` at the start of that many-th check, from 1.

        `ctx.check`, `sleep`, `confirm`, `finish` and each look at `ctx.signal` count as one.
        """
        self._plan("check", number, action)

    def after_checkpoint(self, number: int, action: Callable[[], object]) -> None:
        """Calls `action()` at the end of that many-th call of `ctx.checkpoint`, from 1."""
        self._plan("checkpoint", number, action)

    def _plan(self, what: str, number: int, action: Callable[[], object]) -> None:
        if not callable(action):
            raise ConfigurationError(
                f"the action must be something to call later, such as simulation.kill (without calling it) or "
                f"lambda: ctx.abort('refused'); this is {action!r:.100}"
            )
        self._plans.append(Plan(what, check_int("number", number, minimum=1), action))

    def _reached(self, what: str) -> None:
        """A handler has got there."""
        for plan in self._plans:
            plan.left -= plan.what == what
        due = [plan for plan in self._plans if not plan.left]
        self._plans = [plan for plan in self._plans if plan.left]
        for plan in due:
            plan.action()


class PatientSignal(Signal):
    """Its wait lets the test's time pass."""

    _context: SteeredContext

    def is_set(self) -> bool:
        self._context._reached("check")
        return super().is_set()

    def wait(self, timeout: float | None = None) -> bool:
        self._context._let_pass(LONGEST_WAIT_S if timeout is None else timeout)
        is_set = self.is_set()
        if not (is_set or timeout is not None):
            raise ConfigurationError(
                f"the handler of job {self._context.job!r} waits for its signal without a time-out, and nothing in "
                f"this test sets it: have that done with at_check(...), or set max_runtime"
            )
        return is_set


class SteeredContext(RunContext):
    """What `FakeContext` and the contexts of a simulation have in common."""

    _storing = False  # within `checkpoint`, whose own check isn't counted

    def _reached(self, what: str) -> None:
        """The handler has got there."""
        raise NotImplementedError

    def _let_pass(self, seconds: float) -> None:
        """The handler waits for so long, or until it should stop."""
        raise NotImplementedError

    @property
    def signal(self) -> threading.Event:
        if self._attempt.signal is None:
            self._attempt.signal = PatientSignal(self)
        return cast(threading.Event, self._attempt.signal)

    def check(self) -> None:
        if not self._storing:
            self._reached("check")
        super().check()

    def sleep(self, seconds: float) -> None:
        self._let_pass(seconds)
        self.check()

    def checkpoint(self, value: Any, flush: bool = False) -> None:
        self._storing = True
        try:
            super().checkpoint(value, flush)
        finally:
            self._storing = False
        self._reached("checkpoint")


class FakeContext(Moments, SteeredContext):
    """A context for calling a handler by hand. It takes and refuses what a real one does, and writes it down.

    All attributes of `RunContext` are there; `fence`, `reason`, `runner` and `token` may be set.

    Args:
        job: the job's name.
        slot: when the run was due; an aware datetime.
        tz: the zone of `local_slot`.
        attempt: which try this is.
        resume: what the attempts before it remembered.

    Attributes:
        checkpoints: what was given to `checkpoint`, as JSON keeps it.
        finished: the connections that were given to `finish`.
        slept: how many seconds the handler asked to sleep or wait; it never really does.
    """

    def __init__(
        self, job: str = "job", *, slot: datetime = START, tz: str = "UTC", attempt: int = 1, resume: Any = None
    ) -> None:
        slot_ms = instant_ms("slot", slot)
        reason: Reason = "scheduled" if attempt == 1 else "takeover"
        record = Record(
            job,
            slot_ms,
            "running",
            attempt,
            0,
            "0" * 32,
            "test",
            attempt,
            30_000,
            slot_ms + 30_000,
            False,
            reason,
            slot_ms,
            checkpoint=None if resume is None else encode_checkpoint(resume),
        )
        made = Attempt(Job(job, Cron("@daily", tz), job_options({})), record, state="running")
        nobody = _Nobody()
        Moments.__init__(self)
        SteeredContext.__init__(self, Execution(cast("Engine", nobody), made))
        self.checkpoints = nobody.checkpoints
        self.finished: list[Any] = []
        self.slept = 0.0

    def abort(self, reason: AbortReason = "stopping") -> None:
        """From now on the handler should stop, for one of the reasons that `abort_reason` tells."""
        self._attempt.abort_reason = check_choice("reason", reason, get_args(AbortReason))

    def finish(self, connection: Any) -> None:
        super().finish(connection)
        self.finished.append(connection)

    def _let_pass(self, seconds: float) -> None:
        self.slept += seconds

    def _should_stop(self) -> bool:
        return self._attempt.abort_reason is not None


class _Nobody:
    """In place of an engine and its store: agrees to everything at once."""

    def __init__(self) -> None:
        self.pid, self.store = os.getpid(), self
        self.checkpoints: list[Any] = []

    def decide(self, attempt: Attempt, step: Callable[[int], Any]) -> Any:
        """See Engine. A checkpoint is stored at once."""
        done = step(0)
        if attempt.checkpoint is not None and attempt.serial > attempt.saved:
            self.checkpoints.append(json.loads(attempt.checkpoint))
            attempt.saved = attempt.serial
        return done

    def confirm(self, *run: Any) -> bool:  # noqa: ARG002
        return True

    finish_inside = confirm


def instant_ms(what: str, value: object) -> int:
    """An aware datetime in whole milliseconds since the epoch.

    Raises:
        ConfigurationError: it isn't one.
    """
    if not isinstance(value, datetime) or value.utcoffset() is None:
        raise ConfigurationError(
            f"{what} must be an aware datetime, such as datetime(2026, 1, 31, tzinfo=timezone.utc); this is "
            f"{value!r:.100}"
        )
    return to_ms(value)
