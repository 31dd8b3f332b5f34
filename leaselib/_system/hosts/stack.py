"""Inspect call stacks, innermost frame first, and loaded modules. Any thread may call these functions."""

import sys
import threading
from collections.abc import Iterator
from pathlib import Path
from types import FrameType, ModuleType


def loaded_module(name: str) -> ModuleType | None:
    """Return a module if the application has imported it. Never import it."""
    return sys.modules.get(name)


def uwsgi_api() -> ModuleType | None:
    """Return the API module of the uWSGI that runs this process, or None.

    A project's own folder named `uwsgi` can be imported too, so check that the module has one of uWSGI's functions.
    """
    module = loaded_module("uwsgi")
    is_server = hasattr(module, "worker_id") or hasattr(module, "masterpid")
    return module if is_server else None


def program_name() -> str:
    """Return the name of the command, which is `gunicorn` for both `/bin/gunicorn` and `python -m gunicorn`."""
    program = Path(sys.argv[0] if sys.argv else "")
    return program.parent.stem if program.name == "__main__.py" else program.stem


def targets_of(thread_or_process: object) -> list[object]:
    """Return the `target` that a `Thread` or `Process` was given, if any."""
    target = getattr(thread_or_process, "_target", None)
    return [] if target is None else [target]


def importing_module() -> str | None:
    """Return the innermost module that this thread is importing, such as a `wsgi` that calls an application factory."""
    for frame in current_stack():
        module, function = function_of(frame)
        if function == "<module>" and module != "__main__":
            return module
    return None


def is_called_by_script() -> bool:
    """Return whether the main script called leaselib itself, and not through an import, a framework or a thread."""
    return all(package_of(frame) in ("leaselib", "__main__", "runpy") for frame in current_stack())


def is_interactive() -> bool:
    """Return whether this is a console or a notebook."""
    return hasattr(sys, "ps1")


def current_stack() -> Iterator[FrameType]:
    """Return this thread's frames, without that of the function that calls this one.

    Callers loop over the frames. If a caller's loop variable held that caller's own frame, the reference cycle would
    keep the whole stack alive.
    """
    return walk(sys._getframe(1).f_back)


def thread_stack(thread: threading.Thread) -> Iterator[FrameType]:
    # Return nothing under uWSGI. A worker keeps the states of its master's threads, but not their stacks, and reading
    # those stacks crashes the process.
    if thread.ident is None or uwsgi_api() is not None:
        return iter(())
    return walk(sys._current_frames().get(thread.ident))


def main_stack() -> Iterator[FrameType]:
    """Return the main thread's stack. It is empty under uWSGI, and gevent can hide it."""
    return thread_stack(threading.main_thread())


def walk(frame: FrameType | None) -> Iterator[FrameType]:
    """Return a frame and its callers."""
    while frame is not None:
        yield frame
        frame = frame.f_back


def function_of(frame: FrameType) -> tuple[str, str]:
    return module_of(frame), frame.f_code.co_name


def module_of(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__"))


def package_of(frame: FrameType) -> str:
    return module_of(frame).partition(".")[0]
