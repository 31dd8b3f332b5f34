"""One-time installation of process-wide hooks."""

from __future__ import annotations

import functools
from collections.abc import Callable


def once(function: Callable[[], None]) -> Callable[[], None]:
    """Run the decorated function on the first call only. Concurrent callers do not wait for it.

    `functools.cache` is not enough: it runs the function twice when two threads call it together.
    """
    pending = [function]

    @functools.wraps(function)
    def wrapper() -> None:
        try:
            claimed = pending.pop()  # This is atomic, so exactly one caller succeeds.
        except IndexError:
            return
        claimed()

    return wrapper
