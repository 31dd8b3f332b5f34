"""Check that the workers of a server have started the jobs that its master has left to them.

Many hooks and settings can prevent that start. Instead of looking for each possible cause, the master waits for a
worker to confirm the start, and logs an error if none does.

The master waits in a thread, which ends before each fork and starts again afterwards. Python warns about a fork beside
any thread, and where warnings are errors, that warning would kill the master.
"""

from __future__ import annotations

import mmap
import os
import threading
from contextlib import suppress
from functools import partial
from pathlib import Path

from leaselib._hosts.gevent import has_gevent_threads
from leaselib._util import clock, threads
from leaselib._util.logs import get_logger

WAIT_S = 30
MAX_PAUSE_WAIT_MS = 1_000
"""How long a fork waits for the thread to end. A log handler may block it."""

_log = get_logger("leaselib.scheduler")
_awaited: list[StartReceipt] = []
"""The receipts for which this process or a parent has called `expect`."""


def pause_checks() -> None:
    """End this process's waiting threads before a fork."""
    if not has_gevent_threads():  # Python does not count greenlets, and waiting for one here would run the others.
        for receipt in _awaited.copy():
            receipt._pause()


def resume_checks() -> None:
    """Start the threads again that `pause_checks` has ended."""
    for receipt in _awaited.copy():
        receipt._resume()


class StartReceipt:
    """One byte that a process shares with all its forks. A fork signs it once its jobs are running."""

    def __init__(self) -> None:
        self._byte = mmap.mmap(-1, 1)
        self._waiting_pid: int | None = None
        self._deadline_ms = 0
        self._is_checked = False
        self._thread: threading.Thread | None = None
        self._must_pause = threading.Event()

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
            self._deadline_ms = clock.SYSTEM.boot_ms() + WAIT_S * 1000
            self._is_checked = False
            self._start_thread()
            _awaited.append(self)

    def _start_thread(self) -> None:
        self._must_pause = threading.Event()
        self._thread = threads.spawn("receipt", partial(self._check_at_deadline, self._must_pause))

    def _pause(self) -> None:
        thread = self._thread
        if thread is None or not self.is_awaited_here:
            return
        self._thread = None
        self._must_pause.set()
        give_up_ms = clock.SYSTEM.boot_ms() + MAX_PAUSE_WAIT_MS
        thread.join(MAX_PAUSE_WAIT_MS / 1000)
        # Python asks the kernel for the number of threads, and Linux still counts one for a moment after `join`.
        while Path(f"/proc/self/task/{thread.native_id}").exists() and clock.SYSTEM.boot_ms() < give_up_ms:
            clock.sleep(0.001)

    def _resume(self) -> None:
        if self._thread is None and self.is_awaited_here and not self._is_checked:
            with suppress(RuntimeError):  # No thread can be started, which only costs the check.
                self._start_thread()

    def _check_at_deadline(self, must_pause: threading.Event) -> None:
        # Wait once instead of polling, because each wake-up takes the GIL. uWSGI forks from C code, possibly while
        # this thread holds the GIL. The worker would then inherit the GIL in a locked state, and could hang.
        if not must_pause.wait(clock.SYSTEM.seconds_until(self._deadline_ms)):
            self._is_checked = True
            self._check()

    def _check(self) -> None:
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
