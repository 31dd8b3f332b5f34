"""Each call begins with the state that a management command has, and closes only what belongs to it."""

import json

import pytest

from tests.support.hosts.web import Project
from tests.support.servers.redis_servers import RedisServer

pytestmark = [pytest.mark.system, pytest.mark.slow]

BACKEND = """
from django.db.backends.sqlite3 import base

class DatabaseWrapper(base.DatabaseWrapper):
    tenant = "public"  # As in django-tenants, closing the connection does not reset it.
"""
CACHE = """
from django.core.cache.backends.locmem import LocMemCache

class Client:
    def __getattr__(self, name):  # As in diskcache.
        raise AssertionError(name)

class Cache(LocMemCache):
    def __init__(self, *arguments):
        super().__init__(*arguments)
        self._cache = Client()
"""
PROGRAM = """
import asyncio, json, logging, queue, sys, threading
import django
from asgiref.sync import sync_to_async
from django.conf import settings
from leaselib import At, Scheduler
from tests.support.waiting import until

def database(engine):
    return {"ENGINE": engine, "NAME": "shop.db", "CONN_MAX_AGE": int(sys.argv[1])}

settings.configure(
    DEBUG=True, FORCE_SCRIPT_NAME="/shop", MEDIA_URL="media/", CACHES={"default": {"BACKEND": "cache.Cache"}},
    DATABASES={"default": database("django.db.backends.sqlite3"), "tenants": database("backend")},
)
django.setup()
from django.core.cache import caches
from django.db import connections
from django.urls import get_script_prefix, set_script_prefix

scheduler, states, async_connections, errors = Scheduler("memory://", max_workers=1), queue.Queue(), [], []
logging.getLogger("leaselib.engine").addFilter(errors.append)

kept = threading.local()

def connect():
    connections["default"].ensure_connection()
    async_connections.append(connections["default"])

def observe_and_change(*_):
    state = [connections["tenants"].tenant, len(connections["default"].queries)]
    state += [get_script_prefix(), settings.MEDIA_URL]
    connections["tenants"].tenant = "customer"
    vars(kept).setdefault("connections", connections.all())
    state.append(kept.connections == connections.all())
    for connection in connections.all():
        connection.cursor().execute("SELECT 1")
    caches["default"]
    set_script_prefix("/other")
    asyncio.run(sync_to_async(connect)())
    states.put(state)

scheduler.handler("work")(lambda: observe_and_change())
scheduler.on("success", observe_and_change)
for number in range(5):
    scheduler.put_job(f"job{number}", "work", At(scheduler.store.now()))
scheduler.on_problem(observe_and_change)
scheduler.on_problem(lambda subject, text: observe_and_change())
scheduler.every(days=300, name="fails", run_on_start=True, catch_up=0)(lambda: 1 / 0)
logging.getLogger("leaselib.scheduler").disabled = True
with scheduler:
    print(json.dumps([states.get(timeout=30) for _ in range(12)]))
    until(lambda: not any(one.connection for one in async_connections), "the async ORM's connections to close")
assert not errors, errors
"""
LATE_COROUTINES = """
import asyncio, queue, threading
import django
from asgiref.sync import sync_to_async
from django.conf import settings
from leaselib import At, Scheduler
from tests.support.waiting import until

settings.configure()
django.setup()
import django.db

scheduler, loop, used_threads = Scheduler("memory://"), asyncio.new_event_loop(), queue.Queue()
threading.Thread(target=loop.run_forever, daemon=True).start()
may_query, successes = asyncio.Event(), []
scheduler.on("success", successes.append)

async def query_later():
    await may_query.wait()
    used_threads.put(await sync_to_async(threading.current_thread)())

@scheduler.handler("work")
def work():
    asyncio.run(sync_to_async(int)())
    asyncio.run_coroutine_threadsafe(query_later(), loop)

for number in range(5):
    scheduler.put_job(f"job{number}", "work", At(scheduler.store.now()))
with scheduler:
    until(lambda: len(successes) == 5)
loop.call_soon_threadsafe(may_query.set)
assert len({used_threads.get(timeout=30) for _ in range(5)}) == 1
until(lambda: sum("Executor" in thread.name for thread in threading.enumerate()) == 1, "the calls' threads to end")
"""
ASYNC_PRELUDE = """
import asyncio, queue, threading
import django, django.db
from asgiref.sync import ThreadSensitiveContext, sync_to_async
from django.conf import settings
from leaselib import Scheduler
from tests.support.waiting import until

settings.configure()
django.setup()
scheduler, outcomes = Scheduler("memory://", catch_up=0), queue.Queue()
scheduler.on("success", outcomes.put)
scheduler.on("failed", outcomes.put)

def start(function):
    scheduler.every(days=300)(function)
    scheduler.start().run_now(function.__name__)
"""
ASYNC_JOBS = {
    "own contexts run in parallel": """
together = threading.Barrier(3, timeout=20)

async def query():
    async with ThreadSensitiveContext():
        await sync_to_async(together.wait)()

async def query_all():
    await asyncio.gather(query(), query(), query())

@start
def work():
    asyncio.run(query_all())

print(outcomes.get(timeout=30).name == "success")
""",
    "deadlock is reported": """
@start
def work():
    asyncio.run(sync_to_async(lambda: asyncio.run(sync_to_async(int)()))())

print("would deadlock" in outcomes.get(timeout=30).error)
""",
    "first query during the exit": """
@start
def earlier():
    asyncio.run(sync_to_async(int)())

outcomes.get(timeout=30)
until(lambda: not any("Executor" in thread.name for thread in threading.enumerate()), "the call's thread to end")
started = threading.Event()

@start
def work(ctx):
    started.set()
    ctx.signal.wait(30)
    print(asyncio.run(sync_to_async(bool)(1)))

started.wait(30)
""",
}
SHARED_POOL = """
import queue, sys
import django
from django.conf import settings
from leaselib import Scheduler
from tests.support.waiting import until

settings.configure(CACHES={"default": {
    "BACKEND": "django_redis.cache.RedisCache", "LOCATION": sys.argv[1], "OPTIONS": {"CLOSE_CONNECTION": True}
}})
django.setup()
from django_redis import get_redis_connection

scheduler, outcomes = Scheduler("memory://", catch_up=0), queue.Queue()
scheduler.every(days=300, name="waits")(lambda: bool(get_redis_connection().blpop("reply", 30)))
scheduler.every(days=300, name="ends")(lambda: get_redis_connection().ping())
scheduler.on("success", outcomes.put)
scheduler.on("failed", outcomes.put)
with scheduler:
    scheduler.run_now("waits")
    until(lambda: get_redis_connection().info()["blocked_clients"])
    for _ in range(2):
        scheduler.run_now("ends")
        assert outcomes.get(timeout=30).job == "ends"
    get_redis_connection().rpush("reply", 1)
    assert outcomes.get(timeout=30).name == "success"
"""
WRAPPED_CONNECTION = """
import json, queue, sys
import django
from django.conf import settings
from django.db.backends.signals import connection_created
from leaselib import At, Scheduler

settings.configure(DATABASES={"default": {"ENGINE": "backend", "NAME": "shop.db"}})
django.setup()
from django.db import connections

scheduler, states, calls = Scheduler("memory://", max_workers=1), queue.Queue(), []

def count_query(execute, *arguments):
    calls.append(1)
    return execute(*arguments)

def add_execute_wrapper(connection):
    connection.execute_wrappers.append(count_query)

def add_new_closure(connection):
    connection.execute_wrappers.insert(0, lambda *arguments: count_query(*arguments))

def add_two_of_a_kind(connection):
    for wrapper in (count_query, lambda execute, *arguments: execute(*arguments)):
        connection.execute_wrappers.append(lambda *arguments, wrapper=wrapper: wrapper(*arguments))

def replace_cursor(connection):  # As django-debug-toolbar does.
    def cursor():
        connection.log.append(1)
        return connection.original_cursor()

    connection.original_cursor, connection.log, connection.cursor = connection.cursor, calls, cursor

install, when = globals()[sys.argv[1]], sys.argv[2]
wrapped = []

def on_connect(connection, **_):
    if when == "once" and not wrapped:
        wrapped.append(install(connection))
    if when == "always":
        install(connection)
    if when == "unless flagged" and not hasattr(connection, "is_wrapped"):
        connection.is_wrapped = True
        install(connection)

def create_wrapped(self, alias, create=type(connections).create_connection):
    connection = create(self, alias)
    install(connection)
    return connection

connection_created.connect(on_connect)
if when == "at creation":
    type(connections).create_connection = create_wrapped

@scheduler.handler("work")
def work():
    connection = connections["default"]
    connection.ensure_connection()
    calls.clear()
    connection.cursor().execute("SELECT 1")
    states.put([connection.tenant, len(calls)])
    connection.tenant = "customer"

for number in range(3):
    scheduler.put_job(f"job{number}", "work", At(scheduler.store.now()))
with scheduler:
    found = [states.get(timeout=30) for _ in range(3)]
print(json.dumps(found))
"""
OWN_CACHE_CLIENT = """
import threading
import django, django.db
from django.conf import settings
from django.core.cache.backends.redis import RedisCache
from leaselib import Scheduler

class Client:
    CLIENT_BODY

    def __init__(self, *arguments, **options):
        pass

    def get(self, key, default):
        return default

class Cache(RedisCache):
    def __init__(self, *arguments):
        super().__init__(*arguments)
        self._class = Client

    def close(self):
        closed.set()

settings.configure(CACHES={"default": {"BACKEND": "__main__.Cache"}})
django.setup()
from django.core.cache import cache

scheduler, closed = Scheduler("memory://", catch_up=0), threading.Event()
scheduler.every(days=300, name="job", run_on_start=True)(lambda: cache.get("key"))
with scheduler:
    assert closed.wait(30)
print("closed")
"""
BACKENDS_THAT_RESIST_A_RESET = {
    "undeclared state": """
    def __getattr__(self, name):
        if name == "tenant":
            return "public"
        raise AttributeError(name)

del DatabaseWrapper.tenant
""",
    "failing constructor": """
    seen = []

    def __init__(self, *arguments):
        if self in self.seen:
            raise RuntimeError("initialized twice")
        self.seen.append(self)
        super().__init__(*arguments)
""",
    "failing close": """
    def close(self):
        super().close()
        raise RuntimeError("cannot close")
""",
}


