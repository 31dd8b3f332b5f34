"""Recognize the `flask` command, and what it was asked to do. These functions assume that Flask is imported."""

import os
import sys
from typing import Any

from leaselib._system.hosts.stack import loaded_module


def is_flask_run() -> bool:
    """Return whether this thread is executing `flask run`."""
    context = _click_context()
    return context is not None and context.command is getattr(loaded_module("flask.cli"), "run_command", None)


def ignores_app_run() -> bool:
    """Return whether `app.run()` will return at once, because the `flask` command has loaded the application."""
    return os.environ.get("FLASK_RUN_FROM_CLI") == "true"


def application_argument(default: str) -> str | None:
    """Return the `--app` of the running `flask` command, if it has one. In other programs, return `default`."""
    script = _script_info()
    if script is None:
        return default
    # If this attribute is missing, the commands that messages suggest merely lack `--app`.
    return getattr(script, "app_import_path", None)


def _script_info() -> object:
    context = _click_context()
    return None if context is None else context.find_object(sys.modules["flask.cli"].ScriptInfo)


def _click_context() -> Any:
    get_context = getattr(loaded_module("click"), "get_current_context", None)  # Another thread may be importing it.
    return None if get_context is None else get_context(silent=True)
