"""Give each call of a handler or listener its own thread for Django's async ORM, and close its connections afterwards.

The async ORM runs queries through asgiref's `sync_to_async`. Under `asyncio.run()`, that function falls back to one
thread for the whole process, whose connection nobody ever closes. This module replaces only that fallback.

Wrapping the call in asgiref's `ThreadSensitiveContext` is no alternative. It would override any such context that the
handler enters itself, and turn off asgiref's check for deadlocks.
"""

from collections.abc import Callable
from concurrent.futures import Executor, Future, ThreadPoolExecutor  # noqa: TID251 - asyncio needs an executor.
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import dataclass
from importlib import import_module
from typing import Any

from leaselib._system.hosts.app_threads import expect_pools
from leaselib._system.hosts.django.connections import close_django_connections, uses_django
from leaselib._system.hosts.internals import best_effort
from leaselib._util.observers import Observation, observer


@dataclass(slots=True)
class _Call:
    """One call of a handler or listener. Its executor is created by its first async query."""

    executor: Executor | None = None
    has_ended: bool = False


_current_call: ContextVar[_Call | None] = ContextVar("leaselib_django_call", default=None)


class _ExecutorPerCall:
    """Stands in for asgiref's shared executor, which still serves all code outside a call."""

    def __init__(self, shared: Executor) -> None:
        self._shared = shared

    def __getattr__(self, name: str) -> Any:
        return getattr(self._shared, name)

    def submit(self, function: Callable[..., Any], /, *arguments: Any, **options: Any) -> Future[Any]:
        call = _current_call.get()
        if call is None or call.has_ended:
            return self._shared.submit(function, *arguments, **options)
        # At exit, Python closes all thread pools, and the async queries of a handler that still runs would then fail.
        # This call makes the schedulers stop before that.
        expect_pools()
        executor = call.executor = call.executor or ThreadPoolExecutor(max_workers=1)
        return executor.submit(function, *arguments, **options)


@observer
def own_thread_for_async_queries() -> Observation:
    """Run the block's async queries in a thread of their own, which starts with the first query."""
    if uses_django():
        _replace_shared_executor()
    call = _Call()
    _current_call.set(call)
    yield
    call.has_ended = True
    executor, call.executor = call.executor, None
    if executor is not None:
        with suppress(RuntimeError):  # The interpreter is exiting.
            executor.submit(close_django_connections)  # The thread ends when the executor is collected.


@best_effort("asgiref", "close the connections of async queries, so a tenant can pass to later jobs")
def _replace_shared_executor() -> None:
    """Install `_ExecutorPerCall`.

    Without it, the async queries of all jobs share a connection. A job could then inherit the state that an earlier
    job has left there, such as the selected tenant of a multi-tenant application.
    """
    bridge = import_module("asgiref.sync").SyncToAsync  # Under lazy imports, Django may not have loaded it yet.
    shared = bridge.single_thread_executor
    if isinstance(shared, _ExecutorPerCall):
        return
    if not hasattr(shared, "submit"):  # Wrapping anything else would break the application's own async code.
        raise TypeError(f"single_thread_executor is a {type(shared).__name__}")
    bridge.single_thread_executor = _ExecutorPerCall(shared)
