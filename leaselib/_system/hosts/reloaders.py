"""Recognize the debug reloaders, whose parent process only watches files."""

import inspect
import os
import sys
from pathlib import Path
from types import FrameType

from leaselib._system.hosts.internals import best_effort
from leaselib._system.hosts.process_pools import is_loading_process_target, multiprocessing_process
from leaselib._system.hosts.stack import function_of, loaded_module, main_stack, module_of, package_of, program_name

_RELOADER_MODULES = {"werkzeug._reloader", "django.utils.autoreload", "uvicorn.supervisors.basereload"}
# The documented functions that start a reloader, and the argument that asks for one.
_RELOAD_ARGUMENTS = {("werkzeug.serving", "run_simple"): "use_reloader", ("uvicorn.main", "run"): "reload"}


def is_reloader_child() -> bool:
    """Return whether the debug reloader of Flask, Django, uvicorn or hypercorn started this process to serve."""
    # uvicorn and hypercorn pass their configuration to the child as a keyword argument of its `Process`.
    config = getattr(multiprocessing_process(), "_kwargs", {}).get("config")
    if _enables_reloader(config):
        return True
    return "true" in (os.environ.get("WERKZEUG_RUN_MAIN"), os.environ.get("RUN_MAIN"))


def is_reloader_parent() -> bool:
    """Return whether this process only watches files, and restarts the one that serves."""
    if is_reloader_child():
        return False
    if sys.argv[1:2] in (["runserver"], ["runserver_plus"]) and "django" in sys.modules:
        return "--noreload" not in sys.argv
    if program_name() == "hypercorn" and "--reload" in sys.argv:
        return multiprocessing_process() is None and not is_loading_process_target()  # Children inherit `sys.argv`.
    return _is_flask_run_with_reloader() or any(map(_runs_reloader, main_stack()))


def _is_flask_run_with_reloader() -> bool:
    """Ask Click, because `flask run` loads the application before it starts the reloader."""
    get_context = getattr(loaded_module("click"), "get_current_context", None)  # Another thread may be importing it.
    context = None if get_context is None else get_context(silent=True)
    run_command = getattr(loaded_module("flask.cli"), "run_command", None)
    if context is None or run_command is None:
        return False
    # A project may offer a copy of the command, under another name or with further options.
    if inspect.unwrap(context.command.callback) is not inspect.unwrap(run_command.callback):
        return False
    with best_effort("Flask", "keep jobs out of the reloader's parent process"):
        reload = context.params["reload"]
        if reload is None:  # By default, it reloads in debug mode.
            reload = sys.modules["flask.helpers"].get_debug_flag()
        return bool(reload)
    return False


def _runs_reloader(frame: FrameType) -> bool:
    if argument := _RELOAD_ARGUMENTS.get(function_of(frame)):
        return bool(frame.f_locals.get(argument))
    if function_of(frame) == ("hypercorn.run", "run"):  # With `--workers 0`, the same function serves.
        return _enables_reloader(frame.f_locals.get("config"))
    # Click's context cannot show the options of `fastapi dev`, because that command uses Typer's own copy of Click.
    if package_of(frame) == "fastapi_cli":
        return bool(frame.f_locals.get("reload"))
    return module_of(frame) in _RELOADER_MODULES


def _enables_reloader(config: object) -> bool:
    """Return whether an object is a configuration of uvicorn or hypercorn with `--reload`."""
    return any(getattr(config, name, False) is True for name in ("should_reload", "use_reloader"))


def may_start_reloader() -> bool:
    """Return whether the program is the user's own script and could still call `app.run(debug=True)`."""
    script = Path(getattr(loaded_module("__main__"), "__file__", None) or sys.executable)
    # An installed command is in the interpreter's folder, or is a link to a file there. Resolve the paths, because they
    # can contain `..` or links. For the interpreter, resolve only the folder. In a virtual environment, its file is
    # usually a link to a Python outside that environment.
    is_beside_python = Path(sys.executable).parent.resolve() in (script.parent.resolve(), script.resolve().parent)
    is_in_site_packages = "-packages" in str(script)  # Debian calls it dist-packages.
    is_installed_command = is_beside_python or is_in_site_packages
    if is_installed_command or is_reloader_child():
        return False
    servers = ("werkzeug.serving", "uvicorn", "hypercorn.run")
    return any(name in sys.modules or name in sys.lazy_modules for name in servers)
