"""Recognize gevent, under which a thread is a greenlet."""

import sys
from collections.abc import Callable
from types import ModuleType

from leaselib._system.hosts.stack import loaded_module


def has_gevent_threads() -> bool:
    """Return whether gevent has replaced threads with greenlets."""
    monkey = loaded_module("gevent.monkey")
    return monkey is not None and bool(monkey.is_module_patched("threading"))


def gevent_spawner() -> Callable[[Callable[[], None]], object] | None:
    """Return `gevent.spawn` under gunicorn's gevent worker, which patches threading after it forks."""
    gevent = loaded_module("gevent")
    if gevent is None:
        return None
    # The name of the gevent worker's module is undocumented, so look for any module of gunicorn that has imported
    # gevent. No other part of gunicorn imports gevent at its top level.
    for name, module in sys.modules.copy().items():
        if name.startswith("gunicorn.") and _imports_gevent(module):
            spawn: Callable[[Callable[[], None]], object] = gevent.spawn
            return spawn
    return None


def _imports_gevent(module: object) -> bool:
    for value in list(getattr(module, "__dict__", {}).values()):
        if isinstance(value, ModuleType) and value.__name__.partition(".")[0] == "gevent":
            return True
    return False
