"""Detect what kind of process this is, so that jobs run only where the application serves.

All inspection of call stacks and `sys.modules` is confined to this module. Any thread may call its functions.
"""

from __future__ import annotations

import getpass
import math
import os
import sys
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from types import FrameType, ModuleType
from typing import Any, Literal

from leaselib._util import clock, threads
from leaselib._util.logs import get_logger
from leaselib._util.validation import check_bool
from leaselib.errors import ConfigurationError

START_DELAY_S = 1.0
"""How long a scheduler waits before starting when the role of its process is not yet known."""
LOAD_POLL_INTERVAL_S = 0.05

_WEB_SERVERS = {"cheroot", "daphne", "granian", "gunicorn", "hypercorn", "mod_wsgi", "uvicorn", "uwsgi", "waitress"}
# A server written in C, such as pyuwsgi, appears on the stack only as its launcher script.
_APPLICATION_LOADERS = _WEB_SERVERS | {"flask", "__main__"}
# These packages create worker processes that they may kill at any time.
_POOL_PACKAGES = {"multiprocessing", "multiprocess", "concurrent", "billiard", "celery", "joblib", "loky", "torch"}
# These packages call os.fork() on behalf of other code.
_FORK_WRAPPERS = {"billiard", "eventlet", "gevent", "leaselib", "multiprocessing"}

# Functions to look for on a stack, as (module, function).
_RELOADER_LOOPS = {
    ("werkzeug._reloader", "restart_with_reloader"),
    ("django.utils.autoreload", "restart_with_reloader"),
    ("uvicorn.supervisors.basereload", "run"),
}
_DJANGO_PROJECT_LOADERS = {
    ("django.apps.registry", "populate"),  # Calls AppConfig.ready().
    ("django.core.checks.registry", "run_checks"),  # Imports urls.py.
}
_DJANGO_COMMAND = ("django.core.management", "execute")
_AUTOMATIC_STARTS = {*_DJANGO_PROJECT_LOADERS, ("leaselib.integrations.flask", "init_app")}
_HANDLER_CALL = ("leaselib._runtime.executor", "call_handler")
_FORK_SERVER = ("multiprocessing.forkserver", "main")
_SPAWNED_CHILD = ("multiprocessing.spawn", "_main")  # Also in the children of a fork server.
_HYPERCORN_PARENT = ("hypercorn.run", "run")
_FASTAPI_COMMAND = ("fastapi_cli.cli", "_run")  # Typer has its own copy of Click, so Click's context is empty.
_GUNICORN_WORKER = ("gunicorn.workers.base", "init_process")
_GUNICORN_FORK = ("gunicorn.arbiter", "spawn_worker")
_GUNICORN_MASTER_SETUP = {("gunicorn.app.base", "__init__"), ("gunicorn.app.base", "run")}
_GUNICORN_MASTER_LOOP = ("gunicorn.arbiter", "run")
_PROCESS_FORK = ("multiprocessing.popen_fork", "_launch")
_POOL_TASK = ("concurrent.futures.thread", "run")

_HANDLER_MARK = "leaselib_started_by_handler"

_log = get_logger("leaselib.scheduler")
_forked_by_handler = False
_master_pid: int | None = None


def loaded_module(name: str) -> ModuleType | None:
    """Return a module if the application has imported it. Never import it."""
    return sys.modules.get(name)


def current_user() -> str:
    """Return the name of this process's user, preferably from the environment."""
    try:
        return getpass.getuser()
    except (ImportError, KeyError, OSError):  # A container's user may have no name.
        return "unknown"


# Whether and when jobs run


def disabled_reason() -> str | None:
    """Return why this process must not run jobs, or None if it may."""
    if _is_disabled_by_environment():
        return "LEASELIB_DISABLED is set"
    if is_handler_child() and _is_loading_application():
        return "a handler started this process; call start() from its main function to run jobs in it"
    if is_pool_worker() and _is_loading_application():
        return "this process is a pool worker; call start() from a task or initializer to run jobs in it"
    if _is_rq_work_horse():
        return "RQ ends this process after one task; run jobs in the web server or in a dedicated worker"
    if _is_gunicorn_dirty_worker():
        return "gunicorn ends its dirty workers without waiting for jobs, so its web workers run them"
    if is_reloader_parent():
        return "this process only watches files for a debug reloader"
    if _is_run_here_command():
        return "`leaselib run --here` runs only the job that it names"
    return None


