"""Measure work in function calls. Unlike time, the count does not depend on the machine or its load."""

import sys
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def at_most_calls(limit: int) -> Iterator[None]:
    """Fail if the block makes more than `limit` calls of Python or built-in functions in this thread."""
    calls = 0

    def count(frame, event, argument):
        nonlocal calls
        if event in ("call", "c_call"):
            calls += 1

    previous = sys.getprofile()
    sys.setprofile(count)
    try:
        yield
    finally:
        sys.setprofile(previous)
    assert calls <= limit, f"The block made {calls} calls; the limit is {limit}."
