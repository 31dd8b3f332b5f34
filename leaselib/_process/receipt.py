"""Check that the workers of a server have started the jobs that its master has left to them.

Many hooks and settings can prevent that start. Instead of looking for each possible cause, the master waits for a
worker to confirm the start, and logs an error if none does.
"""

from __future__ import annotations

import mmap
import os

from leaselib._util import clock, threads
from leaselib._util.logs import get_logger

WAIT_S = 30

_log = get_logger("leaselib.scheduler")


class StartReceipt:
    """One byte that a process shares with all its forks. A fork signs it once its jobs are running."""

    def __init__(self) -> None:
        self._byte = mmap.mmap(-1, 1)
        self._waiting_pid: int | None = None

    @property
    def is_signed(self) -> bool:
        """Whether the jobs have started in a fork, or are no longer wanted."""
        return bool(self._byte[0])

    @property
    def is_awaited_here(self) -> bool:
        """Whether this process has called `expect`, as opposed to a parent."""
        return self._waiting_pid == os.getpid()

    def sign(self) -> None:
        """Record that the jobs have started, or are no longer wanted."""
        self._byte[0] = 1

    def expect(self) -> None:
        """Log an error in this process unless the receipt is signed soon."""
        if not self.is_awaited_here:
            self._waiting_pid = os.getpid()
            threads.spawn("receipt", self._check)

    def _check(self) -> None:
        # Sleep once instead of polling, because each wake-up takes the GIL. uWSGI forks from C code, possibly while
        # this thread holds the GIL. The worker would then inherit the GIL in a locked state, and could hang.
        clock.sleep(WAIT_S)
        # Check the process again. Under gevent this thread is a greenlet, so it also continues in each fork.
        if self.is_awaited_here and not self.is_signed:
            _log.error(
                "No jobs run yet. Process %d is a server's master, so it left start() to the workers that it forks, "
                "but none has started the jobs within %d s. Call start() while the application loads, and do not wait "
                "for a job there. Leave it started: no hook may call stop() or set LEASELIB_DISABLED in every worker. "
                "If the application is still loading, its jobs will start afterwards.",
                os.getpid(),
                WAIT_S,
            )
