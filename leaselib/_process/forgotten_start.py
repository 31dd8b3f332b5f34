"""Warn at exit if the main script has registered jobs and forgotten to start their scheduler.

Many programs leave a scheduler unstarted on purpose: they manage jobs, test them, or start only in one of their roles.
What they did in this process does not reveal that, but their source does. So the warning is given only if the script's
source does nothing else with the scheduler. Shells, `python -c` and imported modules have no such source.
"""

from __future__ import annotations

import ast
import atexit
import sys
import weakref
from importlib.machinery import SourceFileLoader
from typing import Protocol

from leaselib._hosts.stack import is_interactive
from leaselib._process import role
from leaselib._process.once import once
from leaselib._util.logs import get_logger

_JOB_METHODS = {"every", "cron", "at", "add", "handler"}
_LISTENER_METHODS = {"on", "on_problem"}

_log = get_logger("leaselib.scheduler")


class _Scheduler(Protocol):
    @property
    def store(self) -> object: ...


_schedulers: weakref.WeakValueDictionary[int, _Scheduler] = weakref.WeakValueDictionary()


def expect_start(scheduler: _Scheduler) -> None:
    """Check this scheduler at exit, unless `note_start` is called first."""
    _schedulers[id(scheduler)] = scheduler
    _install_hook()


def note_start() -> None:
    """Stay quiet once any scheduler is started. It may be the script's own, imported again under its module's name."""
    atexit.unregister(_warn)


@once
def _install_hook() -> None:
    atexit.register(_warn)


def _warn() -> None:
    # Ctrl-C is no crash: it is how someone ends a script that sleeps while its jobs never run.
    error = getattr(sys, "last_value", None)
    has_crashed = error is not None and not isinstance(error, KeyboardInterrupt)
    if has_crashed or is_interactive():
        return
    variables = dict(getattr(sys.modules.get("__main__"), "__dict__", {}))
    for name, value in variables.items():
        scheduler = _schedulers.get(id(value))
        if scheduler is None:
            continue
        names = {other for other in variables if variables[other] is scheduler}
        store_names = {other for other in variables if variables[other] is scheduler.store}
        script = _parse_script(variables.get("__loader__"))
        if script is not None and _only_registers_jobs(script, names, store_names) and not role.disabled_reason():
            _log.warning(
                "The script registered jobs but never started the scheduler, so it ran none of them. End it with "
                "%s.run_forever(), or call %s.start() if something else keeps the program running.",
                name,
                name,
            )


def _parse_script(loader: object) -> ast.Module | None:
    if not isinstance(loader, SourceFileLoader):
        return None
    try:
        return ast.parse(loader.get_data(loader.path))
    except (OSError, SyntaxError, ValueError):  # A deploy has removed or replaced the file.
        return None


def _only_registers_jobs(script: ast.Module, names: set[str], store_names: set[str]) -> bool:
    """Return whether a script registers a job, and has no other use for the scheduler or its store."""
    uses = 0
    attributes = []
    for node in ast.walk(script):
        if isinstance(node, ast.Constant) and node.value == "__main__":
            return False  # The file is also meant to be imported, as by `leaselib worker`.
        if isinstance(node, ast.Name) and node.id in names and isinstance(node.ctx, ast.Load):
            uses += 1
        if isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name):
            if node.value.id in store_names:
                return False
            if node.value.id in names:
                attributes.append(node.attr)
    is_passed_on = uses > len(attributes)
    methods = set(attributes) - _LISTENER_METHODS
    return bool(methods) and methods <= _JOB_METHODS and not is_passed_on
