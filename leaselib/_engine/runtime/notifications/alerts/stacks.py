"""Shows where a hung call is waiting."""

import threading
import traceback
from collections.abc import Sequence

from leaselib._system.hosts.stack import package_of, thread_stack

Frame = tuple[str, int, str]
"""A file, a line number and a function. It holds no local variables."""


def capture_stack(thread: threading.Thread) -> list[Frame]:
    """Return a thread's frames from the application's first one on. This reads no files, so any lock may be held.

    The list is empty under gevent and uWSGI, where the stacks of other threads cannot be read.
    """
    stack: list[Frame] = []
    for frame in reversed(list(thread_stack(thread))):
        if stack or package_of(frame) not in ("threading", "leaselib"):
            stack.append((frame.f_code.co_filename, frame.f_lineno, frame.f_code.co_name))
    return stack


def format_stack(stack: Sequence[Frame]) -> str:
    """Format frames like a traceback, with their source lines."""
    if not stack:
        return ""
    lines = traceback.format_list([traceback.FrameSummary(*frame) for frame in stack])
    return f"Stack of the hung call (most recent call last):\n{''.join(lines)}".rstrip()
