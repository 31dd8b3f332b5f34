"""Build the retry loop of `ctx.retrying()`, and validate its arguments, because tenacity does not check them."""

import inspect
from collections.abc import Callable, Generator, Mapping
from contextlib import suppress
from functools import partial
from typing import Any

import tenacity

from leaselib._jobs.wording.exception_text import describe_error
from leaselib._util.formatting import escape, short_repr
from leaselib._util.logs import get_logger
from leaselib._util.validation import check_int, duration_ms
from leaselib.errors import Aborted, ConfigurationError

_RetryStrategy = Callable[["tenacity.RetryCallState"], bool]
_MAX_ERROR_LENGTH = 300

_log = get_logger("leaselib.engine")


def create_retrying(job: str, sleep: Callable[[float], None], options: Mapping[str, Any]) -> tenacity.Retrying:
    """Return a loop that waits with `sleep` and never retries `Aborted`, or raise ConfigurationError."""
    if "sleep" in options:
        raise ConfigurationError("ctx.retrying() always sleeps with ctx.sleep(). Use wait= to set the delay.")
    if unknown := options.keys() - inspect.signature(tenacity.Retrying).parameters.keys():
        raise ConfigurationError(
            f"ctx.retrying() has no option {min(unknown)!r}. It takes those of tenacity.Retrying, as in "
            "ctx.retrying(retry=ConnectionError, stop=5, wait=2)."
        )
    arguments: dict[str, Any] = {
        "reraise": True,
        **options,
        "retry": _unless_aborted(_retry_strategy(options.get("retry", Exception))),
        "stop": _stop_strategy(options.get("stop", 3)),
        "wait": _wait_strategy(options.get("wait", tenacity.wait_exponential(max=60))),
        "before_sleep": partial(_log_failed_try, job, options.get("before_sleep")),
    }
    return _CheckedRetrying(sleep=sleep, **arguments)


def _log_failed_try(
    job: str, own_hook: Callable[[tenacity.RetryCallState], object] | None, state: tenacity.RetryCallState
) -> None:
    """Log a failure that will be retried, and call the application's `before_sleep`.

    The final failure is not logged here, because the caller receives it.
    """
    error = None if state.outcome is None else state.outcome.exception()
    cause = "its result was not accepted" if error is None else escape(describe_error(error)[:_MAX_ERROR_LENGTH])
    with suppress(Exception):  # A failing log handler must not fail the run.
        _log.info(
            "A step in job %r failed (failure %d), and is repeated in %g s: %s",
            job,
            state.attempt_number,
            state.upcoming_sleep,
            cause,
        )
    if own_hook is not None:
        own_hook(state)


def _is_strategy(value: object) -> bool:
    """Return whether a value is a callable that tenacity can ask whether to retry, whether to stop or how long to wait.

    A class is callable too, but does not count. Given `retry=ConnectionError`, tenacity would call the class, take the
    resulting exception object for True, and so retry every outcome.
    """
    return callable(value) and not isinstance(value, type)


def _retry_strategy(value: Any) -> Any:
    if _is_strategy(value):
        return value
    classes = tuple(value) if isinstance(value, tuple | list | set) else (value,)
    if not all(isinstance(item, type) and issubclass(item, BaseException) for item in classes):
        raise ConfigurationError(
            "retry must be an exception class, a tuple of them, or a strategy such as tenacity.retry_if_result(...), "
            f"got {short_repr(value)}. To limit how often the step is executed, use stop=5."
        )
    return tenacity.retry_if_exception_type(classes)


def _stop_strategy(value: Any) -> Any:
    if _is_strategy(value):
        return value
    return tenacity.stop_after_attempt(check_int("stop (the number of executions)", value, minimum=1))


def _wait_strategy(value: Any) -> Any:
    if _is_strategy(value):
        return value
    return tenacity.wait_fixed(duration_ms("wait", value or 0, min_ms=0) / 1000)


def _unless_aborted(wants_retry: _RetryStrategy) -> _RetryStrategy:
    def should_retry(state: tenacity.RetryCallState) -> bool:
        is_aborted = state.outcome is not None and isinstance(state.outcome.exception(), Aborted)
        return not is_aborted and wants_retry(state)

    return should_retry


class _CheckedRetrying(tenacity.Retrying):
    """Ends a loop whose body reports no outcome, which tenacity would repeat forever."""

    def __iter__(self) -> Generator[tenacity.AttemptManager]:
        for attempt in super().__iter__():
            yield attempt
            if attempt.retry_state.outcome is None:
                raise ConfigurationError(
                    "The loop over ctx.retrying() cannot tell whether its step succeeded. Inside "
                    "`for step in ctx.retrying():`, put its code in a `with step:` block."
                )
