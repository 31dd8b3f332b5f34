"""The base of the executors that run on virtual time in the test's thread."""

import math
from abc import abstractmethod
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext

from leaselib._engine.runtime.executor import Executor
from leaselib._system.subprocesses.supervisor import Limits
from leaselib.errors import ConfigurationError
from leaselib.testing._triggers import Point

UNLIMITED_WAIT_S = 86_400
"""A wait without a timeout fails after this much virtual time, so that the test does not hang."""


class VirtualExecutor(Executor):
    """An executor that never blocks, and calls the *triggers* that a test has set, as with `at_check`."""

    @property
    def calls_in_process(self) -> bool:
        """True, so that `ctx.call` starts no subprocess, which would bypass the test's databases and mocks."""
        return True

    def should_stop(self) -> bool:
        self._reach("check")
        return super().should_stop()

    def checkpoint(self, text: str, *, flush: bool) -> None:
        super().checkpoint(text, flush=flush)
        self._reach("checkpoint")

    def wait(self, seconds: float, until: Callable[[], bool]) -> bool:
        unlimited = seconds == math.inf
        if not until():
            self._pass_time(UNLIMITED_WAIT_S if unlimited else seconds, until)
        if self.should_stop() or until():
            return True
        if unlimited:
            raise ConfigurationError(
                f"The handler of job {self.record.job!r} is waiting without a timeout, and nothing in this test sets "
                f"its signal. Abort it with at_check(...), or set max_runtime."
            )
        return False

    def command_limits(self) -> Limits:
        """Set no deadline, because virtual time stands still while a command runs."""
        return Limits(deadline_ms=None, grace_ms=None if self.attempt.abort.reason is None else 0)

    def wake(self) -> None:
        """Do nothing, because no other thread is waiting."""

    def _updating(self) -> AbstractContextManager[object]:
        return nullcontext()

    @abstractmethod
    def _reach(self, point: Point) -> None:
        """Fire the triggers for a point in the handler."""

    @abstractmethod
    def _pass_time(self, seconds: float, until: Callable[[], bool]) -> None:
        """Let virtual time pass while the handler waits."""
