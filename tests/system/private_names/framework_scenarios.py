"""The uses of frameworks, drivers and other libraries that depend on their private names."""

from tests.support.redis_servers import RedisServer
from tests.system.host_safety.lifecycle_programs import LIFECYCLE_PROGRAMS, PROBE, WEB
from tests.system.private_names.harness import PATIENCE_S, Scenario, run_to_the_end, stop_during_run
from tests.system.private_names.server_scenarios import serve_after_first_request

GUNICORN = "{python} -m gunicorn --bind 127.0.0.1:{PORT} web:app"
SETTINGS = LIFECYCLE_PROGRAMS["settings.py"]

# The job calls `feature.work()`. After it has succeeded, a thread waits for `feature.holds()`.
FEATURE_PROBE = (
    PROBE
    + """
def register(scheduler):
    import threading, feature

    def watch():
        while not feature.holds():
            time.sleep(0.05)
        record("held")

    @scheduler.every(days=36_500, catch_up=36_500 * 86_400, jitter=0)
    def report():
        record("begun")
        feature.work()

    @scheduler.on("success")
    def succeeded(event):
        record("finished")
        threading.Thread(target=watch, daemon=True).start()
"""
)


def use_feature(site, command):
    """The guarantee: `feature.holds()` becomes true after a successful run."""
    with site.hosted_by(command) as process:
        site.wait_until_working(process)
        site.wait_for(process, lambda: site.facts("finished"), "the job succeeded")
        site.wait_for(process, lambda: site.facts("held") or site.warnings(), "the guarantee held, or a warning")
    return bool(site.facts("held"))


def with_redis(run):
    """Give a scenario a server of its own, whose URL is `$REDIS`."""

    def run_with_redis(site, command):
        with RedisServer() as server:
            site.environment["REDIS"] = f"redis://127.0.0.1:{server.port}"
            return run(site, command)

    return run_with_redis


def feature(name, style, source, files=(), run=use_feature):
    return Scenario(name, run, GUNICORN, style, (("probe.py", FEATURE_PROBE), ("feature.py", source), *files))


def script(name, source, style="plain", files=(), run=run_to_the_end):
    return Scenario(name, run, "{python} main.py", style, (("main.py", source), *files))


# Django

