"""Validate the arguments of `ctx.retry_later()`, which `Scheduler.handler` takes too, and `discard_on`."""

import inspect
from collections.abc import Callable
from typing import Any, NamedTuple

from leaselib._jobs.config.signatures import signature_of
from leaselib._jobs.one_offs.later_tries import RetryPolicy
from leaselib._util.formatting import short_repr
from leaselib._util.validation import Duration, check_int, duration_ms
from leaselib.errors import ConfigurationError

ErrorTest = Callable[[Exception], object]
RetryOn = type[Exception] | tuple[type[Exception], ...] | ErrorTest


class RetryRule(NamedTuple):
    """Which exceptions give a one-off a later try, and how many tries follow when."""

    on: ErrorTest
    policy: RetryPolicy


def retry_rule(on: Any, tries: int = 5, delay: Duration = 60, *, prefix: str = "") -> RetryRule:
    """Return a rule, or raise ConfigurationError. `prefix` is what the caller's names have before `on` and `delay`."""
    test = error_test(f"{prefix}on", on)
    policy = RetryPolicy(check_int("tries", tries, minimum=1), duration_ms(f"{prefix}delay", delay, min_ms=1))
    return RetryRule(test, policy)


def error_test(option: str, on: Any) -> ErrorTest:
    """Return the test for an option that selects exceptions, or raise ConfigurationError."""
    classes = tuple(on) if isinstance(on, tuple | list | set) else (on,)
    are_classes = bool(classes) and all(isinstance(item, type) and issubclass(item, Exception) for item in classes)
    if not are_classes and not _is_error_test(on):
        raise ConfigurationError(
            f"{option} must be a subclass of Exception or a tuple of them, or a function that takes the exception, "
            f"got {short_repr(on)}. Example: {option}=(ConnectionError, TimeoutError)"
        )
    return (lambda error: isinstance(error, classes)) if are_classes else on


def _is_error_test(value: Any) -> bool:
    """Return whether a value can be called with an exception, and answers at once."""
    import tenacity  # `import leaselib` does not load it.

    if isinstance(value, type | tenacity.retry_base):  # tenacity's strategies take its own state, not an exception.
        return False
    if inspect.iscoroutinefunction(value) or inspect.isgeneratorfunction(value):  # Their results are always true.
        return False
    try:
        signature_of(value).bind(None)
    except TypeError, ValueError:
        return False
    return True


def handler_retry_rule(on: Any, tries: int | None, delay: Duration | None) -> RetryRule | None:
    """Return the rule for a handler's `retry_on`, `tries` and `retry_delay`, or None if it has none of them."""
    given: dict[str, Any] = {name: value for name, value in (("tries", tries), ("delay", delay)) if value is not None}
    if on is None and given:
        raise ConfigurationError(
            "tries and retry_delay need retry_on. Name the exceptions that another try can cure, as in "
            "retry_on=OSError, or retry all with retry_on=Exception."
        )
    return None if on is None else retry_rule(on, **given, prefix="retry_")
