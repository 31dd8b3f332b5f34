"""Waiting for facts, in any thread. No test sleeps for a time and hopes."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

import tenacity

Fact = TypeVar("Fact")


def until(fact: Callable[[], Fact], what: str = "what was waited for", within_s: float = 20.0) -> Fact:
    """Calls `fact` until it returns something true, and returns that.

    Raises:
        AssertionError: it didn't in time.
    """
    asking = tenacity.Retrying(
        retry=tenacity.retry_if_result(lambda found: not found),
        stop=tenacity.stop_after_delay(within_s),
        wait=tenacity.wait_fixed(0.01),
    )
    try:
        return asking(fact)
    except tenacity.RetryError:
        raise AssertionError(f"not within {within_s:.2f} s: {what}") from None