def run_with_backend(folder, program, backend, *arguments):
    project = Project(folder)
    project.write("program.py", program)
    project.write("backend/base.py", backend)
    return project.run("program.py", *arguments)


@pytest.mark.parametrize(
    "when",
    [
        "once",
        "unless flagged",
        "always",
        "at creation",
    ],
)
@pytest.mark.parametrize(
    "wrapper",
    [
        "add_execute_wrapper",
        "add_new_closure",
        "add_two_of_a_kind",
        "replace_cursor",
    ],
)
def test_third_party_backend_keeps_each_wrapper_once_and_forgets_its_tenant(tmp_path, wrapper, when):
    assert json.loads(run_with_backend(tmp_path, WRAPPED_CONNECTION, BACKEND, wrapper, when)) == [["public", 1]] * 3


@pytest.mark.parametrize("when", ["once", "at creation"])
@pytest.mark.parametrize("wrapper", ["add_execute_wrapper", "replace_cursor"])
def test_nothing_that_a_job_adds_to_a_wrapped_connection_reaches_the_next_job(tmp_path, wrapper, when):
    """The backend declares no tenant, and each job leaves state and wrappers both before and after it connects."""
    program = WRAPPED_CONNECTION.replace(
        "    connection.ensure_connection()\n",
        "    inherited = getattr(connection, 'tenant', 'public')\n"
        "    connection.tenant = 'early'\n"
        "    add_new_closure(connection)\n"
        "    connection.ensure_connection()\n",
    ).replace(
        "    states.put([connection.tenant, len(calls)])\n",
        "    states.put([inherited, len(calls)])\n"
        "    connection.cursor = lambda: 1 / 0\n"
        "    connection.execute_wrappers.append(lambda *_: 1 / 0)\n",
    )
    backend = BACKEND + "del DatabaseWrapper.tenant"
    assert json.loads(run_with_backend(tmp_path, program, backend, wrapper, when)) == [["public", 2]] * 3