DJANGO_SITE = Scenario("django site", stop_during_run, GUNICORN, "django")
RUNSERVER = Scenario(
    "runserver", stop_during_run, "{python} manage.py runserver --noreload 127.0.0.1:{PORT}", "plain django"
)
ASYNC_QUERY = feature(
    "async query",
    "django",
    """
import asyncio
from asgiref.sync import sync_to_async
from django.db import connections

used = []

def query():
    connections["default"].ensure_connection()
    used.append(connections["default"])

def work():
    asyncio.run(sync_to_async(query)())

def holds():
    return used[0].connection is None
""",
)
REDIS_CACHE = feature(
    "redis cache",
    "django",
    """
import gc, os, redis
from django.core.cache import cache

def work():
    gc.disable()  # The collector would close the socket too.
    cache.get("key")

def holds():
    with redis.Redis.from_url(os.environ["REDIS"]) as client:
        return client.info()["connected_clients"] == 1
""",
    files=[
        (
            "settings.py",
            SETTINGS + "CACHES = {'default': {'BACKEND': 'django.core.cache.backends.redis.RedisCache', "
            "'LOCATION': os.environ['REDIS']}}",
        )
    ],
    run=with_redis(use_feature),
)
LINKS = feature(
    "links",
    "django",
    """
from django.urls import get_script_prefix

prefixes = []

def work():
    prefixes.append(get_script_prefix())

def holds():
    return prefixes == ["/shop/"]
""",
    files=[("settings.py", SETTINGS + "FORCE_SCRIPT_NAME = '/shop'")],
)
ERROR_REPORT = feature(
    "error report",
    "django",
    """
from django.conf import settings
from django.views.debug import ExceptionReporter

def work():
    pass

def holds():
    return settings.LEASELIB["URL"] not in ExceptionReporter(None, None, None, None).get_traceback_text()
""",
)
TENANT_BACKEND = """
from django.db.backends.sqlite3 import base

class DatabaseWrapper(base.DatabaseWrapper):
    tenant = "public"
"""
OTHER_BACKEND = feature(
    "third-party backend",
    "django",
    """
from django.db import connections
from django.db.backends.signals import connection_created

used = []

def wrap_once(connection, **_):
    if not used:
        connection.cursor = lambda: "wrapped"

connection_created.connect(wrap_once)

def work():
    connection = connections["default"]
    connection.ensure_connection()
    connection.tenant = "customer"
    used.append(connection)

def holds():
    connection = used[0]
    connection.inc_thread_sharing()
    connection.ensure_connection()
    return (connection.tenant, connection.cursor()) == ("public", "wrapped")
""",
    files=[
        ("backend/base.py", TENANT_BACKEND),
        ("settings.py", SETTINGS + "DATABASES['default']['ENGINE'] = 'backend'"),
    ],
)
TENANTS = script(
    "tenants",
    """
import django, queue, probe
from django.conf import settings
from django.db import connection
from leaselib import At, Scheduler

settings.configure(DATABASES={"default": {"ENGINE": "backend", "NAME": "shop.db"}})
django.setup()
scheduler, tenants = Scheduler("memory://", max_workers=1), queue.Queue()

@scheduler.handler("report")
def report():
    tenants.put(connection.tenant)
    connection.tenant = "customer"
    probe.record("finished")

for name in ("first", "second"):
    scheduler.put_job(name, "report", At(scheduler.store.now()))
with scheduler:
    assert [tenants.get(timeout=40), tenants.get(timeout=40)] == ["public", "public"]
probe.record("held")
""",
    files=[("backend/base.py", TENANT_BACKEND)],
)
FIRST_USE_OF_CONNECTION = script(
    "first use of a connection",
    """
import django, queue, probe
from django.conf import settings
from django.db import connection
from leaselib import At, Scheduler

settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.db"}})
django.setup()
scheduler, ended = Scheduler("sqlite:///shop.db"), queue.Queue()
scheduler.handler("report")(lambda: probe.record("finished"))
scheduler.on("success", ended.put)
scheduler.put_job("first", "report", At(scheduler.store.now()), connection=connection)
with scheduler:
    ended.get(timeout=40)
probe.record("held")
""",
)


def run_command_then_server(site, command):
    """The guarantee: a management command starts no jobs, although its project calls `start()`."""
    with site.hosted_by(command) as process:
        assert process.wait(PATIENCE_S) == 0
    has_started_jobs = bool(site.instances())
    stop_during_run(site, GUNICORN)
    return not has_started_jobs


START_IN_READY = Scenario("start in ready", run_command_then_server, "{python} manage.py check", "plain django")
START_IN_URLS = Scenario(
    "start in urls",
    run_command_then_server,
    "{python} manage.py check",
    "django with a scheduler in urls.py",
    (
        ("urls.py", LIFECYCLE_PROGRAMS["urls.py"] + "\nprobe.start()"),
        ("web.py", WEB + "import urls"),
    ),
)

DJANGO_TESTS = """
import probe
from django.db import connection
from django.test import TestCase
from leaselib import Every
from leaselib.integrations.django import scheduler

class Tests(TestCase):
    def test_1(self):
        scheduler.put_job("digest", "digest", Every(60), connection=connection)
        self.assertIsNotNone(scheduler.get_job("digest"))

    def test_2(self):
        if scheduler.store is not scheduler.configured_store and scheduler.get_job("digest") is None:
            probe.record("held")
"""


def run_tests_then_server(site, command):
    """The guarantee: tests use a store of their own, whose changes are rolled back."""
    with site.hosted_by(command) as process:
        assert process.wait(PATIENCE_S) == 0
    stop_during_run(site, GUNICORN)
    return bool(site.facts("held"))


TEST_SUITE = Scenario(
    "django tests",
    run_tests_then_server,
    "{python} manage.py test shop",
    "django",
    (
        ("shop/tests.py", DJANGO_TESTS),
        ("shop/jobs.py", LIFECYCLE_PROGRAMS["shop/jobs.py"] + "\nscheduler.handler('digest')(lambda: None)"),
    ),
)

