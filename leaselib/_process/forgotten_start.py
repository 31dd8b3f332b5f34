"""Warn at exit if the main script has registered jobs and forgotten to start their scheduler.

Many programs leave a scheduler unstarted on purpose: they manage jobs, test them, or start only in one of their roles.
One run of such a program can look like a forgotten start, so this module reads the main script's source. It warns only
if that source creates the scheduler, and uses it for nothing but registering jobs and listeners. Shells, `python -c`
and schedulers from imported modules get no warning.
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
    """Cancel the warning for all schedulers, because one has been started.

    Tracking each scheduler would cause false warnings. If the script is also imported under its module's name, it
    creates its scheduler twice, and may start only the imported copy.
    """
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
        scheduler_names = _names_of(scheduler, variables)
        store_names = _names_of(scheduler.store, variables)
        script = _parse_script(variables.get("__loader__"))
        if script is None or not _creates(script, type(scheduler), variables):
            continue  # The module that has created the scheduler may also start it.
        if not _only_registers_jobs(script, scheduler_names, store_names):
            continue
        if not role.disabled_reason():  # Otherwise a start would have run no jobs either.
            _log.warning(
                "The script registered jobs but never started the scheduler, so it ran none of them. End it with "
                "%s.run_forever(), or call %s.start() if something else keeps the program running.",
                name,
                name,
            )


def _names_of(target: object, variables: dict[str, object]) -> set[str]:
    return {name for name, value in variables.items() if value is target}


def _parse_script(loader: object) -> ast.Module | None:
    if not isinstance(loader, SourceFileLoader):
        return None
    try:
        return ast.parse(loader.get_data(loader.path))
    except (OSError, SyntaxError, ValueError):  # A deploy has removed or replaced the file.
        return None


def _creates(script: ast.Module, scheduler_class: type, variables: dict[str, object]) -> bool:
    """Return whether a script calls the class, as in `Scheduler(url)` or `leaselib.Scheduler(url)`."""
    class_names = _names_of(scheduler_class, variables)
    for node in ast.walk(script):
        if not isinstance(node, ast.Call):
            continue
        if isinstance(node.func, ast.Name) and node.func.id in class_names:
            return True
        if isinstance(node.func, ast.Attribute) and node.func.attr == scheduler_class.__name__:
            return True
    return False


def _only_registers_jobs(script: ast.Module, scheduler_names: set[str], store_names: set[str]) -> bool:
    """Return whether a script registers a job, and has no other use for the scheduler or its store."""
    scheduler_uses = 0
    scheduler_attributes = []
    for node in ast.walk(script):
        if isinstance(node, ast.Constant):
            if node.value == "__main__":
                return False  # The file is also meant to be imported, as by `leaselib worker`.
        elif isinstance(node, ast.Name):
            if node.id in scheduler_names and isinstance(node.ctx, ast.Load):
                scheduler_uses += 1
        elif isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name):
            if node.value.id in store_names:
                return False  # The script manages jobs.
            if node.value.id in scheduler_names:
                scheduler_attributes.append(node.attr)

    if scheduler_uses > len(scheduler_attributes):
        return False  # The scheduler is passed to other code, which may start it.
    methods = set(scheduler_attributes) - _LISTENER_METHODS
    return bool(methods) and methods <= _JOB_METHODS
