"""Validate the arguments of `ctx.retry_later()`, which `Scheduler.handler` takes too, and `discard_on`."""

import inspect
from collections.abc import Awaitable, Callable, Generator
from functools import partial
from typing import Any, NamedTuple

from leaselib._jobs.config.signatures import signature_of
from leaselib._jobs.one_offs.later_tries import RetryPolicy
from leaselib._util.formatting import short_repr
from leaselib._util.validation import Duration, check_int, duration_ms
from leaselib.errors import Aborted, ConfigurationError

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
    if classes := _exception_classes(on):
        return lambda error: isinstance(error, classes)
    if not _is_error_test(on):
        raise ConfigurationError(
            f"{option} must be a subclass of Exception or a tuple of them, or a function that takes the exception, "
            f"got {short_repr(on)}. Example: {option}=(ConnectionError, TimeoutError)"
        )
    return partial(_ask, option, on)


def _exception_classes(value: Any) -> tuple[type[Exception], ...]:
    """Return the classes that a value names, or none if it is anything but exception classes."""
    items = tuple(value) if isinstance(value, tuple | list | set) else (value,)
    return items if all(isinstance(item, type) and issubclass(item, Exception) for item in items) else ()


def _ask(option: str, function: ErrorTest, error: Exception) -> object:
    """Return a function's answer about an exception. Refuse an answer that is true whatever the exception is."""
    answer = function(error)
    if inspect.iscoroutine(answer):
        answer.close()  # Otherwise Python warns that it was never awaited.
    if _exception_classes(answer) or isinstance(answer, type | Awaitable | Generator):
        raise ConfigurationError(
            f"The function in {option} must return True or False, got {short_repr(answer)}. It cannot be async. To "
            f"match a class, write {option}=SomeError, or {option}=lambda error: isinstance(error, SomeError)."
        )
    return answer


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


def discard_test(discard_on: Any, retry_on: Any) -> ErrorTest | None:
    """Return the test for a handler's `discard_on`.

    Raise ConfigurationError if it names a base class of one in `retry_on`, whose errors it would silently discard.
    """
    if discard_on is None:
        return None
    test = error_test("discard_on", discard_on)
    discarded = _exception_classes(discard_on)
    for kind in _exception_classes(retry_on):
        is_hidden_by_base_class = issubclass(kind, discarded) and kind not in discarded
        if is_hidden_by_base_class and kind is not Aborted:  # `discard_on` never matches `Aborted`.
            raise ConfigurationError(
                f"retry_on names {kind.__name__}, but discard_on matches that class too and overrides retry_on, so no "
                "try would follow. Narrow discard_on, or make it a function that returns False for that class."
            )
    return test
