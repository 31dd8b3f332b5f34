"""Functions that run only once: in a process, or among its forked children."""

import functools
import os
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


def once_among_children(function: Callable[[], object]) -> Callable[[], None]:
    """Wrap a function so that only the first forked child to call the wrapper runs it.

    Create the wrapper before the forks, and call it at most once in each child. The children race to read one byte
    from a pipe that they inherit.
    """
    reader, writer = os.pipe()
    os.write(writer, b"1")
    os.close(writer)  # Later readers get an empty result instead of waiting.

    def wrapper() -> None:
        is_first = os.read(reader, 1)
        os.close(reader)
        if is_first:
            function()

    return wrapper