ENQUEUING_TESTS = Scenario(
    "django tests that enqueue",
    run_tests_then_server,
    "{python} manage.py test shop",
    "django",
    (
        (
            "shop/tests.py",
            """
import probe
from django.db import transaction
from django.test import TestCase, TransactionTestCase
from leaselib.integrations.django import scheduler

found = []

class First(TestCase):
    def test(self):
        found.append(scheduler.view(scheduler.enqueue("digest")))

class Second(TransactionTestCase):
    def test(self):
        with transaction.atomic():
            name = scheduler.enqueue("digest")
            is_early = scheduler.view(name) is not None
        self.assertIsNotNone(scheduler.view(name))
        if found[0] and not is_early:
            probe.record("held")
""",
        ),
    ),
)

# Flask

LEFT_CONTEXTS = feature(
    "contexts left pushed",
    "flask",
    """
from flask import Flask

other, ended = Flask("other"), []
other.teardown_request(lambda error: ended.append("request"))
other.teardown_appcontext(lambda error: ended.append("app"))

def work():
    other.test_request_context().push()

def holds():
    return ended == ["request", "app"]
""",
)


def load_in_command_then_serve(site, command):
    """The guarantee: an `app.run()` that the `flask` command ignores starts no jobs."""
    with site.hosted_by(command) as process:
        assert process.wait(PATIENCE_S) == 0
    has_started_jobs = bool(site.instances())
    stop_during_run(site, "{python} unguarded.py")
    return not has_started_jobs


FLASK_COMMAND = Scenario(
    "flask command",
    load_in_command_then_serve,
    "{python} -m flask --app unguarded routes",
    "flask",
    (
        (
            "unguarded.py",
            "import os\nfrom web import app\napp.run(port=int(os.environ['PORT']))",
        ),
    ),
)


SMALL_POOL = feature(
    "small pool",
    "flask",
    """
import logging
from flask_sqlalchemy import SQLAlchemy

seen = []

def take_pool_warning(record):  # The harness would count it as a warning about the changed name.
    if "has 1 connections" not in record.getMessage():
        return True
    seen.append(record)
    return False

logging.getLogger("leaselib.scheduler").addFilter(take_pool_warning)

def add_database(app):
    app.config["SQLALCHEMY_DATABASE_URI"] = "sqlite:///shop.db"
    app.config["SQLALCHEMY_ENGINE_OPTIONS"] = {"pool_size": 1, "max_overflow": 0}
    SQLAlchemy(app)

def work():
    pass

def holds():
    return seen
""",
    files=[("web.py", WEB + "import feature\nfeature.add_database(app)")],
)

# Other libraries

