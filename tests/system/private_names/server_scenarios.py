"""Uses of servers, process pools and CPython that depend on private names. Each function names its guarantee."""

import contextlib
import signal
import subprocess
import time

import redis

from leaselib._process.role import START_DELAY_S
from tests.support.ports import free_port
from tests.support.processes import signal_group
from tests.support.programs import require_program
from tests.support.waiting import until
from tests.support.web import responds
from tests.system.host_safety.lifecycle_hosts import FILES, UWSGI
from tests.system.host_safety.lifecycle_programs import PROBE
from tests.system.host_safety.site import FORK_WARNING
from tests.system.private_names.harness import PATIENCE_S, Scenario, run_to_the_end, stop_during_run
from tests.system.server_commands import GUNICORN

DELAYED_START_S = START_DELAY_S + 1
"""Nothing shows that a process has decided against starting, so wait until it would have started."""


def stop_with_idle_parent(site, command):
    """The guarantee: the first process runs no jobs, and SIGTERM lets a running job finish."""
    with site.hosted_by(command) as process:
        site.wait_for(process, lambda: site.instances() - {process.pid}, "a worker started its jobs")
        site.wait_until_working(process)
        process.terminate()
        process.wait(PATIENCE_S)
    return bool(site.facts("finished")) and process.pid not in site.instances()


def serve_in_one_instance(site, command):
    """The guarantee: only the process that serves runs jobs."""
    with site.hosted_by(command) as process:
        site.wait_until_working(process)
        site.wait_for(process, lambda: site.pids("response") <= site.instances(), "the server started its jobs")
        time.sleep(DELAYED_START_S)
        return site.instances() == site.pids("response")


def serve_after_first_request(site, command):
    """The guarantee: a start in a request runs jobs in the process that serves."""
    with site.hosted_by(command) as process:
        site.wait_for(process, lambda: responds(site.port), "a request was answered")
        site.wait_until_working(process)
        return site.instances() == site.pids("response")


def recycle_during_run(site, command):
    """The guarantee: a worker that has reached its request limit keeps its job until that ends."""
    (site.folder / "endless").touch()
    with site.hosted_by(command) as process:
        site.wait_until_working(process)
        for _ in range(15):  # An asynchronous worker notices its limit up to a second late.
            with contextlib.suppress(ConnectionError):
                responds(site.port)
            time.sleep(0.1)
        has_waited = site.pids("response") == site.pids("begun")
        (site.folder / "end").touch()
        site.wait_for(process, lambda: responds(site.port) and len(site.instances()) > 1, "the worker was replaced")
    return has_waited and bool(site.facts("finished"))


def fail_during_stop(site, command):
    """The guarantee: a run whose child process dies while the worker finishes a request is handed over."""
    with site.hosted_by(command) as process:
        site.wait_until_working(process)
        (site.folder / "stop_in_request").touch()
        responds(site.port)
        site.wait_for(process, lambda: len(site.instances()) > 1, "the worker was replaced")
    return not site.facts("failure")


def run_celery(site, command):
    """The guarantee: the pool's children run no jobs."""
    site.usual_warning = FORK_WARNING
    with site.hosted_by(command) as process:
        site.wait_for(process, lambda: site.facts("begun") and site.facts("child"), "the job and the pool started")
        time.sleep(DELAYED_START_S)
        assert "Traceback" not in site.log()
        return site.instances() == {process.pid}


def run_celery_command(site, command):
    """The guarantee: no process runs jobs, and an error says so."""
    site.usual_warning = "No jobs run in this Celery worker"
    with site.hosted_by(command) as process:
        site.wait_for(process, lambda: site.facts("child"), "the pool started")
        time.sleep(DELAYED_START_S)
        return not site.instances() and site.usual_warning in site.log()


