"""Keep uvicorn from cutting off jobs when it shuts down, or when it *recycles* a worker after a number of requests.

The code relies on uvicorn's internals. If they have changed, it skips the step, normally with a warning.
"""

import functools
import inspect
from collections.abc import Awaitable, Callable
from types import MethodType
from typing import Any

from leaselib._system.hosts.internals import best_effort
from leaselib._system.hosts.request_limit import RequestLimit
from leaselib._system.hosts.stack import current_stack, module_of

POSTPONED_RECYCLING = "postpone the request limit while a job runs"
_GRACEFUL_STOP = "let jobs finish when the server stops"


def find_server(sigterm_handler: object) -> Any:
    """Return the uvicorn `Server` that has installed this signal handler, or None."""
    # The handler is normally `Server.handle_exit`. Other packages replace that method, so test the object that it is
    # bound to instead of its name.
    if isinstance(sigterm_handler, MethodType) and is_uvicorn_object(sigterm_handler.__self__):
        return sigterm_handler.__self__
    return None


def is_uvicorn_object(value: object) -> bool:
    """Return whether an object's class comes from uvicorn or uvicorn-worker, or extends one that does."""
    packages = {base.__module__.partition(".")[0] for base in type(value).__mro__}
    return not packages.isdisjoint({"uvicorn", "uvicorn_worker"})


@best_effort("uvicorn", _GRACEFUL_STOP)
def after_shutdown(server: Any, callback: Callable[[], Awaitable[None]]) -> None:
    """Await a function once the server has finished its requests, while it still handles the signals."""
    shut_down = server.shutdown
    if not inspect.iscoroutinefunction(inspect.unwrap(shut_down)):  # Nothing would await the replacement.
        raise TypeError("Server.shutdown is not a coroutine function")

    @functools.wraps(shut_down)
    async def shut_down_and_call(*arguments: object, **options: object) -> object:
        result = await shut_down(*arguments, **options)
        await callback()
        return result

    server.shutdown = shut_down_and_call


@best_effort("uvicorn", POSTPONED_RECYCLING)
def recycle_between_jobs(sigterm_handler: object, has_work_to_lose: Callable[[], bool]) -> None:
    """Postpone `--limit-max-requests` while a job runs. Call this before the server starts and reads that limit."""
    config = _find_config(sigterm_handler)
    if config is None:
        return
    limit = config.limit_max_requests
    if limit is not None and not isinstance(limit, RequestLimit):
        config.limit_max_requests = RequestLimit(limit, has_work_to_lose)


def _find_config(sigterm_handler: object) -> Any:
    """Return the `Config` of the running server, or the one that is importing the application, or None."""
    if server := find_server(sigterm_handler):
        return server.config
    for frame in current_stack():  # A single process imports the application before it creates its server.
        if module_of(frame) == "uvicorn.config":
            return frame.f_locals["self"]
    return None


def is_forced_to_exit(server: Any) -> bool:
    """Return whether the user has pressed Ctrl-C while the server was already stopping."""
    with best_effort("uvicorn", "stop waiting for jobs at a second Ctrl-C"):
        return bool(server.force_exit)
    return False
