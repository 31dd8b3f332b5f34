"""Recognize the processes that multiprocessing and task queues create for their own work.

Such a process may import the application, and so call `start()`. But its pool or queue can end it in the middle of a
run, so it should not normally run jobs. RQ calls the process that it creates for one task a *work horse*.
"""

import sys
from collections.abc import Callable, Iterator
from importlib import import_module
from types import FrameType
from typing import Any

from leaselib._system.hosts.internals import best_effort
from leaselib._system.hosts.stack import (
    current_stack,
    function_of,
    main_stack,
    module_of,
    package_of,
    targets_of,
)

POOL_PACKAGES = {"multiprocessing", "multiprocess", "concurrent", "billiard", "celery", "joblib", "loky", "torch"}
"""These packages create worker processes that they may kill at any time."""

# Either of these shows a child that was spawned, or forked by a fork server.
_CHILD_ENTRY_POINTS = {("multiprocessing.spawn", "_main"), ("multiprocessing.forkserver", "_serve_one")}


def multiprocessing_process() -> Any:
    """Return the `Process` object of this process if multiprocessing or Celery's billiard created it, else None."""
    for frame in current_stack():
        # While fork hooks run, current_process() still returns the parent.
        if frame.f_code.co_name == "_launch" and "process_obj" in frame.f_locals:
            return frame.f_locals["process_obj"]
    if _call_if_imported("multiprocessing", "parent_process") is not None:
        return _call_if_imported("multiprocessing", "current_process")
    # billiard has no parent_process(), but only its children have a target.
    process = _call_if_imported("billiard", "current_process")
    if process is not None and hasattr(process, "_target"):
        return process
    return None


def is_pool_worker() -> bool:
    """Return whether a library created this process to run its own tasks."""
    process = multiprocessing_process()
    if process is None:
        return False
    entry_points = targets_of(process) or [process]  # A subclass of `Process` may override run() and have no target.
    return any(map(_is_defined_by_pool_package, entry_points))


def is_rq_work_horse() -> bool:
    """Return whether RQ has forked or spawned this process for one task. It ends the process with `os._exit`."""
    callers = _functions_of_rq(current_stack())
    # While its fork hooks run, a new work horse is still inside `fork_work_horse`, like the parent's main thread.
    return "fork_work_horse" in callers or "main_work_horse" in callers | _functions_of_rq(main_stack())


def _functions_of_rq(stack: Iterator[FrameType]) -> set[str]:
    """Return the names of RQ's functions on a stack, without their modules, which differ between its versions."""
    return {frame.f_code.co_name for frame in stack if package_of(frame) == "rq"}


def is_loading_process_target() -> bool:
    """Return whether this is a spawned child that is still importing the main script or unpickling its `Process`.

    Until then, the child cannot tell what it will run, or who started it.
    """
    if getattr(_call_if_imported("multiprocessing", "current_process"), "_inheriting", False):
        return True
    # That flag is cleared a moment before current_process() changes.
    is_spawned = not _CHILD_ENTRY_POINTS.isdisjoint(map(function_of, main_stack()))
    return is_spawned and multiprocessing_process() is None


def is_fork_server() -> bool:
    """Return whether this is multiprocessing's fork server, which imports the main script for its children."""
    if "multiprocessing.forkserver" not in map(module_of, current_stack()):
        return False
    return _CHILD_ENTRY_POINTS.isdisjoint(map(function_of, current_stack()))


def inherited_settings() -> dict[str, object]:
    """Return the dict that multiprocessing copies into each new `Process`."""
    process = _call_if_imported("multiprocessing", "current_process")
    if process is not None:
        with best_effort("Python", "keep jobs out of the processes that a handler spawns with multiprocessing"):
            settings = process._config
            if not isinstance(settings, dict):
                raise TypeError("Process._config is not a dict")
            return settings
    return {}


def after_process_target(callback: Callable[[], None]) -> None:
    """In a child of multiprocessing, call a function as soon as its target returns. A forked child skips `atexit`."""
    if multiprocessing_process() is not None:
        with best_effort("Python", "let jobs finish when a child of multiprocessing ends"):
            # A higher priority runs earlier, so the callback precedes the clean-up of pools and queues.
            import_module("multiprocessing.util").Finalize(None, callback, exitpriority=100)


def _call_if_imported(package: str, function: str) -> Any:
    try:
        return getattr(sys.modules[package], function)()
    except KeyError, AttributeError, NameError:  # The package is not imported, or another thread is importing it.
        return None


def _is_defined_by_pool_package(value: object) -> bool:
    module = str(getattr(value, "__module__", None))
    return module.partition(".")[0] in POOL_PACKAGES
