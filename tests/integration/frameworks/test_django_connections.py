"""Jobs leave a Django project's database and cache connections to its web requests."""

import ast
import re

import pytest

from tests.support.hosts.web import Project
from tests.support.servers.postgres_servers import postgres_server
from tests.support.servers.redis_servers import RedisServer

pytestmark = [pytest.mark.system, pytest.mark.slow]

PROGRAM = """
import gc, logging, queue, sys
import django, psutil
from django.conf import settings
from leaselib import At, Scheduler
from tests.support.waiting import until

gc.disable()
database_port, cache_port = ports = [int(port) for port in sys.argv[1:]]
settings.configure(
    DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "HOST": "127.0.0.1", "PORT": database_port,
                           "NAME": "postgres", "USER": "postgres", "CONN_MAX_AGE": 600}},
    CACHES={"default": {"BACKEND": "django.core.cache.backends.redis.RedisCache",
                        "LOCATION": f"redis://127.0.0.1:{cache_port}"}},
)
django.setup()
scheduler, backends = Scheduler("memory://", max_workers=2), queue.Queue()

def connect(*_):
    from django.core.cache import cache
    from django.db import connection
    cache.get("key")
    connection.ensure_connection()
    backends.put(connection.connection.info.backend_pid)

def is_disconnected():
    return not [socket for socket in psutil.Process().net_connections() if socket.raddr and socket.raddr.port in ports]

def count_connections(handler, runs, calls):
    for number in range(runs):
        scheduler.put_job(f"{handler}{number}", handler, At(scheduler.store.now()))
    with scheduler:
        used = {backends.get(timeout=30) for _ in range(calls)}
        until(is_disconnected, "the connections of idle threads to close")
    return len(used)

scheduler.handler("succeeds")(lambda: connect())
scheduler.handler("fails")(lambda: connect() or 1 / 0)
scheduler.on("failed", connect)
logging.getLogger("leaselib.scheduler").addFilter(connect)  # Like a log handler that writes to the database.
count_connections("fails", runs=1, calls=3)
print(count_connections("succeeds", runs=100, calls=100))
"""


def test_connections_are_reused_in_a_backlog_and_closed_afterwards(tmp_path):
    project = Project(tmp_path)
    project.write("program.py", PROGRAM)
    with postgres_server() as database, RedisServer() as cache:
        assert int(project.run("program.py", str(database.port), str(cache.port))) < 50


def check_pool(folder, pool, jobs, program=("django", "check"), **options):
    project = Project(folder)
    project.environment.update(DJANGO_SETTINGS_MODULE="settings", PYTHONDONTWRITEBYTECODE="1")
    database = {"ENGINE": "django.db.backends.postgresql", "NAME": "shop", "OPTIONS": {"pool": pool}}
    options = {"URL": project.url, "MAX_WORKERS": 6, **options}
    project.write("settings.py", "INSTALLED_APPS = ['leaselib.integrations.django', 'shop']\n")
    project.append("settings.py", f"TIME_ZONE = 'UTC'\nDATABASES = {{'default': {database}}}\nLEASELIB = {options}")
    project.write("shop/jobs.py", f"from leaselib.integrations.django import scheduler\n{jobs}")
    return project.run(*program)


THREE_JOBS = "for name in 'abc': scheduler.every(60, name=name)(lambda: None)"
HANDLER = "scheduler.handler('remind')(lambda: None)"


@pytest.mark.parametrize(
    ("pool", "jobs"),
    [
        (True, HANDLER),
        ({"min_size": 3}, THREE_JOBS),
        ({"max_size": 6}, HANDLER),
    ],
)
def test_pool_that_jobs_can_exhaust_is_reported_with_a_size_that_suffices(tmp_path, pool, jobs):
    output = check_pool(tmp_path, pool, jobs)
    assert "leaselib.W005" in output
    suggested = ast.literal_eval(re.search(r"'pool': (\{.*?\})", output)[1])
    assert "no issues" in check_pool(tmp_path, suggested, jobs)


@pytest.mark.parametrize(
    ("pool", "jobs", "options"),
    [
        (False, HANDLER, {}),
        (True, THREE_JOBS, {}),
        (True, HANDLER, {"MAX_WORKERS": 3}),
        (True, HANDLER, {"START": False}),
    ],
)
def test_pool_with_room_for_requests_is_not_reported(tmp_path, pool, jobs, options):
    assert "no issues" in check_pool(tmp_path, pool, jobs, **options)


FIRST_REQUEST = """
import django, django.core.signals, django.core.handlers.wsgi
django.setup()
django.core.signals.request_started.send(django.core.handlers.wsgi.WSGIHandler, environ={})
"""
FLASK_SERVER = """
import sys
from flask import Flask
from flask_sqlalchemy import SQLAlchemy
from leaselib.integrations.flask import Jobs

app = Flask(__name__)
app.config.update(LEASELIB_URL="memory://", LEASELIB_CATCH_UP=0, SQLALCHEMY_DATABASE_URI="sqlite:///shop.db")
app.config["SQLALCHEMY_ENGINE_OPTIONS"] = {"pool_size": 2, "max_overflow": int(sys.argv[1])}
scheduler = Jobs(app)
SQLAlchemy(app)
app.teardown_appcontext(lambda error: 1 / 0)  # Such a function may expect what only a request sets up.
for name in "abc": scheduler.every(60, name=name)(lambda: None)
import werkzeug.serving
werkzeug.serving.run_simple = lambda *arguments, **options: None
app.run()
"""


@pytest.mark.parametrize(("size", "is_reported"), [(3, True), (4, False)])
def test_server_logs_a_pool_that_jobs_can_exhaust(tmp_path, size, is_reported):
    (tmp_path / "django_server.py").write_text(FIRST_REQUEST)
    (tmp_path / "flask_server.py").write_text(FLASK_SERVER)
    django_log = check_pool(tmp_path, {"min_size": size}, THREE_JOBS, ["django_server.py"])
    flask_log = Project(tmp_path).run("flask_server.py", str(size - 2))
    assert ["has 3 connections, and 3 jobs" in log for log in (django_log, flask_log)] == [is_reported] * 2


@pytest.mark.parametrize(
    ("change", "is_reported"),
    [
        ("", True),
        ("DATABASES['default']['OPTIONS'] = {'transaction_mode': 'IMMEDIATE'}", False),
        ("SILENCED_SYSTEM_CHECKS = ['leaselib.W002']", False),
    ],
)
def test_server_logs_a_shared_sqlite_file_on_which_transactions_can_fail(tmp_path, change, is_reported):
    project = Project(tmp_path)
    project.environment["DJANGO_SETTINGS_MODULE"] = "settings"
    settings = (
        "INSTALLED_APPS = ['leaselib.integrations.django']",
        "DATABASES = {'default': {'ENGINE': 'django.db.backends.sqlite3', 'NAME': 'shop.db'}}",
        "LEASELIB = {'DATABASE': 'default'}",
        change,
    )
    project.write("settings.py", "\n".join(settings))
    project.write("server.py", FIRST_REQUEST)
    assert ("database is locked" in project.run("server.py")) is is_reported
