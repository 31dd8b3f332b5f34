"""A lock that delays forks while another thread does something that a child must not inherit half done.

`_system.process.fork` makes each fork take this lock, from the time that the first store or scheduler is created.
"""

import os
import threading

_lock = threading.RLock()


def without_forks() -> threading.RLock:
    """Return the lock that makes other threads' forks wait.

    Hold it while starting a subprocess, or a forked child could inherit that process's pipes and keep them open. Also
    hold it during a lazy import, or a child could inherit the module's import lock without the thread that releases it.
    """
    return _lock


def reset_fork_lock() -> None:
    """Replace the lock in a forked child, which inherits it in the locked state."""
    global _lock  # noqa: PLW0603
    _lock = threading.RLock()


# Register the reset here, because a lazy import can hold the lock before `_system.process.fork` has installed its
# hooks.
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=reset_fork_lock)