def test_temporary_wrapper_does_not_displace_a_permanent_one_of_its_kind(tmp_path):
    program = WRAPPED_CONNECTION.replace(
        "    connection.ensure_connection()\n",
        "    if len(runs) == 1:\n"
        "        with connection.execute_wrapper(count_query): connection.ensure_connection()\n"
        "    runs.append(connection.ensure_connection())\n",
    ).replace("wrapped = []", "wrapped, runs = [], []")
    assert json.loads(run_with_backend(tmp_path, program, BACKEND, "add_execute_wrapper", "once"))[-1] == ["public", 1]


@pytest.mark.parametrize("client", ["pass", "_pools = []"])
def test_redis_cache_with_its_own_client_causes_no_warning(tmp_path, client):
    project = Project(tmp_path)
    project.write("program.py", OWN_CACHE_CLIENT.replace("CLIENT_BODY", client))
    assert project.run("program.py") == "closed\n"


@pytest.mark.parametrize("case", BACKENDS_THAT_RESIST_A_RESET)
def test_unusual_backend_stays_usable_and_passes_on_no_tenant(tmp_path, case):
    backend = BACKEND + BACKENDS_THAT_RESIST_A_RESET[case]
    output = run_with_backend(tmp_path, WRAPPED_CONNECTION, backend, "replace_cursor", "never")
    assert json.dumps([["public", 0]] * 3) in output.splitlines()


@pytest.mark.parametrize(("max_age", "lazy_imports"), [(0, "normal"), (600, "normal"), (600, "all")])
def test_handlers_listeners_and_alerts_inherit_nothing_from_earlier_calls(tmp_path, max_age, lazy_imports):
    project = Project(tmp_path)
    project.environment["PYTHON_LAZY_IMPORTS"] = lazy_imports
    for name, text in {"program.py": PROGRAM, "backend/base.py": BACKEND, "cache.py": CACHE}.items():
        project.write(name, text)
    states = json.loads(project.run("program.py", str(max_age)))
    assert states == [["public", 0, "/shop/", "/shop/media/", True]] * 12


def test_coroutines_that_outlive_their_jobs_share_one_thread_and_so_one_connection(tmp_path):
    project = Project(tmp_path)
    project.write("program.py", LATE_COROUTINES)
    assert project.run("program.py") == ""


@pytest.mark.parametrize("case", ASYNC_JOBS)
def test_async_code_works_as_in_a_management_command(tmp_path, case):
    project = Project(tmp_path)
    project.write("program.py", ASYNC_PRELUDE + ASYNC_JOBS[case])
    assert "True" in project.run("program.py").splitlines()


def test_end_of_a_job_leaves_a_cache_pool_to_the_other_threads(tmp_path):
    project = Project(tmp_path)
    project.write("program.py", SHARED_POOL)
    with RedisServer() as cache:
        assert project.run("program.py", f"redis://127.0.0.1:{cache.port}") == ""