MIGRATION = feature(
    "migration",
    "flask",
    """
import os, sqlalchemy
from alembic.autogenerate import produce_migrations
from alembic.migration import MigrationContext

operations = []

def work():
    with sqlalchemy.create_engine(os.environ["STORE"]).connect() as connection:
        migration = produce_migrations(MigrationContext.configure(connection), sqlalchemy.MetaData())
    operations.extend(migration.upgrade_ops.ops)

def holds():
    return not operations
""",
)
SENTRY = script(
    "sentry",
    """
import logging, os, queue, probe, sentry_sdk
from leaselib import Scheduler
from leaselib.integrations.sentry import scope
from sentry_sdk.integrations.logging import LoggingIntegration

events, ended = [], queue.Queue()
sentry_sdk.init(
    before_send=lambda event, hint: events.append(event),  # Returning None drops it.
    default_integrations=False,
    integrations=[LoggingIntegration(event_level="ERROR")],
)
# The job's own failure is no warning about the changed name.
logging.getLogger("leaselib").handlers[0].addFilter(lambda record: not record.exc_info)
scheduler = Scheduler(os.environ["STORE"], around=scope, catch_up=0)
scheduler.on("failed", ended.put)

@scheduler.every(days=300)
def report():
    probe.record("finished")
    raise RuntimeError("expected")

with scheduler:
    scheduler.run_now("report")
    ended.get(timeout=40)
if len(events) == 1:
    probe.record("held")
""",
)
CRON_JOB = script(
    "cron job that retries",
    """
import os, queue, probe
from leaselib import Scheduler

scheduler, ended = Scheduler(os.environ["STORE"], jitter=0), queue.Queue()
scheduler.on("success", ended.put)

@scheduler.cron(second="*", tz="UTC")
def report(ctx):
    failures = [ConnectionError()]
    for attempt in ctx.retrying(wait=0):
        with attempt:
            if failures:
                raise failures.pop()
    probe.record("finished")

with scheduler:
    ended.get(timeout=40)
probe.record("held")
""",
)
ENQUEUING_BY_URL = script(
    "enqueuing in the database that a URL names",
    """
import queue, django, probe
from django.conf import settings
from django.db import transaction
from leaselib import Scheduler

database = {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.db", "OPTIONS": {"transaction_mode": "IMMEDIATE"}}
settings.configure(DATABASES={"default": database})
django.setup()
scheduler, ended = Scheduler("sqlite:///shop.db", jitter=0), queue.Queue()
scheduler.on("success", ended.put)
scheduler.handler("welcome")(lambda: probe.record("finished"))
scheduler.store.ping()

with transaction.atomic():
    # This callback runs before any that enqueue() adds.
    transaction.on_commit(lambda: scheduler.view(name) and probe.record("held"))
    name = scheduler.enqueue("welcome")
with scheduler:
    ended.get(timeout=40)
""",
)
ENQUEUING_AFTER_COMMIT = script(
    "enqueuing many jobs in a separate store",
    """
import queue, django, probe
from unittest import mock
from django.conf import settings
from django.db import transaction
from leaselib import Scheduler

settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.db"}})
django.setup()
scheduler, ended = Scheduler("sqlite:///separate.db", jitter=0), queue.Queue()
scheduler.on("success", ended.put)
scheduler.handler("welcome")(lambda: probe.record("finished"))

with mock.patch.object(scheduler.store, "send_batch", wraps=scheduler.store.send_batch) as send, transaction.atomic():
    names = [scheduler.enqueue(handler) for handler in ["digest"] * 49 + ["welcome"]]
assert all(map(scheduler.view, names))
if send.call_count < 50:
    probe.record("held")
with scheduler:
    ended.get(timeout=40)
""",
)
HELP = script(
    "help",
    """
import subprocess, sys
import cron_job

def help_of(*command):
    return subprocess.check_output([sys.executable, "-m", "leaselib", *command, "--help"], text=True)

assert "Manage jobs:" in help_of()
assert "\\n\\nExit codes" in help_of("rerun")
""",
    files=[("cron_job.py", dict(CRON_JOB.files)["main.py"])],
)

# Drivers

REDIS_STORE = script(
    "redis store",
    """
import os, queue, redis, probe
from leaselib import Scheduler

url = os.environ.get("REDIS", "unix:///never/reached")
scheduler, ended = Scheduler(url, catch_up=0), queue.Queue()
scheduler.every(days=300, name="report")(lambda: probe.record("finished"))
scheduler.on("success", ended.put)
scheduler.store.ping()
redis.Redis.from_url(url).client_kill_filter(_type="normal", skipme=True)
scheduler.store.ping()  # It must notice that its idle connection has been closed.
with scheduler:
    scheduler.run_now("report")
    ended.get(timeout=40)
probe.record("held")
""",
    run=with_redis(run_to_the_end),
)
POSTGRES_STORE = script(
    "postgres store", "import leaselib\nleaselib.open_store('postgresql:///shop?host=/never/reached')"
)

SERVER_SCRIPT = """
import os
from wsgiref.simple_server import make_server
from django.core.wsgi import get_wsgi_application

make_server("127.0.0.1", int(os.environ["PORT"]), get_wsgi_application()).serve_forever()
"""
UNKNOWN_SERVER = Scenario(
    "unknown server", serve_after_first_request, "{python} serve.py", "django", (("serve.py", SERVER_SCRIPT),)
)
