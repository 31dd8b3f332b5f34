"""The private names of servers, process pools and CPython."""

from tests.system.host_safety.site import FORK_WARNING
from tests.system.private_names import server_scenarios as use
from tests.system.private_names.harness import Entry
from tests.system.private_names.next_release import Rename, word

ANY_WORKER = "cannot keep a worker that stops or is recycled from cutting off jobs"
CUT_OFF = "is still running after the stop timeout"
UVICORN_STOP = "cannot let jobs finish when the server stops"
FLASK_PARENT = "cannot keep jobs out of the reloader's parent"


def function(packages, name):
    """Return the change of a function with a common name, where it is defined or called."""
    return Rename(packages, rf"\b{name}\(", f"{name}_renamed(")


def uwsgi(name):
    """Return the change of a name in uWSGI's program, where the new name must have the same length."""
    return Rename("pyuwsgi uwsgidecorators", rf"\b{name}\b(?=[\x00( ])", name.upper())


SPAWN_WORKER = word("gunicorn", "spawn_worker")
ARBITER_PID = Rename("gunicorn", r"\b(self|arbiter|worker)\.pid\b", r"\1.process_id")
ARBITER_RUN = Rename("gunicorn", r'def run(?=\(self\):\s+"Main master loop)|(?<=Arbiter\(self\)\.)run', r"\g<0>_loop")
DIRTY_RUN = Rename(
    "gunicorn", r'def run(?=\(self\):\s+"""Run the dirty arbiter)|(?<=dirty_arbiter\.)run\b', r"\g<0>_loop"
)
ARBITER_MODULE = Rename(
    "gunicorn", r"gunicorn\.arbiter\b", "gunicorn.master", moves=(("gunicorn/arbiter.py", "gunicorn/master.py"),)
)
DIRTY_MODULE = Rename(
    "gunicorn",
    r"(?<=from \.)arbiter\b|(?<=dirty\.)arbiter\b",
    "master",
    moves=(("gunicorn/dirty/arbiter.py", "gunicorn/dirty/master.py"),),
)

GEVENT_IMPORT = Rename(
    "gunicorn", r"(?m)^( +)import gevent$|(?<!from )(?<![\w.])gevent(?=\.\w)", r'\1__import__("gevent")'
)
GEVENT_MODULE = Rename(
    "gunicorn",
    r"workers\.ggevent\b",
    "workers.green",
    moves=(("gunicorn/workers/ggevent.py", "gunicorn/workers/green.py"),),
)
WORKERS_PACKAGE = Rename(
    "gunicorn",
    r"(gunicorn\.|from gunicorn import )workers\b",
    r"\1kinds",
    moves=(("gunicorn/workers", "gunicorn/kinds"),),
)

