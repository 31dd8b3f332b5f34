"""Reports a simulated handler that woke late, because another one started during its sleep and slept for longer.

Handlers share the test's thread, so that its database connection and transaction apply to them. The handler that
started last must therefore return first. A late wakeup rarely matters to a test, so it is usually only a warning.
"""

from collections.abc import Callable

from leaselib._engine.core import ActiveAttempt
from leaselib._util.logs import get_logger
from leaselib.errors import ConfigurationError

_log = get_logger("leaselib.engine")


class LateWakeups:
    """The late wakeups of one simulation."""

    def __init__(self, record_error: Callable[[BaseException], None]) -> None:
        self._last_woken: ActiveAttempt | None = None
        self._record_error = record_error
        self._warned_about: set[str] = set()

    def note_sleep(self) -> None:
        """Forget the last wakeup, because a handler begins to sleep.

        If `_last_woken` is set when this handler wakes, another handler has slept and woken during its sleep.
        """
        self._last_woken = None

    def note_wakeup(self, attempt: ActiveAttempt, late_ms: int) -> None:
        """Warn once for each function that wakes late. Fail the test if that has made a run count as hung."""
        blocker, self._last_woken = self._last_woken, attempt
        if blocker is None:
            return  # No other handler has slept meanwhile, so any delay is the test's own, as with `freeze()`.
        # A handler counts as hung if it keeps running too long after a timeout or a cancellation. In production, either
        # would have ended this sleep at once, so the simulation has caused the hang.
        if attempt.abort.hung:
            message = _explain(attempt, blocker, "so late that it wrongly counted as hung")
            _log.error("%s", message)
            self._record_error(ConfigurationError(message))
        elif late_ms > 0 and attempt.job.hang_key not in self._warned_about:
            self._warned_about.add(attempt.job.hang_key)
            delay = f"{late_ms / 1000:g} s late, so it may skip slots or time out where it would not in production"
            _log.warning("%s", _explain(attempt, blocker, delay))


def _explain(attempt: ActiveAttempt, blocker: ActiveAttempt, delay: str) -> str:
    return (
        f"Job {attempt.job.name!r} woke {delay}. A simulation has one thread, so job {blocker.job.name!r}, which "
        "started during the sleep, had to return first. Simulate jobs that sleep one at a time: name one job or "
        "handler in Simulation(scheduler, NAME), or give them times that do not overlap."
    )
