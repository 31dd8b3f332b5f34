"""Find the application's threads that keep a process alive after its main thread has ended.

Python exits only when all non-daemon threads have ended, and `_system.process.shutdown` needs to tell two kinds apart:

- A *serving* thread, such as one that runs a web server, means that the program is still running. Jobs continue.
- A *pool* thread belongs to `concurrent.futures`. Python closes those pools before it calls `atexit` functions, so
  schedulers must stop earlier than usual if their handlers may use one.
"""

import os
import threading
from types import FrameType

from leaselib._system.hosts.stack import module_of, targets_of, thread_stack
from leaselib._util import threads

_pids_expecting_pools: set[int] = set()  # A forked child would inherit a plain flag.


def was_forked_from_thread() -> bool:
    """Return whether a thread that the parent started with `Thread.start` forked this process.

    The forking thread becomes the child's main thread, and keeps its class.
    """
    return _was_started_by_threading(threading.main_thread())


def is_foreign_thread(thread: threading.Thread) -> bool:
    """Return whether a thread was created outside the `threading` module."""
    return thread.daemon and not _was_started_by_threading(thread)


def _was_started_by_threading(thread: threading.Thread) -> bool:
    """Return whether a thread was started by `Thread.start`.

    `threading` represents all other threads, such as the main thread and those of C code, by private subclasses.
    """
    classes = [base for base in type(thread).__mro__ if base.__module__ == "threading"]
    return all(base.__name__ in ("Thread", "Timer") for base in classes)


def application_threads() -> list[threading.Thread]:
    """Return the threads that do not belong to leaselib."""
    return [thread for thread in threading.enumerate() if not thread.name.startswith(threads.PREFIX)]


def pool_threads() -> list[threading.Thread]:
    """Return the threads of each `ThreadPoolExecutor`, and the thread that manages each `ProcessPoolExecutor`."""
    return [thread for thread in application_threads() if _belongs_to_pool(thread)]


def expect_pools() -> None:
    """Record that handlers in this process create short-lived pools, which `pool_threads` can miss."""
    _pids_expecting_pools.add(os.getpid())


def uses_pools() -> bool:
    """Return whether this process has a pool now, or has called `expect_pools`."""
    return os.getpid() in _pids_expecting_pools or bool(pool_threads())


def serving_threads() -> list[threading.Thread]:
    """Return the application's non-daemon threads, except for the main thread and those of pools."""
    serving = []
    for thread in application_threads():
        if thread.daemon or thread is threading.main_thread():
            continue
        if not _belongs_to_pool(thread):
            serving.append(thread)
    return serving


def non_daemon_pool_tasks() -> set[FrameType]:
    """Return the frame of each task that a non-daemon pool thread is running.

    A frame identifies a task, so a later call shows whether the same task is still running. The result excludes the
    pool threads that handlers have started: handlers normally run in daemon threads, and new threads inherit that flag.
    """
    tasks: set[FrameType] = set()
    for thread in pool_threads():
        if thread.daemon:
            continue
        # Find the pool's own module through the thread's target, and select that module's frames.
        pool_modules = {getattr(target, "__module__", None) for target in targets_of(thread)} - {"threading"}
        frames = [frame for frame in thread_stack(thread) if module_of(frame) in pool_modules]
        tasks.update(frames[:-1])  # The outermost one is the loop that waits for tasks.
    return tasks


def _belongs_to_pool(thread: threading.Thread) -> bool:
    modules = [str(getattr(code, "__module__", None)) for code in (thread, *targets_of(thread))]
    return any(module.startswith("concurrent.futures.") for module in modules)