GUNICORN = [
    Entry("gunicorn", "workers.ggevent", GEVENT_MODULE, use.GUNICORN_LATE_GEVENT, retired=True),
    Entry("gunicorn", "gunicorn.workers", WORKERS_PACKAGE, use.GUNICORN_STOP),
    Entry("gunicorn", "gunicorn.workers", WORKERS_PACKAGE, use.GUNICORN_LATE_GEVENT),
    Entry("gunicorn", "gunicorn.dirty.arbiter", DIRTY_MODULE, use.GUNICORN_DIRTY),
    Entry("gunicorn", "Worker.booted", word("gunicorn", "booted"), use.GUNICORN_ASYNC, retired=True),
    Entry("gunicorn", "[booting]", Rename("gunicorn", r'"\[booting\]"', "None"), use.GUNICORN_ASYNC, retired=True),
    Entry("gunicorn", "Arbiter.run", ARBITER_RUN, use.GUNICORN_PRELOAD, retired=True),
    Entry("gunicorn", "init_process", word("gunicorn", "init_process"), use.GUNICORN_FAILURE, retired=True),
    Entry("gunicorn", "ggevent.gevent", GEVENT_IMPORT, use.GUNICORN_GEVENT, retired=True),
    Entry(
        "gunicorn",
        "Worker.max_requests",
        Rename("gunicorn", r"\b(self|worker)\.max_requests\b", r"\1.request_limit"),
        use.GUNICORN_RECYCLING,
        warning=ANY_WORKER,
        consequence=CUT_OFF,
    ),
    Entry(
        "gunicorn",
        "nr >= max_requests",
        Rename("gunicorn", r"self\.nr >= self\.max_requests", "self.max_requests - self.nr <= 0"),
        use.GUNICORN_RECYCLING,
        warning=CUT_OFF,
    ),
    Entry("gunicorn", "Worker.cfg", word("gunicorn", "cfg"), use.GUNICORN_STOP, warning=ANY_WORKER),
    Entry("gunicorn", "spawn_worker", SPAWN_WORKER, use.GUNICORN_STOP, warning=ANY_WORKER, quick=True),
    Entry("gunicorn", "spawn_worker", SPAWN_WORKER, use.GUNICORN_ASYNC, warning=ANY_WORKER),
    Entry("gunicorn", "spawn_worker", SPAWN_WORKER, use.GUNICORN_HOOK, warning=ANY_WORKER),
    Entry(
        "gunicorn",
        "worker",
        Rename("gunicorn", r"(?<![.\w\"'-])worker\b(?![\"'])", "child"),
        use.GUNICORN_ASYNC,
        warning=ANY_WORKER,
    ),
    Entry("gunicorn", "Arbiter.pid", ARBITER_PID, use.GUNICORN_STOP, quick=True),
    Entry("gunicorn", "Arbiter.pid", ARBITER_PID, use.GUNICORN_PRELOAD),
    Entry("gunicorn", "Arbiter.pid", ARBITER_PID, use.GUNICORN_HOOK),
    Entry("gunicorn", "Arbiter.pid", ARBITER_PID, use.GUNICORN_SCRIPT),
    Entry("gunicorn", "gunicorn.arbiter", ARBITER_MODULE, use.GUNICORN_PRELOAD),
    Entry("gunicorn", "gunicorn.arbiter", ARBITER_MODULE, use.GUNICORN_HOOK),
    Entry(
        "gunicorn",
        "Worker.alive",
        word("gunicorn", "alive"),
        use.GUNICORN_FAILURE,
        warning="cannot hand over a run",
        consequence="failed job=report",
    ),
    Entry("gunicorn", "spawn_dirty_arbiter", word("gunicorn", "spawn_dirty_arbiter"), use.GUNICORN_DIRTY),
    Entry("gunicorn", "DirtyArbiter.run", DIRTY_RUN, use.GUNICORN_DIRTY),
]

UVICORN = [
    Entry(
        "uvicorn",
        "uvicorn.server",
        Rename(
            "uvicorn", r"uvicorn\.server\b", "uvicorn._server", moves=(("uvicorn/server.py", "uvicorn/_server.py"),)
        ),
        use.UVICORN_STOP,
        retired=True,
    ),
    Entry(
        "uvicorn",
        "Server.handle_exit",
        Rename("uvicorn", r"signal\(sig, self\.handle_exit\)", "signal(sig, lambda *args: self.handle_exit(*args))"),
        use.UVICORN_STOP,
        warning=UVICORN_STOP,
    ),
    Entry(
        "uvicorn",
        "Server.shutdown",
        Rename("uvicorn", r"shutdown(?=\((self, )?sockets)", "shut_down"),
        use.UVICORN_STOP,
        warning=UVICORN_STOP,
        quick=True,
    ),
    Entry("uvicorn", "Server.force_exit", word("uvicorn", "force_exit"), use.UVICORN_CTRL_C, warning="second Ctrl-C"),
    Entry(
        "uvicorn",
        "config.limit_max_requests",
        word("uvicorn uvicorn_worker", "limit_max_requests"),
        use.ASYNC_RECYCLING,
        warning="cannot postpone the request limit",
        consequence=CUT_OFF,
    ),
]

AUTORELOAD_MODULE = Rename(
    "django",
    r"(?<![\w/])autoreload\b",
    "reloading",
    moves=(
        ("django/utils/autoreload.py", "django/utils/reloading.py"),
        ("django/template/autoreload.py", "django/template/reloading.py"),
    ),
)

UVICORN_MAIN = Rename("uvicorn", r"(?<=from uvicorn\.)main\b", "cli", moves=(("uvicorn/main.py", "uvicorn/cli.py"),))