def _is_run_here_command() -> bool:
    """Read the command line, because an application may call `start()` before its framework runs the command."""
    arguments = iter(sys.argv[1:])
    # Each test consumes the iterator, so the words must come in this order.
    return all(word in arguments for word in ("leaselib", "run", "--here"))


def _is_disabled_by_environment() -> bool:
    try:
        return check_bool("LEASELIB_DISABLED", os.environ.get("LEASELIB_DISABLED"))
    except ConfigurationError as error:  # Raising would take the application down, possibly from a fork hook.
        _log.warning("This process runs no jobs: %s", error)
        return True


def start_delay_s() -> float:
    """Return how long to wait before starting. Infinity means that only forked children run jobs."""
    if is_master():
        return math.inf
    if is_loading_process_target():
        return START_DELAY_S
    if _may_start_reloader() and not is_task_process():
        return START_DELAY_S
    return 0


def is_master() -> bool:
    """Return whether a server forks its workers from this process, which therefore runs no jobs.

    The workers would inherit a job's connections and locks, and the server would reap a job's child processes.
    """
    return _master_pid == os.getpid() or _is_gunicorn_master() or _is_uwsgi_master() or is_fork_server()


def has_forked_workers() -> bool:
    """Return whether this is a server's master that has forked at least one worker."""
    if _is_uwsgi_master():  # It forks without running Python's hooks.
        return any(worker["pid"] not in (0, os.getpid()) for worker in sys.modules["uwsgi"].workers())
    return _master_pid == os.getpid()


def mark_master() -> None:
    """Record that a server has forked this process. If a script starts the server, nothing reveals that earlier."""
    global _master_pid  # noqa: PLW0603
    _master_pid = os.getpid()


def fork_purpose() -> Literal["command", "server", "celery", "unknown"]:
    """In a fork hook, return whether the child will execute a command, or be a worker of a web server or of Celery."""
    for frame in _current_stack():
        # subprocess runs the hooks with `preexec_fn`, and under gevent. uvloop always does.
        if frame.f_code.co_name in ("_execute_child", "create_subprocess_exec", "create_subprocess_shell"):
            return "command"
        package = _package(frame)
        if package in _WEB_SERVERS or package == "tornado":
            return "server"
        if package not in _FORK_WRAPPERS:
            return "celery" if package == "celery" else "unknown"
    return "unknown"


def is_task_process() -> bool:
    """Return whether this process exists for someone else's task, and would cut off any run when that task ends."""
    return is_pool_worker() or is_handler_child() or _is_rq_work_horse() or _is_gunicorn_dirty_worker()


def _is_loading_application() -> bool:
    """Return whether the caller is an import or a framework's setup, as opposed to this process's own task."""
    for frame in _current_stack():
        if frame.f_code.co_name == "<module>":
            return _package(frame) != "__main__"
        if _function(frame) in _AUTOMATIC_STARTS:
            return True
        if _package(frame) in _POOL_PACKAGES:
            break  # In a forked child, the remaining frames are the parent's.
    return False


def importing_module() -> str | None:
    """Return the innermost module that this thread is importing, such as a `wsgi` that calls an application factory."""
    modules = (module for module, function in map(_function, _current_stack()) if function == "<module>")
    return next((module for module in modules if module != "__main__"), None)


def loading_django_command() -> str | None:
    """Return the Django command that is loading its project in this thread, unless its name suggests a server."""
    frames = {_function(frame): frame for frame in _current_stack()}
    if _DJANGO_COMMAND not in frames or _DJANGO_PROJECT_LOADERS.isdisjoint(frames):
        return None
    command = str(frames[_DJANGO_COMMAND].f_locals.get("subcommand"))
    if command.startswith("run") or "serve" in command:
        return None
    return command


def is_django_test() -> bool:
    """Return whether this is `manage.py test`, or a runner such as pytest-django has set up the test environment.

    Raises:
        ConfigurationError: A test may be running, but this version of Django keeps that fact in an unknown place.
    """
    utils = loaded_module("django.test.utils")
    if hasattr(getattr(utils, "_TestState", None), "saved_data"):
        return True
    if sys.argv[1:2] == ["test"] and _DJANGO_COMMAND in map(_function, _thread_stack(threading.main_thread())):
        return True
    # Every test has the public `mail.outbox`. It is no proof, because the in-memory email backend also creates it.
    if hasattr(loaded_module("django.core.mail"), "outbox") and _has_unknown_test_state(utils):
        raise ConfigurationError(
            f"leaselib cannot detect tests in Django {sys.modules['django'].__version__}, which lacks "
            "_TestState.saved_data, so they could change the real store. Run `manage.py test`, or upgrade leaselib."
        )
    return False


