"""Recognize web servers in general. `gunicorn` and `uwsgi` know more about those two."""

import sys
from typing import Literal

from leaselib._system.hosts.stack import current_stack, loaded_module, module_of, package_of, program_name
from leaselib._util import clock

LOAD_POLL_INTERVAL_S = 0.05

_WEB_SERVERS = {"cheroot", "daphne", "granian", "gunicorn", "hypercorn", "mod_wsgi", "uvicorn", "uwsgi", "waitress"}
# The packages that load an application. "flask" stands for the `flask` command. "__main__" stands for a server written
# in C, such as pyuwsgi, which appears on the stack only as its launcher script.
_APPLICATION_LOADERS = _WEB_SERVERS | {"flask", "__main__"}
# These packages call os.fork() on behalf of other code.
_FORK_WRAPPERS = {"billiard", "eventlet", "gevent", "leaselib", "multiprocessing"}


def is_web_server() -> bool:
    """Return whether the program is a known server, such as `gunicorn`, `python -m gunicorn` or `waitress-serve`."""
    return program_name().partition("-")[0] in _WEB_SERVERS


def is_mod_wsgi() -> bool:
    """Return whether Apache embeds this interpreter."""
    # The package on PyPI is also named `mod_wsgi`, so test an attribute that only the embedded module has.
    return hasattr(loaded_module("mod_wsgi"), "process_group")


def fork_purpose() -> Literal["command", "server", "celery", "unknown"]:
    """In a fork hook, return whether the child will execute a command, or be a worker of a web server or of Celery."""
    for frame in current_stack():
        # Starting a command can run Python's fork hooks too. `subprocess` runs them if it is given a `preexec_fn` or
        # is patched by gevent, and uvloop's `create_subprocess_*` always runs them.
        is_subprocess_module = module_of(frame).rpartition(".")[2] == "subprocess"
        if is_subprocess_module or frame.f_code.co_name in ("create_subprocess_exec", "create_subprocess_shell"):
            return "command"
        package = package_of(frame)
        if package in _WEB_SERVERS or package == "tornado":
            return "server"
        if package not in _FORK_WRAPPERS:
            return "celery" if package == "celery" else "unknown"
    return "unknown"


class ApplicationLoad:
    """Lets other threads wait until a server has finished loading the application.

    A scheduler can start in the middle of that load, before the names that its handlers use are defined. Create this
    object during the load, in the loading thread. It remembers the frame of the server's call into the application.
    """

    def __init__(self) -> None:
        frame = sys._getframe()
        while frame.f_back is not None and package_of(frame.f_back) not in _APPLICATION_LOADERS:
            frame = frame.f_back
        self._frame = frame

    def wait(self) -> None:
        """Block until the call has returned or raised."""
        while self._is_running():
            clock.sleep(LOAD_POLL_INTERVAL_S)

    def _is_running(self) -> bool:
        """Return whether the frame is still executing, by trying to clear its local variables."""
        try:
            self._frame.clear()
        except RuntimeError:  # Python refuses to clear a frame that is executing.
            return True
        return False
