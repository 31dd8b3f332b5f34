"""Wait for a condition instead of sleeping for a fixed time."""

from collections.abc import Callable

import tenacity


def until[T](condition: Callable[[], T], what: str = "the condition", within_s: float = 20.0) -> T:
    """Call `condition` until it returns a true value, and return that value.

    Raises:
        AssertionError: The condition was still false after `within_s` seconds.
    """
    retrying = tenacity.Retrying(
        retry=tenacity.retry_if_result(lambda result: not result),
        stop=tenacity.stop_after_delay(within_s),
        wait=tenacity.wait_incrementing(start=0.01, increment=0.001, max=0.04),
    )
    try:
        return retrying(condition)
    except tenacity.RetryError:
        raise AssertionError(f"Timed out after {within_s:.2f} s waiting for {what}") from None
