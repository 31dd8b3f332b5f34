"""The handler's side of `ctx.retry_later()`, which runs a failed one-off again at a later time.

Each such run is a *try* (see `_jobs.one_offs.later_tries`). Like any run, a try has several attempts if it is taken
over. This module only marks the attempt as wanting another try. The core stores that try after the handler has ended.

For a handler with `retry_on`, the executor puts one such block around the whole call.
"""

from collections import deque
from collections.abc import Callable
from contextlib import suppress
from types import TracebackType

from leaselib._engine.core import ActiveAttempt
from leaselib._jobs.config.retry_rules import ErrorTest
from leaselib._jobs.one_offs.later_tries import RetryPolicy, earlier_attempt_may_have_stored_try
from leaselib._leases.records import JobState
from leaselib._util.logs import get_logger
from leaselib.errors import ConfigurationError, LeaselibError
from leaselib.schedules import At

MAX_KEPT_ERRORS = 100
"""How many of an attempt's latest exceptions are kept. A handler may catch any number, and each holds its frames."""

_log = get_logger("leaselib.engine")


class RetryBlocks:
    """Collects the exceptions from one attempt's `with ctx.retry_later()` blocks, and decides on a later try."""

    def __init__(self, attempt: ActiveAttempt) -> None:
        self.job = attempt.record.job
        self.repeats_failed_try = False  # Whether `check_takeover` has failed this attempt.
        self._attempt = attempt
        self._errors: deque[tuple[BaseException, RetryPolicy]] = deque(maxlen=MAX_KEPT_ERRORS)

    def check_job(self) -> None:
        """Raise if the job cannot have later tries."""
        attempt = self._attempt
        if attempt.bound_handler is None or not isinstance(attempt.job.schedule, At):
            found = "is defined in code" if attempt.bound_handler is None else "is a recurring job"
            raise ConfigurationError(
                f"ctx.retry_later() needs a one-off from put_job(..., At(when)), but job {self.job!r} {found}. Use "
                "ctx.retrying() to repeat a step within the run, or let this job put a one-off that does the work."
            )

    def check_takeover(self, policy: RetryPolicy, read_job: Callable[[], JobState]) -> None:
        """Fail this attempt if an earlier attempt of the same run has failed and has already stored the next try.

        This method does not write to the store, because the handler's own transaction may have locked it.
        """
        attempt, run = self._attempt, self._attempt.record
        if not earlier_attempt_may_have_stored_try(run) or attempt.ending.updates_tries:
            return
        later = read_job().facts.later_try
        if later is not None and later.failed_ms == run.slot_ms:
            error = LeaselibError("This try has already failed, on an instance that did not get to report its error")
            self.note(error, policy)
            self.repeats_failed_try = True
            raise error
        # The earlier attempt may still be alive, and may yet store a try that would repeat the work. With this flag,
        # the core checks the job again before the run ends, and withdraws or prevents such a try. So later blocks of
        # this attempt can skip the read above.
        attempt.ending.updates_tries = True

    def note(self, error: BaseException, policy: RetryPolicy) -> None:
        """Remember an exception that was raised out of a block."""
        self._errors.append((error, policy))

    def end(self, error: BaseException | None) -> None:
        """Ask for a later try if the handler's exception, or one in its `__cause__` chain, was passed to `note`."""
        noted = self._errors.copy()
        self._errors.clear()
        if self._attempt.record.was_requested:
            # A rerun or an extra run gets no later try. Its requester gets the result, and a repair must make no more
            # calls than it has planned.
            return
        cause_ids: set[int] = set()  # Exceptions may be unhashable, and their chain may be circular.
        while error is not None and id(error) not in cause_ids:
            cause_ids.add(id(error))
            error = error.__cause__
        for candidate, policy in noted:  # The innermost block comes first.
            if id(candidate) in cause_ids:
                self._attempt.ending.retry_policy = policy
                self._attempt.ending.updates_tries = True
                return


class RetryBlock:
    """One `with` block. It is a class, as `contextmanager` cannot re-raise an exception that is a frozen dataclass."""

    def __init__(
        self,
        blocks: RetryBlocks,
        on: ErrorTest,
        policy: RetryPolicy,
        read_job: Callable[[], JobState],
    ) -> None:
        self._blocks = blocks
        self._on = on
        self._policy = policy
        self._read_job = read_job
        self._was_entered = False

    def __enter__(self) -> None:
        self._was_entered = True
        self._blocks.check_job()
        self._blocks.check_takeover(self._policy, self._read_job)

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        try:
            if isinstance(error, Exception) and self._on(error):
                self._blocks.note(error, self._policy)
        except Exception:  # noqa: BLE001  The run must fail with its own exception, which then sends an alert.
            _log.exception("Job %r gets no later try, because its `retry_on` or `on` has raised.", self._blocks.job)

    def __del__(self) -> None:
        if self._was_entered:
            return
        with suppress(Exception):  # A log handler may fail.
            _log.warning(
                "The handler of job %r called ctx.retry_later() without `with`, so no later try follows a failure. "
                "Put the step that can fail into a `with ctx.retry_later(on=...):` block.",
                self._blocks.job,
            )
