"""Find out how the user has called the CLI, so that suggested commands can call it in the same way."""

import os
import shutil
import sys
from collections.abc import Sequence
from pathlib import Path

from leaselib._util.suggestions import URL_PLACEHOLDER, Invocation
from leaselib.cli._arguments import URL_VARIABLE
from leaselib.stores import is_safe_to_show


def current_invocation(url: str | None, default_url: str | None, host_program: Sequence[str]) -> Invocation:
    """Return how to run another command on `url`.

    `host_program` is the framework's command that the user has typed, if any, such as `flask leaselib`. That command
    can omit the URL if it is `default_url`. A plain `leaselib` can omit only the URL that is set in the environment.
    """
    implied_url = default_url if host_program else os.environ.get(URL_VARIABLE)
    shown_url = URL_PLACEHOLDER
    if url and is_safe_to_show(url):
        shown_url = url
    return Invocation(program=tuple(host_program or _own_program()), url=shown_url, needs_url=url != implied_url)


def find_host_program(options: Sequence[str]) -> list[str]:
    """Return the framework's command that started this process, such as `flask --app shop leaselib`.

    Return [] if the command line lacks `leaselib`, as when code has invoked the command. `options` are the framework's
    options that suggested commands must repeat.
    """
    if "leaselib" not in sys.argv[1:]:
        return []
    arguments = sys.argv[1 : sys.argv.index("leaselib", 1)]
    return [*_launcher(), *map(mask_application, arguments), "leaselib", *options]


def mask_application(argument: str) -> str:
    """Hide the call of an application factory if it includes a URL, which may have a password."""
    return "APP" if "://" in argument else argument


def _own_program() -> list[str]:
    """Return `leaselib`, or what the user has typed instead because it is not on the PATH."""
    launcher = _launcher()
    if launcher and Path(launcher[-1]).stem == "leaselib" and not shutil.which("leaselib"):
        return launcher
    return ["leaselib"]


def _launcher() -> list[str]:
    """Return the words that have started this process, such as `flask`, `python manage.py` or `python -m django`."""
    script = sys.argv[0]
    if script.endswith(".py"):  # With `python -m django`, the script is the path of `__main__.py`.
        # Keep the original command line up to the script or module, without the script's own arguments.
        return sys.orig_argv[: len(sys.orig_argv) - len(sys.argv) + 1]
    name = Path(script).name
    return [name if shutil.which(name) == script else script]