def _has_unknown_test_state(utils: ModuleType | None) -> bool:
    code = getattr(getattr(utils, "teardown_test_environment", None), "__code__", None)
    return code is not None and not (hasattr(utils, "_TestState") and "saved_data" in code.co_names)


def is_called_by_script() -> bool:
    """Return whether the main script called leaselib itself, and not through an import, a framework or a thread."""
    return all(_package(frame) in ("leaselib", "__main__", "runpy") for frame in _current_stack())


def is_interactive() -> bool:
    """Return whether this is a console or a notebook."""
    return hasattr(sys, "ps1")


# Web servers


def is_web_server() -> bool:
    """Return whether the program is a known server, such as `gunicorn`, `python -m gunicorn` or `waitress-serve`."""
    program = Path(sys.argv[0])
    name = program.parent.stem if program.name == "__main__.py" else program.stem
    return name.partition("-")[0] in _WEB_SERVERS


def is_mod_wsgi() -> bool:
    """Return whether Apache embeds this interpreter."""
    return hasattr(loaded_module("mod_wsgi"), "process_group")  # The package on PyPI has the same name.


def has_gevent_threads() -> bool:
    """Return whether gevent has replaced threads with greenlets."""
    monkey = loaded_module("gevent.monkey")
    return monkey is not None and bool(monkey.is_module_patched("threading"))


def has_uwsgi_gevent_loop() -> bool:
    """Return whether uWSGI serves with gevent. It then runs no exit hooks, and may patch threading after our start."""
    return "gevent" in getattr(loaded_module("uwsgi"), "opt", ())


def gevent_spawner() -> Callable[[Callable[[], None]], object] | None:
    """Return `gevent.spawn` under gunicorn's gevent worker, which patches threading after it forks."""
    worker_module = loaded_module("gunicorn.workers.ggevent")
    return None if worker_module is None else worker_module.gevent.spawn


def gunicorn_worker() -> Any:
    """Return this process's gunicorn `Worker`, or None. Its `pid` is a string until the fork has returned."""
    for frame in (*_current_stack(), *_thread_stack(threading.main_thread())):
        if _function(frame) == _GUNICORN_FORK:
            worker = frame.f_locals.get("worker")
            return worker if getattr(worker, "pid", None) in (os.getpid(), "[booting]") else None
    return None


def is_gunicorn_worker_exiting() -> bool:
    """Return whether this is a gunicorn worker that will exit after its current requests."""
    for frame in _thread_stack(threading.main_thread()):
        if _function(frame) == _GUNICORN_WORKER:
            return not getattr(frame.f_locals.get("self"), "alive", True)
    return False


def _is_gunicorn_master() -> bool:
    for frame in (*_current_stack(), *_thread_stack(threading.main_thread())):  # gevent hides the second stack.
        # The stack of a forked child begins with a copy of the master's.
        if _function(frame) == _PROCESS_FORK:
            return False
        if _function(frame) == _GUNICORN_MASTER_LOOP:
            return getattr(frame.f_locals.get("self"), "pid", None) in (None, os.getpid())
        if _function(frame) in _GUNICORN_MASTER_SETUP:
            return True
    return False


def _is_gunicorn_dirty_worker() -> bool:
    """Return whether this process descends from gunicorn's dirty arbiter, which ends its workers with `os._exit`."""
    return ("gunicorn.arbiter", "spawn_dirty_arbiter") in map(_function, _current_stack())


def _is_uwsgi_master() -> bool:
    uwsgi = loaded_module("uwsgi")
    return uwsgi is not None and uwsgi.worker_id() == 0 and uwsgi.masterpid() in (0, os.getpid())


class ApplicationLoad:
    """The call with which a server loads the application. Create this object from within that call."""

    def __init__(self) -> None:
        frame = sys._getframe()
        while frame.f_back is not None and _package(frame.f_back) not in _APPLICATION_LOADERS:
            frame = frame.f_back
        self._frame = frame

    def wait(self) -> None:
        """Block until the call has returned or raised."""
        while self._is_running():
            clock.sleep(LOAD_POLL_INTERVAL_S)

    def _is_running(self) -> bool:
        try:
            self._frame.clear()
        except RuntimeError:  # Python refuses to clear a frame that is executing.
            return True
        return False


# Process pools


