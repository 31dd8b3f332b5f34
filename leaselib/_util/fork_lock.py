"""The lock that each fork of this process takes. `_process.fork` begins that with the first store or scheduler."""

from __future__ import annotations

import os
import threading

_lock = threading.RLock()


def without_forks() -> threading.RLock:
    """Return the lock that makes other threads' forks wait.

    Hold it during a lazy import, which would never end in the child, and while a child must not inherit a pipe.
    """
    return _lock


def reset_fork_lock() -> None:
    """Replace the lock in a forked child, which inherits it in the locked state."""
    global _lock  # noqa: PLW0603
    _lock = threading.RLock()


if hasattr(os, "register_at_fork"):  # A lazy import can hold the lock before `_process.fork` has installed its hooks.
    os.register_at_fork(after_in_child=reset_fork_lock)
