"""Stop schedulers when the program ends.

After the main thread finishes, Python takes three steps:

1. It closes every `concurrent.futures` pool and waits for the queued tasks.
2. It waits for non-daemon threads.
3. It runs `atexit` callbacks.

A thread is *serving* if it is a non-daemon thread of the application with long-lived work, such as a web server.
Schedulers normally stop in step 3, so that jobs keep running while such a thread keeps the program alive. That is too
late for a handler that uses a pool. If a pool exists and no thread is serving, schedulers therefore stop before step 1.
"""

import atexit
import contextlib
import sys
import threading
from collections.abc import Callable
from importlib import import_module

from leaselib._system.hosts.app_threads import non_daemon_pool_tasks, pool_threads, serving_threads, uses_pools
from leaselib._system.hosts.internals import best_effort
from leaselib._system.hosts.process_pools import after_process_target
from leaselib._system.hosts.stack import is_called_by_script, is_interactive
from leaselib._system.process import registry
from leaselib._system.process.once import once
from leaselib._util import clock, threads
from leaselib._util.logs import get_logger, ignore_closed_streams

POOL_TASK_WAIT_MS = 1_000
"""A pool task that outlives the main thread by this long counts as serving, like `pool.submit(serve_forever)`."""
THREAD_POLL_INTERVAL_S = 0.05
EARLY_EXIT_MS = 1_000

_log = get_logger("leaselib.scheduler")


def stop_all_schedulers() -> None:
    """Stop all schedulers concurrently, so that one slow handler does not delay the other hand-overs."""
    schedulers = list(registry.schedulers)
    for scheduler in schedulers[1:]:
        with contextlib.suppress(RuntimeError):  # Without threads, the loop below stops the schedulers one by one.
            threads.spawn("stop", scheduler.stop)
    for scheduler in schedulers:
        scheduler.stop()  # If a thread above is already stopping this scheduler, the call waits for that stop.


def cancel_waits() -> None:
    """Make each `stop()` that is waiting for handlers give up."""
    for scheduler in registry.schedulers:
        scheduler._internals.process_launcher.cancel_wait()


def cut_off_jobs() -> list[tuple[str, int]]:
    """Return the job and the lease deadline of each handler that is still running after `stop()`."""
    return [job for engine in registry.stopped_engines for job in engine.cut_off_jobs()]


def stop_at_exit(stop: Callable[[], object]) -> None:
    """Call a started scheduler's `stop` at exit, before the `atexit` callbacks that were registered earlier."""
    atexit.register(stop)
    # A forked child of multiprocessing may skip `atexit` callbacks. So also use a hook that runs when the child's main
    # function, its `target`, returns.
    after_process_target(_stop_when_serving_ends)


def cancel_stop_at_exit(stop: Callable[[], object]) -> None:
    """Undo `stop_at_exit`, so that a stopped scheduler can be garbage collected."""
    atexit.unregister(stop)


class EarlyExitHint:
    """Warns if a script calls `start()` and then ends before the scheduler could run anything."""

    def __init__(self) -> None:
        self._started_ms = 0

    def enable(self) -> None:
        """Check for an early end at exit, if the main script itself has called `start()`.

        Call this after `stop_at_exit`. Exit callbacks run in reverse order, so the check then precedes the stop.
        """
        self.disable()
        if is_called_by_script():
            self._started_ms = clock.SYSTEM.boot_ms()
            atexit.register(self._warn)

    def disable(self) -> None:
        """Stay quiet at exit."""
        atexit.unregister(self._warn)

    def _warn(self) -> None:
        is_early = clock.SYSTEM.boot_ms() - self._started_ms < EARLY_EXIT_MS
        has_run_a_job = any(thread.name.startswith(f"{threads.PREFIX}worker") for thread in threading.enumerate())
        has_crashed = hasattr(sys, "last_exc")
        if has_run_a_job or has_crashed or is_interactive():
            return
        if is_early:
            _log.warning(
                "The program ended right after start(), so no job ran. start() does not block: call "
                "scheduler.run_forever() to keep the program running."
            )


def at_main_thread_exit(callback: Callable[[], None]) -> None:
    """Call a function when the main thread finishes, before Python waits for other threads."""
    with best_effort("Python", "let jobs finish before it closes the concurrent.futures pools at exit"):
        threading._register_atexit(callback)  # type: ignore[attr-defined]
        return
    atexit.register(callback)


@once
def install_hooks() -> None:
    """Arrange to stop schedulers before Python closes the pools."""
    with contextlib.suppress(RuntimeError):  # The main thread has already finished.
        # Exit callbacks run in reverse order, so `concurrent.futures` must register its callbacks before we do. It does
        # so when an executor's module is imported, and looking up the executor's class causes that import.
        for name in ("ThreadPoolExecutor", "ProcessPoolExecutor"):
            with contextlib.suppress(ImportError):  # A frozen program may not include the module.
                getattr(import_module("concurrent.futures"), name)
        at_main_thread_exit(_stop_before_pools_close)
        at_main_thread_exit(ignore_closed_streams)


def _stop_before_pools_close() -> None:
    if uses_pools():
        _stop_when_serving_ends()


def _stop_when_serving_ends() -> None:
    """Stop all schedulers now or, if the application's threads are still serving, once they have finished."""
    if not _is_serving():
        _stop_and_warn_about_pools()
        return

    def wait_and_stop() -> None:
        while _is_serving():
            clock.sleep(THREAD_POLL_INTERVAL_S)
        _stop_and_warn_about_pools()

    # The main thread must not wait here, because the serving threads may be waiting for it to finish.
    with contextlib.suppress(RuntimeError):  # If no thread can be started, step 3 still applies.
        threading.Thread(target=wait_and_stop, name=f"{threads.PREFIX}exit", daemon=False).start()


def _stop_and_warn_about_pools() -> None:
    stop_all_schedulers()
    if pool_threads():
        for engine in registry.stopped_engines:
            # A handler may still finish while Python waits for the pools. Store its outcome, or the job may run again.
            atexit.register(engine.await_late_outcomes)
        for job, _ in cut_off_jobs():
            _log.warning(
                "If a concurrent.futures pool has unfinished tasks, Python now waits for them, and job %r keeps "
                "running. The worker commands exit when its lease ends, but in any other program it can then run "
                "beside its next attempt. Call ctx.check() in the job and in its tasks.",
                job,
            )


def _is_serving() -> bool:
    """Return whether a non-daemon thread of the application still has long-lived work."""
    if serving_threads():
        return True
    deadline_ms = clock.SYSTEM.boot_ms() + POOL_TASK_WAIT_MS
    unfinished = non_daemon_pool_tasks()
    while unfinished and clock.SYSTEM.boot_ms() < deadline_ms:
        clock.sleep(THREAD_POLL_INTERVAL_S)
        unfinished &= non_daemon_pool_tasks()
    return bool(unfinished)
