"""Learn which pool a Celery worker uses. An option or a setting chooses it, after the application has been loaded."""

import sys
from collections.abc import Callable
from importlib import import_module
from typing import Any

from leaselib._system.hosts.internals import best_effort
from leaselib._system.hosts.stack import current_stack, function_of, program_name

_LOADERS = {("celery.app.utils", "find_app"), ("celery.loaders.base", "init_worker")}


def is_loading_celery_worker() -> bool:
    """Return whether `celery worker` is importing the application or its tasks."""
    if program_name() != "celery" or "worker" not in sys.argv[1:]:
        return False
    return not _LOADERS.isdisjoint(map(function_of, current_stack()))


def when_pool_is_known(callback: Callable[[bool], None]) -> bool:
    """Call a function with whether the pool forks, once logging is set up. Return whether that could be arranged."""

    def on_setup(instance: object, **_extra: Any) -> None:
        bases = getattr(getattr(instance, "pool_cls", None), "__mro__", ())
        callback(any(base.__module__ == "celery.concurrency.prefork" for base in bases))

    with best_effort("Celery", "keep jobs out of the process that forks its pool"):
        import_module("celery.signals").celeryd_after_setup.connect(on_setup, weak=False)
        return True
    return False


def on_each_task(callback: Callable[[], None]) -> None:
    """Call a function in the worker's main process whenever it receives a task."""
    with best_effort("Celery", "repeat the error that its worker runs no jobs"):
        import_module("celery.signals").task_received.connect(lambda **_extra: callback(), weak=False)