RELOADERS = [
    Entry("uvicorn", "uvicorn.main", UVICORN_MAIN, use.UVICORN_SCRIPT),
    Entry("uvicorn", "Config.should_reload", word("uvicorn", "should_reload"), use.UVICORN_SCRIPT),
    Entry(
        "uvicorn",
        "supervisors.basereload",
        Rename(
            "uvicorn",
            r"\bbasereload\b",
            "reloader",
            moves=(("uvicorn/supervisors/basereload.py", "uvicorn/supervisors/reloader.py"),),
        ),
        use.UVICORN_SCRIPT,
    ),
    Entry(
        "hypercorn",
        "run.run",
        Rename("hypercorn", r"(?<=[ (])run(?=\(config\b)|(?<=\.run import )run", "main_loop"),
        use.HYPERCORN_RELOAD,
    ),
    Entry("hypercorn", "config", Rename("hypercorn", r"(?<![.\w-])config\b", "settings"), use.HYPERCORN_RELOAD),
    Entry("hypercorn", "Config.use_reloader", word("hypercorn", "use_reloader"), use.HYPERCORN_RELOAD),
    Entry("FastAPI", "_run", word("fastapi_cli", "_run"), use.FASTAPI_DEV, retired=True),
    Entry("Werkzeug", "WERKZEUG_RUN_MAIN", word("werkzeug", "WERKZEUG_RUN_MAIN"), use.FLASK_RUN),
    Entry(
        "Werkzeug",
        "restart_with_reloader",
        word("werkzeug", "restart_with_reloader"),
        use.WERKZEUG_SCRIPT,
        retired=True,
    ),
    Entry(
        "Werkzeug",
        "_reloader",
        Rename("werkzeug", r"\._reloader\b", "._watcher", moves=(("werkzeug/_reloader.py", "werkzeug/_watcher.py"),)),
        use.WERKZEUG_SCRIPT,
    ),
    Entry("Django", "utils.autoreload", AUTORELOAD_MODULE, use.RUNSERVER),
    Entry("Django", "RUN_MAIN", word("django", "RUN_MAIN"), use.RUNSERVER),
    Entry("Django", "DJANGO_AUTORELOAD_ENV", word("django", "DJANGO_AUTORELOAD_ENV"), use.RUNSERVER),
    Entry("Django", "restart_with_reloader", word("django", "restart_with_reloader"), use.RUNSERVER, retired=True),
    Entry(
        "Flask",
        'params["reload"]',
        Rename("flask", r"\breload\b", "restart"),
        use.FLASK_RUN,
        warning=FLASK_PARENT,
    ),
    Entry("Flask", "get_debug_flag", word("flask", "get_debug_flag"), use.FLASK_RUN, warning=FLASK_PARENT),
    Entry("Flask", "get_debug_flag", word("flask", "get_debug_flag"), use.FLASK_RUN_COPY, warning=FLASK_PARENT),
]

UWSGI = [
    Entry("uWSGI", "worker_id", uwsgi("worker_id"), use.UWSGI_STOP, warning="tell the master"),
    Entry("uWSGI", "masterpid", uwsgi("masterpid"), use.UWSGI_STOP, warning="tell the master"),
    Entry("uWSGI", "opt", uwsgi("opt"), use.UWSGI_NO_TEARDOWN, warning="skip-atexit-teardown"),
    Entry("uWSGI", "post_fork_hook", uwsgi("post_fork_hook"), use.UWSGI_STOP),
]

TASK_QUEUES = [
    Entry("billiard", "Process._target", word("billiard celery", "_target"), use.CELERY),
    Entry("billiard", "_launch", word("billiard", "_launch"), use.CELERY),
    Entry("Celery", "find_app", word("celery", "find_app"), use.CELERY_COMMAND, warning=FORK_WARNING),
    Entry("Celery", "init_worker", word("celery", "init_worker"), use.CELERY_INCLUDE, warning=FORK_WARNING),
    Entry("Celery", "pool_cls", word("celery", "pool_cls"), use.CELERY_COMMAND, warning=FORK_WARNING),
    Entry("RQ", "fork_work_horse", word("rq", "fork_work_horse"), use.RQ),
    Entry("RQ", "main_work_horse", word("rq", "main_work_horse"), use.RQ),
    Entry(
        "RQ",
        "*_work_horse",
        Rename("rq", "_work_horse", "_child"),
        use.RQ,
        warning="process for one task",
    ),
]

PROCESS_TARGET = word("multiprocessing", "_target")
POOL_MODULE = Rename(
    "concurrent",
    r"from \.thread ",
    "from ._threads ",
    moves=(("concurrent/futures/thread.py", "concurrent/futures/_threads.py"),),
)
FORK_SERVER_MODULE = Rename(
    "multiprocessing",
    r"(?<!['\w])forkserver\b(?!')",
    "_server",
    moves=(("multiprocessing/forkserver.py", "multiprocessing/_server.py"),),
)
FORK_MODULE = Rename(
    "multiprocessing",
    r"\bpopen_fork\b",
    "_fork",
    moves=(("multiprocessing/popen_fork.py", "multiprocessing/_fork.py"),),
)