def multiprocessing_process() -> Any:
    """Return the `Process` object of this process if multiprocessing or Celery's billiard created it, else None."""
    for frame in _current_stack():
        # While fork hooks run, current_process() still returns the parent.
        if frame.f_code.co_name == "_launch" and "process_obj" in frame.f_locals:
            return frame.f_locals["process_obj"]
    for package in ("multiprocessing", "billiard"):
        process = _current_process(package)
        if hasattr(process, "_target"):
            return process
    return None


def is_pool_worker() -> bool:
    """Return whether a library created this process to run its own tasks."""
    process = multiprocessing_process()
    return process is not None and _is_defined_by_pool_package(process._target or process)


def _is_rq_work_horse() -> bool:
    """Return whether RQ has forked or spawned this process for one task. It ends the process with `os._exit`."""
    entry_points = ("fork_work_horse", "main_work_horse")  # Their module differs between versions of RQ.
    return any(_package(frame) == "rq" and frame.f_code.co_name in entry_points for frame in _current_stack())


def _current_process(package: str) -> object:
    try:
        return sys.modules[f"{package}.process"].current_process()
    except (KeyError, AttributeError, NameError):  # The module is not imported, or another thread is importing it.
        return None


def _is_defined_by_pool_package(value: object) -> bool:
    module = str(getattr(value, "__module__", None))
    return module.partition(".")[0] in _POOL_PACKAGES


def is_loading_process_target() -> bool:
    """Return whether this is a spawned child that has not yet learned what it will run, or who started it."""
    if getattr(_current_process("multiprocessing"), "_inheriting", False):
        return True
    # That flag is cleared a moment before current_process() changes.
    is_spawned = _SPAWNED_CHILD in map(_function, _thread_stack(threading.main_thread()))
    return is_spawned and multiprocessing_process() is None


def is_fork_server() -> bool:
    """Return whether this is multiprocessing's fork server, which imports the main script for its children."""
    functions = set(map(_function, _current_stack()))
    return _FORK_SERVER in functions and _SPAWNED_CHILD not in functions


# Children of handlers


def is_handler_child() -> bool:
    """Return whether a handler started this process or an ancestor, with a fork, multiprocessing or `ctx.run`."""
    is_command = "LEASELIB_ATTEMPT" in os.environ and not is_web_server()
    return _forked_by_handler or is_command or _inherited_settings().get(_HANDLER_MARK) is True


def is_called_by_handler() -> bool:
    """Return whether the caller is a handler or listener, or a thread or process that a handler has started."""
    thread = threading.current_thread()
    if thread.name.startswith(threads.PREFIX) or is_handler_child():
        return True
    if not thread.daemon or is_foreign_thread(thread):
        return False
    # Python does not record who started a thread, but those of a handler inherit its daemon flag.
    return any(_HANDLER_CALL in map(_function, _thread_stack(other)) for other in threading.enumerate())


def mark_forked_by_handler() -> None:
    """Record in a forked child that `is_called_by_handler` was true before the fork."""
    global _forked_by_handler  # noqa: PLW0603
    _forked_by_handler = True


def mark_spawned_children() -> None:
    """Let the children of multiprocessing's other start methods know whether a handler started them."""
    settings = _inherited_settings()  # `shutdown.install_hooks` has already imported multiprocessing.
    if settings.get(_HANDLER_MARK) is not True:
        settings[_HANDLER_MARK] = _HandlerMark()


class _HandlerMark:
    """Arrives in a child as a bool. The thread that calls `Process.start()` is the one that pickles it."""

    def __reduce__(self) -> tuple[type[bool], tuple[bool]]:
        return bool, (is_called_by_handler(),)


def _inherited_settings() -> dict[str, object]:
    """Return the dict that multiprocessing copies into each new `Process`."""
    return getattr(_current_process("multiprocessing"), "_config", {})


# Debug reloaders


def is_reloader_child() -> bool:
    """Return whether the debug reloader of Flask, Django, uvicorn or hypercorn started this process to serve."""
    if _enables_reloader(getattr(multiprocessing_process(), "_kwargs", {}).get("config")):
        return True
    return "true" in (os.environ.get("WERKZEUG_RUN_MAIN"), os.environ.get("RUN_MAIN"))


