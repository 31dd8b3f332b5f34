"""Force a stopping `worker` or `cron` process to exit, in two cases in which Python would keep it alive.

- A handler is *cut off*: it is still running after `stop()`, so its lease is no longer renewed. Handlers run in daemon
  threads, which end with the process. But Python first waits for `concurrent.futures` pools and non-daemon threads.
  Meanwhile, another instance could take the run over, and both attempts would run at once.
- Nobody reads the process's output, so Python would wait forever to flush it.

Only leaselib's own commands force an exit. In any other program, ending the process is not the library's decision.
"""

import os
import select
import sys
import threading
from contextlib import suppress
from functools import partial
from importlib import import_module
from typing import NoReturn, TextIO

from leaselib._system.hosts.app_threads import pool_threads, serving_threads
from leaselib._system.process import shutdown
from leaselib._util import clock, threads
from leaselib.cli._output import ExitCode, print_error

EXIT_GRACE_S = 4
"""The time after `stop_timeout` in which the last outcomes can reach the store, and the process can exit by itself."""


def exit_before_takeover() -> None:
    """Start a thread that ends the process if a cut-off handler outlasts its lease during Python's shutdown.

    Call this right after `stop()`. An `atexit` hook would be too late, because Python waits for the threads first.
    """
    if shutdown.cut_off_jobs() and threading.current_thread() is threading.main_thread():
        exiting = threading.Event()
        shutdown.at_main_thread_exit(exiting.set)
        threads.spawn("forced-exit", partial(_exit_at_lease_deadline, exiting))


def exit_if_output_is_blocked(stop_timeout_ms: int) -> None:
    """End the process if its output is blocked now, and stays blocked for the stop timeout plus `EXIT_GRACE_S`."""
    longest_stop_s = stop_timeout_ms / 1000 + EXIT_GRACE_S
    for stream in (sys.__stdout__, sys.__stderr__):
        if stream is None:
            continue
        # The wait fails if the stream is closed, and on Windows, which can only poll sockets.
        with suppress(OSError, ValueError):
            if not _wait_until_writable(stream, longest_stop_s):
                _exit_now()


def _wait_until_writable(stream: TextIO, timeout_s: float) -> bool:
    """Block until a stream can take more output. Return False if the timeout passes first."""
    _, writable, _ = select.select([], [stream], [], timeout_s)
    return bool(writable)


def _exit_at_lease_deadline(exiting: threading.Event) -> None:
    """Once the main thread has ended, force the exit if other threads delay it past a cut-off handler's deadline."""
    exiting.wait()
    clock.sleep(shutdown.POOL_TASK_WAIT_MS / 1000)  # Idle pools close in this time.
    while pool_threads() or serving_threads():  # Python waits for the application's pools and non-daemon threads.
        for job, deadline_ms in shutdown.cut_off_jobs():  # After the deadline, another instance can take the run over.
            if deadline_ms <= clock.SYSTEM.boot_ms():
                _exit_now(f"Exiting without waiting for threads and pools, because they keep job {job!r} running.")
        clock.sleep(shutdown.THREAD_POLL_INTERVAL_S)


def _exit_now(message: str | None = None) -> NoReturn:
    try:
        if message:
            print_error(message)
            sys.stdout.flush()
    finally:
        # Kill the children of `multiprocessing`, such as a process pool's, which could continue the handler's work.
        for child in import_module("multiprocessing").active_children():
            child.kill()
        os._exit(ExitCode.FAILURE)
