"""Purpose: what this process is there for, so that jobs run where a program serves, and nowhere else.

Owns nothing, and only looks: at how the process came to be, and at what its main thread is doing. Any thread may ask.
"""

from __future__ import annotations

import os
import sys
import threading
from collections.abc import Iterator
from pathlib import Path
from types import FrameType
from typing import Any

from leaselib._util.validation import clean_text

HOLD_S = 1.0
"""Where it can't be told yet, a scheduler waits so long before it begins: by then it can."""
_OF_LIBRARIES = ("multiprocessing", "multiprocess", "concurrent", "billiard", "celery", "joblib", "loky", "torch")
"""What these run in processes of their own is help, such as a pool's workers: ended in the middle of anything."""
_RELOADERS = {
    ("werkzeug._reloader", "restart_with_reloader"),
    ("django.utils.autoreload", "restart_with_reloader"),
    ("uvicorn.supervisors.basereload", "run"),
}
"""Where the main thread is while it watches files for a debug reloader, and another process serves."""
_DJANGO_LOADS = {("django.apps.registry", "populate"), ("django.core.checks.registry", "run_checks")}
"""What calls `AppConfig.ready`, and what imports `urls.py`, for any command."""


def why_not() -> str | None:
    """Why no jobs are to run in this process, if that is so."""
    if clean_text(os.environ.get("LEASELIB_DISABLED", "")).lower() not in ("", "0", "false", "no", "off"):
        return "LEASELIB_DISABLED is set"
    if is_helper() and not _is_asked_to():
        return "it works for a pool; where the work itself calls start(), they do"
    if _watches_files():
        return "it only watches files for a debug reloader"
    return None


def start_in() -> float:
    """In how many seconds a scheduler may begin here. Infinity: not here, but in the processes that are forked next."""
    uwsgi, multiprocessing = sys.modules.get("uwsgi"), sys.modules.get("multiprocessing.process")
    if uwsgi is not None and uwsgi.worker_id() == 0 and uwsgi.masterpid() in (0, os.getpid()):
        return float("inf")  # a thread could hold the interpreter's lock when it forks
    prepares = multiprocessing is not None and getattr(multiprocessing.current_process(), "_inheriting", False)
    return HOLD_S if prepares or (_may_reload() and not is_helper()) else 0


def loading_command() -> str | None:
    """The command of Django that only loads or checks its project right now, unless by its name it serves."""
    calls = {(_name(frame), frame.f_code.co_name): frame for frame in _frames(sys._getframe(1))}
    manage = calls.get(("django.core.management", "execute"))
    if manage is None or _DJANGO_LOADS.isdisjoint(calls):
        return None
    command = str(manage.f_locals.get("subcommand"))
    return None if command.startswith("run") or "serve" in command else command


def is_helper() -> bool:
    """Whether a library made this process for work of its own."""
    process = made_from()
    return process is not None and _is_of_library(process._target or process)


def made_from() -> Any:
    """The object of multiprocessing, or of Celery's copy of it, that this process was made from; None in any other."""
    for frame in _frames(sys._getframe()):
        if frame.f_code.co_name == "_launch" and "process_obj" in frame.f_locals:  # amid the fork nothing else knows
            return frame.f_locals["process_obj"]
    modules = (sys.modules.get(f"{name}.process") for name in ("multiprocessing", "billiard"))
    known = [module.current_process() for module in modules if module is not None]
    return next((process for process in known if hasattr(process, "_target")), None)


def _is_of_library(thing: Any) -> bool:
    return str(thing.__module__).partition(".")[0] in _OF_LIBRARIES


def _frames(frame: FrameType | None) -> Iterator[FrameType]:
    while frame is not None:
        yield frame
        frame = frame.f_back


def _name(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__"))


def _is_asked_to() -> bool:
    """Whether a function that the helper was given calls this, and not a module that came along with it."""
    for frame in _frames(sys._getframe()):
        if frame.f_code.co_name == "<module>":
            return False
        if _name(frame).partition(".")[0] in _OF_LIBRARIES:
            return True
    return False


def _watches_files() -> bool:
    if _is_reloaded():
        return False
    if sys.argv[1:2] in (["runserver"], ["runserver_plus"]) and "django" in sys.modules:
        return "--noreload" not in sys.argv
    click = sys.modules.get("click")
    context = None if click is None else click.get_current_context(silent=True)
    if context is not None and getattr(context.command.callback, "__module__", "") in ("flask.cli", "fastapi_cli.cli"):
        reload = context.params.get("reload", False)  # None: as debug mode is
        return bool(sys.modules["flask.helpers"].get_debug_flag() if reload is None else reload)
    main = sys._current_frames().get(threading.main_thread().ident or 0)
    return any((_name(frame), frame.f_code.co_name) in _RELOADERS for frame in _frames(main))


def _is_reloaded() -> bool:
    return "true" in (os.environ.get("WERKZEUG_RUN_MAIN"), os.environ.get("RUN_MAIN"))


def _may_reload() -> bool:
    """Whether the program is a script that may yet call `app.run(debug=True)`, rather than the command of a server."""
    script = Path(getattr(sys.modules.get("__main__"), "__file__", None) or sys.executable)
    installed = script.parent == Path(sys.executable).parent or "-packages" in str(script)
    return not (installed or _is_reloaded()) and not {"werkzeug.serving", "uvicorn"}.isdisjoint(sys.modules)
