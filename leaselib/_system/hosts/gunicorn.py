"""Recognize gunicorn's processes, and keep a worker from cutting off jobs.

This module changes a worker's hooks and its request limit. A forked worker has its own copy of those settings, so the
changes affect neither the master nor other workers.
"""

import itertools
import os
from collections.abc import Callable, Iterator
from types import FrameType
from typing import Any

from leaselib._system.hosts.internals import best_effort, report_unsupported
from leaselib._system.hosts.request_limit import RequestLimit
from leaselib._system.hosts.stack import current_stack, function_of, loaded_module, main_stack, module_of, package_of
from leaselib._system.hosts.uvicorn import POSTPONED_RECYCLING, is_uvicorn_object

_MASTER_SETUP = {("gunicorn.app.base", "__init__"), ("gunicorn.app.base", "run")}
_DIRTY_FORK = ("gunicorn.arbiter", "spawn_dirty_arbiter")
_DIRTY_LOOP = ("gunicorn.dirty.arbiter", "run")

_WORKER_PROTECTION = "keep a worker that stops or is recycled from cutting off jobs"
_has_extended_hook: set[int] = set()  # It holds process IDs, so that a forked child starts afresh.


def is_gunicorn_master() -> bool:
    """Return whether this is the process that forks the workers.

    A forked child's stack still contains the master's frames, so those frames prove nothing. Return False at any sign
    of a child, because that is the safer mistake: a worker that is taken for the master runs no jobs, whereas
    `_system.process.fork_guard` notices an unrecognized master at its first fork.
    """
    has_master_frame = False
    for frame in _frames():
        if package_of(frame) == "multiprocessing" and frame.f_code.co_name == "_launch":
            break  # The remaining frames are the parent's.
        if _belongs_to_worker(frame):
            return False
        if _forks_worker(frame):  # Both the master and the new worker run hooks under this frame, so compare PIDs.
            return _arbiter_pid(frame) == os.getpid()
        if module_of(frame) == "gunicorn.arbiter":
            if _arbiter_pid(frame) not in (None, os.getpid()):
                return False
            has_master_frame = True
        elif function_of(frame) in _MASTER_SETUP:
            has_master_frame = True
    return has_master_frame


def is_gunicorn_dirty_worker() -> bool:
    """Return whether this process descends from gunicorn's "dirty arbiter", which ends its workers with `os._exit`.

    That arbiter manages a separate pool of workers for slow tasks.
    """
    return _DIRTY_FORK in map(function_of, current_stack()) or _DIRTY_LOOP in map(function_of, main_stack())


def is_gunicorn_worker() -> bool:
    """Return whether this is a web worker of gunicorn, or its forked child."""
    return any(map(_forks_worker, _frames()))


def is_gunicorn_worker_exiting() -> bool:
    """Return whether this is a gunicorn worker that will exit after its current requests."""
    worker = _worker()
    with best_effort("gunicorn", "hand over a run that fails because its worker is stopping"):
        return worker is not None and not worker.alive
    return False


def _frames() -> Iterator[FrameType]:
    """Return the caller's stack, and then the main thread's, which gevent hides."""
    if loaded_module("gunicorn") is None:
        return iter(())  # No frame can be gunicorn's, so other programs need not walk their stacks.
    return itertools.chain(current_stack(), main_stack())


def _belongs_to_worker(frame: FrameType) -> bool:
    return module_of(frame).startswith("gunicorn.workers.")


def _forks_worker(frame: FrameType) -> bool:
    return package_of(frame) == "gunicorn" and frame.f_code.co_name == "spawn_worker"


def _arbiter_pid(frame: FrameType) -> object:
    return getattr(frame.f_locals.get("self"), "pid", None)


def _worker() -> Any:
    """Return this process's gunicorn `Worker`, or None. A worker's forked child gets its own copy of that object."""
    for frame in _frames():
        if _forks_worker(frame):
            with best_effort("gunicorn", _WORKER_PROTECTION):
                return frame.f_locals["worker"]
    return None


@best_effort("gunicorn", _WORKER_PROTECTION)
def after_signal_resets(callback: Callable[[], None]) -> None:
    """Call a function in a worker's main thread, each time after the worker may have reset the signal handlers.

    The function can then install its handlers again. Every worker resets them while it boots. The ASGI worker does so
    again when it closes its event loop, and the master's next SIGTERM would then kill it while its jobs are finishing.
    """
    worker = _worker()
    if worker is None or os.getpid() in _has_extended_hook:
        return
    _has_extended_hook.add(os.getpid())
    previous_init_hook = worker.cfg.post_worker_init
    previous_exit_hook = worker.cfg.worker_exit

    def post_worker_init(worker: object) -> None:
        previous_init_hook(worker)
        callback()

    def worker_exit(server: object, worker: object) -> None:
        callback()  # First, because the application's hook may be slow, or raise.
        previous_exit_hook(server, worker)

    worker.cfg.set("post_worker_init", post_worker_init)
    worker.cfg.set("worker_exit", worker_exit)


@best_effort("gunicorn", _WORKER_PROTECTION)
def recycle_between_jobs(has_work_to_lose: Callable[[], bool]) -> None:
    """Postpone `--max-requests` while a job runs. The worker would stop serving, and then cut the job off."""
    worker = _worker()
    if worker is None or not worker.cfg.max_requests or isinstance(worker.max_requests, RequestLimit):
        return
    worker.max_requests = RequestLimit(worker.max_requests, has_work_to_lose)
    # uvicorn's worker has already copied the limit into a configuration of its own.
    if hasattr(getattr(worker, "config", None), "limit_max_requests"):
        worker.config.limit_max_requests = worker.max_requests
    elif is_uvicorn_object(worker):
        report_unsupported("uvicorn", POSTPONED_RECYCLING, "it has no limit_max_requests")
