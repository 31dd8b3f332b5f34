"""Evidence that a start which a master has left to its workers took place, whatever the server and its hooks do."""

from __future__ import annotations

import mmap
import os

from leaselib._util import clock, threads
from leaselib._util.logs import get_logger

WAIT_S = 30

_log = get_logger("leaselib.scheduler")


class StartReceipt:
    """One byte that a process shares with all its forks. The process logs an error unless one of them sets it."""

    def __init__(self) -> None:
        self._byte = mmap.mmap(-1, 1)
        self._pid = os.getpid()
        threads.spawn("receipt", self._check)

    def sign(self) -> None:
        """Record that the jobs have started, or are no longer wanted."""
        self._byte[0] = 1

    def is_own(self) -> bool:
        """Return whether this process waits for the receipt, as opposed to having inherited it."""
        return self._pid == os.getpid()

    def _check(self) -> None:
        clock.sleep(WAIT_S)
        if self.is_own() and not self._byte[0]:  # Under gevent, the forks inherit this wait.
            _log.error(
                "No jobs run yet. Process %d is a server's master, so it left start() to the workers that it forks, "
                "but none has started the jobs within %d s. Call start() while the application loads, and do not wait "
                "for a job there. Leave it started: no hook may call stop() or set LEASELIB_DISABLED in every worker.",
                self._pid,
                WAIT_S,
            )