def run_rq(site, command):
    """The guarantee: the process for one task runs no jobs, although the task imports the application."""
    port = free_port()
    site.environment["BROKER"] = f"redis://127.0.0.1:{port}"
    arguments = [require_program("redis-server"), "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
    with subprocess.Popen(arguments, cwd=site.folder, stdout=subprocess.DEVNULL) as broker:
        try:
            until(lambda: _answers(port), "Redis to start")
            site.run_without_jobs("-m", "rq.cli", "enqueue", "--url", site.environment["BROKER"], "tasks.task")
            with site.hosted_by(command) as process:
                site.wait_for(process, lambda: site.facts("task"), "the task ended")
        finally:
            broker.terminate()
    return site.instances().isdisjoint(site.pids("task"))


def _answers(port):
    with contextlib.suppress(redis.ConnectionError), redis.Redis("127.0.0.1", port) as client:
        return client.ping()
    return False


def fork_beside_job(site, command):
    site.usual_warning = FORK_WARNING
    return run_to_the_end(site, command)


def preload_in_fork_server(site, command):
    """The guarantee: the fork server runs no jobs, although it imports the application."""
    run_to_the_end(site, command)
    assert site.facts("preloaded")
    return site.instances().isdisjoint(site.pids("preloaded"))


def press_ctrl_c_twice(site, command):
    """The guarantee: a second Ctrl-C ends the wait for a job."""
    site.usual_warning = "still running"
    site.environment["WORK_LEFT"] = "4"
    with site.hosted_by(command) as process:
        site.wait_until_working(process)
        site.wait_for(process, lambda: len(site.instances()) == 2, "both workers started")
        signal_group(process.pid, signal.SIGINT)
        site.wait_for(process, lambda: site.facts("stopping"), "the stop began")
        signal_group(process.pid, signal.SIGINT)
        process.wait(PATIENCE_S)
    return not site.facts("finished")


# Servers

UVICORN_WORKER = "-k uvicorn_worker.UvicornWorker asgi:app"
UVICORN_WORKERS = "uvicorn asgi:app --port {PORT} --workers 2 --timeout-worker-healthcheck 30"
HOOK = ("after_fork.py", "import probe\ndef post_fork(server, worker): probe.start()")
DIRTY = ("dirty.py", "from gunicorn.dirty import DirtyApp\nimport web\nclass App(DirtyApp): pass")
STOPS_IN_REQUEST = """
import os, signal, subprocess, time
import probe
from leaselib import Scheduler

scheduler = Scheduler(os.environ["STORE"])
scheduler.on("failed")(lambda event: probe.record("failure"))

@scheduler.every(days=36_500, catch_up=36_500 * 86_400, jitter=0)
def report():
    if not os.path.exists("stopping"):
        probe.record("begun")
        while not os.path.exists("stopping"):
            time.sleep(0.02)
        subprocess.run(["false"], check=True)

def app(environ, start_response):
    if os.path.exists("stop_in_request"):
        os.kill(os.getpid(), signal.SIGTERM)
        open("stopping", "w").close()
        time.sleep(2)
    start_response("200 OK", [])
    return [probe.serve().encode()]

scheduler.start()
"""
STARTS_IN_GREENLET = """
from gevent import monkey; monkey.patch_all()
import os, probe, web
from gunicorn.app.base import BaseApplication

def app(environ, start_response):
    probe.start()
    return web.app(environ, start_response)

class Server(BaseApplication):
    def load_config(self):
        self.cfg.set("bind", "127.0.0.1:" + os.environ["PORT"])
        self.cfg.set("worker_class", "gevent")

    def load(self):
        return app

Server().run()
"""
IMPATIENT = ("probe.py", PROBE.replace('["STORE"])', '["STORE"], stop_timeout=0.1)'))
UWSGI_FILES = tuple(FILES.items())

GUNICORN_STOP = Scenario("stop", stop_with_idle_parent, f"{GUNICORN} web:app")
GUNICORN_PRELOAD = Scenario("preload", stop_with_idle_parent, f"{GUNICORN} --preload web:app")
GUNICORN_HOOK = Scenario("hook", stop_with_idle_parent, f"{GUNICORN} -c after_fork.py web:app", "elsewhere", (HOOK,))
GUNICORN_GEVENT = Scenario("gevent", stop_with_idle_parent, f"{GUNICORN} --preload -k gevent patched:app")
GUNICORN_LATE_GEVENT = Scenario("late gevent", stop_with_idle_parent, f"{GUNICORN} --preload -k gevent web:app")
GUNICORN_SCRIPT = Scenario(
    "gevent script", serve_after_first_request, "{python} serve.py", "elsewhere", (("serve.py", STARTS_IN_GREENLET),)
)
GUNICORN_ASYNC = Scenario("preloaded uvicorn worker", stop_with_idle_parent, f"{GUNICORN} --preload {UVICORN_WORKER}")
GUNICORN_RECYCLING = Scenario(
    "recycling", recycle_during_run, f"{GUNICORN} --max-requests 3 web:app", files=(IMPATIENT,)
)
ASYNC_RECYCLING = Scenario(
    "async recycling", recycle_during_run, f"{GUNICORN} --max-requests 3 {UVICORN_WORKER}", files=(IMPATIENT,)
)
GUNICORN_FAILURE = Scenario("failure", fail_during_stop, f"{GUNICORN} web:app", files=(("web.py", STOPS_IN_REQUEST),))
GUNICORN_DIRTY = Scenario(
    "dirty",
    serve_in_one_instance,
    f"{GUNICORN} --preload --dirty-app dirty:App --dirty-workers 1 web:app",
    files=(DIRTY,),
)
UVICORN_STOP = Scenario("uvicorn workers", stop_during_run, UVICORN_WORKERS)
UVICORN_CTRL_C = Scenario("second Ctrl-C", press_ctrl_c_twice, UVICORN_WORKERS)
UWSGI_STOP = Scenario("uwsgi", stop_with_idle_parent, UWSGI, files=UWSGI_FILES)
UWSGI_NO_TEARDOWN = Scenario("no teardown", stop_with_idle_parent, f"{UWSGI} --skip-atexit-teardown", files=UWSGI_FILES)

# Reloaders


def _script_with_reloader(name, call):
    files = (("serve.py", f"import os\n{call}"),)
    return Scenario(name, serve_in_one_instance, "{python} serve.py", files=files)


FLASK_APP = (
    "shop_app.py",
    "import flask, probe\napp = flask.Flask(__name__)\napp.get('/')(probe.serve)\nprobe.start()",
)
FASTAPI_APP = ("api.py", "import fastapi, probe\napp = fastapi.FastAPI()\napp.get('/')(probe.serve)\nprobe.start()")

FLASK_RUN = Scenario(
    "flask run", serve_in_one_instance, "flask --app shop_app run --debug --port {PORT}", files=(FLASK_APP,)
)
COPIED_COMMAND = """
import copy, time, flask.cli

def create_app():
    import shop_app
    time.sleep(1.5)  # Loading outlasts the delayed start.
    return shop_app.app

serve = copy.copy(flask.cli.run_command)
commands = flask.cli.FlaskGroup(create_app=create_app)
commands.add_command(serve, "serve")
commands()
"""
FLASK_RUN_COPY = Scenario(
    "copy of flask run",
    serve_in_one_instance,
    "{python} commands.py serve --debug --port {PORT}",
    files=(FLASK_APP, ("commands.py", COPIED_COMMAND)),
)
RUNSERVER = Scenario("runserver", serve_in_one_instance, "{python} manage.py runserver 127.0.0.1:{PORT}", "django")
FASTAPI_DEV = Scenario("fastapi dev", serve_in_one_instance, "fastapi dev api.py --port {PORT}", files=(FASTAPI_APP,))
HYPERCORN_RELOAD = Scenario("hypercorn", serve_in_one_instance, "hypercorn asgi:app --reload --bind 127.0.0.1:{PORT}")
WERKZEUG_SCRIPT = _script_with_reloader(
    "werkzeug script",
    "from werkzeug import run_simple\nimport web\n"
    "run_simple('127.0.0.1', int(os.environ['PORT']), web.app, use_reloader=True)",
)
UVICORN_SCRIPT = _script_with_reloader(
    "uvicorn script",
    "import uvicorn, asgi\n"
    "if __name__ == '__main__': uvicorn.run('asgi:app', port=int(os.environ['PORT']), reload=True)",
)

# Task queues

CELERY_APP = """
import celery, celery.signals, probe, web
queue = celery.Celery("shop", broker="memory://")

@celery.signals.worker_process_init.connect
def note_child(**_):
    probe.record("child")

if __name__ == "__main__":
    queue.worker_main(["worker", "--concurrency", "1"])
"""
CELERY_APP_WITH_INCLUDE = CELERY_APP.replace(", web", "").replace("broker=", 'include=["web"], broker=')
CELERY_WORKER = "celery -A tasks worker --concurrency 1"
RQ_TASK = "import time, probe, web\ndef task():\n    time.sleep(2)\n    probe.record('task')"

CELERY = Scenario("celery", run_celery, "{python} tasks.py", files=(("tasks.py", CELERY_APP),))
CELERY_COMMAND = Scenario("celery command", run_celery_command, CELERY_WORKER, files=(("tasks.py", CELERY_APP),))
CELERY_INCLUDE = Scenario(
    "celery include", run_celery_command, CELERY_WORKER, files=(("tasks.py", CELERY_APP_WITH_INCLUDE),)
)
RQ = Scenario("rq", run_rq, "rq worker --burst --url {BROKER}", files=(("tasks.py", RQ_TASK),))

# Programs of the user's own

PRELUDE = f"""
import multiprocessing, os, subprocess, threading, time
from concurrent.futures import ThreadPoolExecutor
from leaselib import Scheduler
from probe import record

scheduler = Scheduler("memory://", catch_up=0)

def run(function):
    '''Call a function as a job, and return once it has begun.'''
    begun = threading.Event()

    @scheduler.every(days=36_500, name="job")
    def job(ctx):
        begun.set()
        try:
            function(ctx)
        finally:
            record("finished")

    scheduler.start().run_now("job")
    assert begun.wait(30)

def runs_jobs():
    time.sleep({DELAYED_START_S})
    return any(thread.name.startswith("leaselib-") for thread in threading.enumerate())

def hold_if(condition):
    if condition:
        record("held")

def finish_slowly(ctx):
    ctx.signal.wait()
    time.sleep(0.3)
"""
STARTS_AT_IMPORT = ("starts.py", "from leaselib import Scheduler\nscheduler = Scheduler('memory://').start()")
PRELOADED = (
    "preloaded.py",
    """
import probe, starts
probe.record("preloaded")
starts.scheduler.every(days=36_500, catch_up=36_500 * 86_400, jitter=0, name="once")(lambda: None)
""",
)


def _program(name, source, run=run_to_the_end):
    """Return a scenario whose program calls `hold_if` with the guarantee that its name states."""
    files = (("program.py", PRELUDE + source), STARTS_AT_IMPORT, PRELOADED)
    return Scenario(name, run, "{python} program.py", files=files)


SIGTERM = Scenario("sigterm", stop_during_run, "{python} single.py")
POOL_WORKER = _program(
    "pool workers run no jobs",
    """
scheduler.start()
with multiprocessing.get_context("fork").Pool(1) as pool:
    hold_if(not pool.apply(runs_jobs))
run(finish_slowly)
""",
)
SPAWNED_POOL_WORKER = _program(
    "spawned pool workers run no jobs",
    """
import starts
if __name__ == "__main__":
    with multiprocessing.get_context("spawn").Pool(1) as pool:
        hold_if(not pool.apply(runs_jobs))
    run(finish_slowly)
""",
)
FORK_SERVER = _program(
    "children of a fork server run jobs",
    """
def child():
    import starts
    hold_if(runs_jobs())
    run(finish_slowly)

if __name__ == "__main__":
    process = multiprocessing.get_context("forkserver").Process(target=child)
    process.start()
    process.join()
""",
)
FORK_SERVER_PRELOAD = _program(
    "a fork server runs no jobs",
    """
if __name__ == "__main__":
    context = multiprocessing.get_context("forkserver")
    context.set_forkserver_preload(["preloaded"])
    for _ in range(2):
        process = context.Process(target=runs_jobs)
        process.start()
        process.join()
    run(finish_slowly)
""",
    preload_in_fork_server,
)
HANDLERS_CHILD = _program(
    "a handler's child runs no jobs",
    """
def child():
    import starts
    hold_if(not runs_jobs())

def spawn(ctx):
    process = multiprocessing.get_context("spawn").Process(target=child)
    process.start()
    process.join()
    done.set()

if __name__ == "__main__":
    done = threading.Event()
    run(spawn)
    done.wait()
""",
)
CHILD_EXIT = _program(
    "a forked child lets its job finish",
    """
def child():
    run(lambda ctx: (record("finished"), finish_slowly(ctx), hold_if(True)))
    time.sleep(0.2)

process = multiprocessing.get_context("fork").Process(target=child)
process.start()
process.join()
""",
)
POOL_AT_EXIT = _program(
    "a job can use a pool at exit",
    """
def use_pool(ctx):
    finish_slowly(ctx)
    try:
        pool.submit(hold_if, True).result()
    except RuntimeError:
        pass

pool = ThreadPoolExecutor(1)
pool.submit(int).result()
run(use_pool)
""",
)
POOL_SERVES = _program(
    "jobs run while a pool serves",
    """
def serve():
    time.sleep(2)
    hold_if(not stopping.is_set())

stopping = threading.Event()
run(lambda ctx: (ctx.signal.wait(), stopping.set()))
ThreadPoolExecutor(1).submit(serve)
""",
)
MAIN_THREAD = _program(
    "a child of the main thread outlives its start",
    """
scheduler.start()
if os.fork() == 0:
    hold_if(runs_jobs())
    run(finish_slowly)
else:
    assert os.wait()[1] == 0
""",
)
FOREIGN_THREAD = _program(
    "a foreign thread's child runs jobs",
    """
import _thread

def fork():
    threading.current_thread()
    if os.fork() == 0:
        hold_if(runs_jobs())
        os._exit(0)
    os.wait()
    done.set()

done = threading.Event()
run(finish_slowly)
_thread.start_new_thread(fork, ())
done.wait()
""",
    fork_beside_job,
)
COMMAND = _program(
    "a command causes no warning",
    """
run(finish_slowly)
hold_if(subprocess.run(["true"], preexec_fn=int).returncode == 0)
""",
)
