"""Check that the workers of a server have started the jobs that its master has left to them.

Many hooks and settings can prevent that start. Instead of looking for each possible cause, the master waits for a
worker to confirm the start, and logs an error if none does.

The master waits in a thread, which ends before each fork and starts again afterwards. Python warns about a fork beside
any thread, and where warnings are errors, that warning would kill the master. Under uWSGI, which forks without Python's
hooks, the thread only sleeps.
"""

import mmap
import os
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from leaselib._system.hosts.gevent import has_gevent_threads
from leaselib._system.hosts.uwsgi import is_uwsgi
from leaselib._util import clock, threads
from leaselib._util.logs import get_logger

WAIT_S = 30
MAX_CANCEL_WAIT_MS = 1_000
"""How long a fork waits for the thread to end. A log handler may block it."""
EARLY_CHECK_MS = 1_000
"""A fork makes the check itself if it is due this soon. A thread that logs is listed in `threading`, so it must not do
so before Python has counted the threads after that fork."""

_log = get_logger("leaselib.scheduler")
_awaited: list[StartReceipt] = []
"""The receipts for which this process or a parent has called `expect`."""


def pause_checks() -> None:
    """End this process's waiting threads before a fork."""
    # Python does not count greenlets, and waiting for one here would run the others.
    # Under uWSGI, the thread sleeps, and so cannot be ended.
    if not has_gevent_threads() and not is_uwsgi():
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
        self._timer: _Timer | None = None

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
            self._timer = _Timer(self._deadline_ms, self._check)
            _awaited.append(self)

    def _pause(self) -> None:
        if self._timer is not None and self.is_awaited_here:
            timer, self._timer = self._timer, None
            timer.cancel()
            if not self._is_checked and clock.SYSTEM.boot_ms() >= self._deadline_ms - EARLY_CHECK_MS:
                self._check()

    def _resume(self) -> None:
        if self._timer is None and self.is_awaited_here and not self._is_checked:
            with suppress(RuntimeError):  # No thread can be started, which only costs the check.
                self._timer = _Timer(self._deadline_ms, self._check)

    def _check(self) -> None:
        self._is_checked = True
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


class _Timer:
    """Calls a function at a deadline, in a thread that a fork hook can end and replace without causing a warning.

    Python asks the kernel for the number of threads before the hooks that follow a fork. If that fails, as it does once
    gunicorn has set its process title, Python counts the threads of `threading` after those hooks.
    """

    def __init__(self, deadline_ms: int, function: Callable[[], None]) -> None:
        self._is_cancelled = threading.Event()
        self._has_begun = threading.Event()
        self._has_ended = threading.Event()
        self._native_id: int | None = None
        # Python lists the threads that wait for a lock, and uWSGI's fork does not clear that list. The worker would
        # inherit an entry on a stack that its own threads reuse, and crash when it releases some other lock.
        self._wait = clock.sleep if is_uwsgi() else self._is_cancelled.wait
        threads.spawn_unlisted(lambda: self._run(deadline_ms, function))
        if not has_gevent_threads():  # Waiting for a greenlet would run the others.
            self._has_begun.wait()  # Otherwise, the thread could take the GIL just as uWSGI forks.

    def cancel(self) -> None:
        """End the thread, and wait until it is gone."""
        self._is_cancelled.set()
        give_up_ms = clock.SYSTEM.boot_ms() + MAX_CANCEL_WAIT_MS
        self._has_ended.wait(MAX_CANCEL_WAIT_MS / 1000)
        # Linux still counts a thread for a moment after its function has returned.
        while Path(f"/proc/self/task/{self._native_id}").exists() and clock.SYSTEM.boot_ms() < give_up_ms:
            clock.sleep(0.001)

    def _run(self, deadline_ms: int, function: Callable[[], None]) -> None:
        self._native_id = threading.get_native_id()
        self._has_begun.set()
        try:
            # Wait once instead of polling, because each wake-up takes the GIL. uWSGI forks from C code, possibly while
            # this thread holds the GIL. The worker would then inherit the GIL in a locked state, and could hang.
            if not self._wait(max(0, clock.SYSTEM.seconds_until(deadline_ms))):
                function()
        finally:
            self._has_ended.set()