CPYTHON = [
    Entry("CPython", "popen_fork", FORK_MODULE, use.POOL_WORKER, retired=True),
    Entry(
        "CPython",
        "threading._register_atexit",
        word("threading concurrent", "_register_atexit"),
        use.POOL_AT_EXIT,
        warning="before it closes the concurrent.futures pools",
    ),
    Entry("CPython", "_MainThread", word("threading", "_MainThread"), use.MAIN_THREAD, retired=True),
    Entry("CPython", "_MainThread", word("threading", "_MainThread"), use.SIGTERM, retired=True),
    Entry("CPython", "_DummyThread", word("threading", "_DummyThread"), use.FOREIGN_THREAD, retired=True),
    Entry("CPython", "Thread._target", word("threading", "_target"), use.POOL_AT_EXIT, quick=True),
    Entry("CPython", "_WorkItem.run", function("concurrent", "run"), use.POOL_SERVES, retired=True),
    Entry("CPython", "futures.thread", POOL_MODULE, use.POOL_SERVES, retired=True),
    Entry("CPython", "multiprocessing.forkserver", FORK_SERVER_MODULE, use.FORK_SERVER_PRELOAD, warning=FORK_WARNING),
    Entry("CPython", "_execute_child", word("subprocess", "_execute_child"), use.COMMAND, retired=True),
    Entry(
        "CPython",
        "Process._config",
        word("multiprocessing", "_config"),
        use.HANDLERS_CHILD,
        warning="processes that a handler spawns",
    ),
    Entry("CPython", "Process._target", PROCESS_TARGET, use.UVICORN_STOP),
    Entry("CPython", "Process._target", PROCESS_TARGET, use.POOL_WORKER),
    Entry("CPython", "Process._target", PROCESS_TARGET, use.SPAWNED_POOL_WORKER),
    Entry("CPython", "Process._kwargs", word("multiprocessing", "_kwargs"), use.UVICORN_SCRIPT),
    Entry("CPython", "Process._kwargs", word("multiprocessing", "_kwargs"), use.HYPERCORN_RELOAD),
    Entry("CPython", "Process._inheriting", word("multiprocessing", "_inheriting"), use.SPAWNED_POOL_WORKER),
    Entry("CPython", "_launch", word("multiprocessing", "_launch"), use.POOL_WORKER),
    Entry("CPython", "process_obj", word("multiprocessing", "process_obj"), use.POOL_WORKER),
    Entry("CPython", "spawn._main", word("multiprocessing", "_main"), use.FORK_SERVER),
    Entry("CPython", "spawn._main", word("multiprocessing", "_main"), use.SPAWNED_POOL_WORKER),
    Entry("CPython", "forkserver._serve_one", word("multiprocessing", "_serve_one"), use.FORK_SERVER),
    Entry(
        "CPython",
        "util.Finalize",
        word("multiprocessing", "Finalize"),
        use.CHILD_EXIT,
        warning="when a child of multiprocessing ends",
        quick=True,
    ),
    Entry(
        "CPython",
        "util.Finalize",
        word("multiprocessing", "Finalize"),
        use.UVICORN_STOP,
        warning="when a child of multiprocessing ends",
    ),
]

ENTRIES = [*GUNICORN, *UVICORN, *RELOADERS, *UWSGI, *TASK_QUEUES, *CPYTHON]

UNTESTED = {
    ("FastAPI", "reload"): "It is the documented option, in three functions, of which any one serves.",
    ("uvicorn", "signal.signal"): "A handler that is installed through the event loop looks like the application's.",
    ("uvicorn", "uvicorn.config"): "It is a documented module. unit/hosts/test_request_limit.py loads through it.",
    ("uWSGI", "atexit"): "It is documented, and nothing shows that uWSGI will not call it.",
    ("uWSGI", "workers"): "It is also an option. unit/process/test_detection.py removes the function.",
    ("mod_wsgi", "process_group"): "It is compiled into Apache's module. unit/process/test_detection.py removes it.",
    ("CPython", "ModuleSpec._initializing"): "It is compiled into Python. unit/process/test_detection.py removes it.",
    (
        "CPython",
        "_colorize",
    ): "It is only imported in advance, if it exists. The default suite runs without it on 3.11.",
}
"""The reason, by package and name, why no entry can change a name."""
