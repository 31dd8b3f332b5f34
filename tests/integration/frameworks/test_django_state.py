"""Each call begins with the state that a management command has, and closes only what belongs to it."""

import json

import pytest

from tests.support.redis_servers import RedisServer
from tests.support.web import Project

pytestmark = [pytest.mark.system, pytest.mark.extended]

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
scheduler.every(days=300, name="waits")(lambda: get_redis_connection().blpop("reply", 30))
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


@pytest.mark.parametrize("max_age", [0, 600])
def test_handlers_listeners_and_alerts_inherit_nothing_from_earlier_calls(tmp_path, max_age):
    project = Project(tmp_path)
    for name, text in {"program.py": PROGRAM, "backend/base.py": BACKEND, "cache.py": CACHE}.items():
        project.write(name, text)
    states = json.loads(project.run("program.py", str(max_age)))
    assert states == [["public", 0, "/shop/", "/shop/media/", True]] * 12


@pytest.mark.long
def test_coroutines_that_outlive_their_jobs_share_one_thread_and_so_one_connection(tmp_path):
    project = Project(tmp_path)
    project.write("program.py", LATE_COROUTINES)
    assert project.run("program.py") == ""


@pytest.mark.parametrize("case", ASYNC_JOBS)
def test_async_code_works_as_in_a_management_command(tmp_path, case):
    project = Project(tmp_path)
    project.write("program.py", ASYNC_PRELUDE + ASYNC_JOBS[case])
    assert "True" in project.run("program.py").splitlines()


@pytest.mark.long
def test_end_of_a_job_leaves_a_cache_pool_to_the_other_threads(tmp_path):
    project = Project(tmp_path)
    project.write("program.py", SHARED_POOL)
    with RedisServer() as cache:
        assert project.run("program.py", f"redis://127.0.0.1:{cache.port}") == ""