def is_reloader_parent() -> bool:
    """Return whether this process only watches files, and restarts the one that serves."""
    if is_reloader_child():
        return False
    if sys.argv[1:2] in (["runserver"], ["runserver_plus"]) and "django" in sys.modules:
        return "--noreload" not in sys.argv
    get_context = getattr(loaded_module("click"), "get_current_context", None)  # Another thread may be importing it.
    context = None if get_context is None else get_context(silent=True)
    if context is not None and getattr(context.command.callback, "__module__", "") in ("flask.cli", "fastapi_cli.cli"):
        reload = context.params.get("reload", False)
        if reload is None:  # By default, `flask run` reloads in debug mode.
            reload = sys.modules["flask.helpers"].get_debug_flag()
        return bool(reload)
    return any(_runs_reloader(frame) for frame in _thread_stack(threading.main_thread()))


def _runs_reloader(frame: FrameType) -> bool:
    if _function(frame) == _HYPERCORN_PARENT:  # With `--workers 0`, the same function serves.
        return _enables_reloader(frame.f_locals.get("config"))
    if _function(frame) == _FASTAPI_COMMAND:
        return bool(frame.f_locals.get("reload"))
    return _function(frame) in _RELOADER_LOOPS


def _enables_reloader(config: object) -> bool:
    """Return whether an object is a configuration of uvicorn or hypercorn with `--reload`."""
    return any(getattr(config, name, False) is True for name in ("should_reload", "use_reloader"))


def _may_start_reloader() -> bool:
    """Return whether the program is the user's own script and could still call `app.run(debug=True)`."""
    script = Path(getattr(loaded_module("__main__"), "__file__", None) or sys.executable)
    # Either path can contain `..` or a symbolic link. The interpreter itself is a link out of its environment.
    is_beside_python = Path(sys.executable).parent.resolve() in (script.parent.resolve(), script.resolve().parent)
    is_installed_command = is_beside_python or "-packages" in str(script)
    if is_installed_command or is_reloader_child():
        return False
    return any(name in sys.modules for name in ("werkzeug.serving", "uvicorn", "hypercorn.run"))


# Threads


def was_forked_from_thread() -> bool:
    """Return whether a thread other than the parent's main thread forked this process."""
    return type(threading.main_thread()).__name__ != "_MainThread"


def is_foreign_thread(thread: threading.Thread) -> bool:
    """Return whether a thread was created outside the `threading` module."""
    return type(thread).__name__ == "_DummyThread"


def application_threads() -> list[threading.Thread]:
    """Return the threads that do not belong to leaselib."""
    return [thread for thread in threading.enumerate() if not thread.name.startswith(threads.PREFIX)]


def pool_threads() -> list[threading.Thread]:
    """Return the workers of thread pools and the management threads of process pools."""
    return [thread for thread in application_threads() if _belongs_to_pool(thread)]


def serving_threads() -> list[threading.Thread]:
    """Return the application's non-daemon threads, except for the main thread and those of pools."""
    non_daemons = [thread for thread in application_threads() if not thread.daemon]
    return [thread for thread in non_daemons if thread is not threading.main_thread() and not _belongs_to_pool(thread)]


def non_daemon_pool_tasks() -> set[FrameType]:
    """Return the frame of each task that a non-daemon pool thread is running.

    Threads inherit the daemon flag, so this excludes the pool threads that handlers have started.
    """
    stacks = [_thread_stack(thread) for thread in pool_threads() if not thread.daemon]
    return {frame for stack in stacks for frame in stack if _function(frame) == _POOL_TASK}


def _belongs_to_pool(thread: threading.Thread) -> bool:
    entry_point = getattr(thread, "_target", None) or thread
    return str(getattr(entry_point, "__module__", None)).startswith("concurrent.futures.")


# Call stacks, innermost frame first


def _current_stack() -> Iterator[FrameType]:
    # Skip the caller's frame. If it stored a reference to itself, the cycle would keep the whole stack alive.
    return _walk(sys._getframe(1).f_back)


def _thread_stack(thread: threading.Thread) -> Iterator[FrameType]:
    # A uWSGI worker keeps the states of its master's threads, but not their stacks. Reading those crashes the process.
    if thread.ident is None or "uwsgi" in sys.modules:
        return iter(())
    return _walk(sys._current_frames().get(thread.ident))


def _walk(frame: FrameType | None) -> Iterator[FrameType]:
    while frame is not None:
        yield frame
        frame = frame.f_back


def _function(frame: FrameType) -> tuple[str, str]:
    return str(frame.f_globals.get("__name__")), frame.f_code.co_name


def _package(frame: FrameType) -> str:
    module, _ = _function(frame)
    return module.partition(".")[0]
