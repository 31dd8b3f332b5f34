"""Django's jobs reuse a database connection as `CONN_MAX_AGE` allows, but never a dead one or one in a transaction."""

import pytest

from tests.support.hosts.web import Project
from tests.support.servers.postgres_servers import pgbouncer, postgres_server

pytestmark = [pytest.mark.system, pytest.mark.slow]

PROGRAM = """
import os, queue, sys, threading, time
import django, psycopg
from django.conf import settings
from leaselib import Scheduler
from leaselib._engine.runtime import workers
from tests.support.waiting import until

database = {"ENGINE": "django.db.backends.postgresql", "HOST": "127.0.0.1", "PORT": sys.argv[2], "NAME": "postgres",
            "USER": "postgres", "CONN_MAX_AGE": 600, "OPTIONS": {"application_name": "shop"}}
settings.configure(DATABASES={"default": database | eval(sys.argv[3])})
django.setup()
from django.db import connection, transaction

admin = psycopg.connect(host="127.0.0.1", port=sys.argv[1], user="postgres", autocommit=True)
scheduler, tasks, results = Scheduler("memory://", max_workers=4, jitter=0), queue.Queue(), queue.Queue()
handler = scheduler.handler("job")(lambda: tasks.get()())
for event in ("success", "failed"):
    scheduler.on(event, results.put)
default_wait_s, workers.MAX_DATABASE_WAIT_S = workers.MAX_DATABASE_WAIT_S, 600  # The machine may be slow.

def query(sql):
    with connection.cursor() as cursor:
        cursor.execute(sql)
        return cursor.description and cursor.fetchone()[0]

def backend():
    return query("SELECT pg_backend_pid()")

def run(*functions):
    'Run jobs together, and return the result of one. Then pause, as in a trickle.'
    for function in functions:
        tasks.put(function)
        handler.enqueue()
    events = [results.get(timeout=30) for _ in functions]
    assert {event.name for event in events} == {"success"}, events
    time.sleep(2 * workers.NEXT_RUN_WAIT_S)
    return scheduler.store.runs(events[0].job)[0].result

def count_open():
    return admin.execute("SELECT count(*) FROM pg_stat_activity WHERE application_name = 'shop'").fetchone()[0]

scheduler.start()
"""


@pytest.fixture(scope="module")
def server():
    with postgres_server() as server:
        yield server


@pytest.fixture
def check(tmp_path, server):
    """Return a function that runs code after `PROGRAM`, with further settings for the database."""

    def check(code, port=server.port, **database):
        project = Project(tmp_path)
        project.write("program.py", f"{PROGRAM}{code}\nprint('checked')")
        output = project.run("program.py", str(server.port), str(port), repr(database))
        assert "checked" in output
        assert "Traceback" not in output

    return check


TRICKLE = """
together = threading.Barrier(4)
run(*[lambda: (backend(), together.wait(30))] * 4)
assert len({run(backend) for _ in range(4)}) == 1
scheduler.stop()
until(lambda: not count_open(), "the stop to close the connections")
"""


@pytest.mark.parametrize("max_age", [600, None])
def test_trickle_after_a_burst_uses_one_connection(check, max_age):
    check(TRICKLE, CONN_MAX_AGE=max_age)


CLOSED_WHEN_IDLE = """
run(backend)
until(lambda: not count_open(), "the connection to close")
"""


def test_idle_thread_closes_its_connection(check):
    check("workers.MAX_DATABASE_WAIT_S = default_wait_s" + CLOSED_WHEN_IDLE)


@pytest.mark.parametrize("database", [{"CONN_MAX_AGE": 0}, {"CONN_MAX_AGE": 1}, {"AUTOCOMMIT": False}], ids=str)
def test_connection_is_kept_no_longer_than_the_settings_allow(check, database):
    check(CLOSED_WHEN_IDLE, **database)


def test_connection_returns_to_its_pool_after_each_job(check):
    code = """
run(backend)
connection.ensure_connection()  # The pool's only one.
connection.close()
connection.close_pool()
"""
    check(code, CONN_MAX_AGE=0, OPTIONS={"pool": {"min_size": 1, "max_size": 1, "timeout": 20}})


@pytest.mark.parametrize("health_checks", [False, True])
def test_dead_connection_is_replaced(check, health_checks):
    code = """
def kill(pid):
    assert admin.execute("SELECT pg_terminate_backend(%s, 20000)", [pid]).fetchone()[0]

def enqueue_on_the_connection():
    other = Scheduler(f"postgresql://postgres@127.0.0.1:{sys.argv[1]}/postgres")
    other.enqueue("later", delay="1h")  # This creates the tables.
    other.enqueue("later", delay="1h", connection=connection)

for job in (backend, transaction.atomic(backend), enqueue_on_the_connection):
    kill(run(backend))
    run(job)
pid = run(backend)
assert run(lambda: kill(pid) or backend()) != pid  # It dies after the job has begun.
"""
    check(code, CONN_HEALTH_CHECKS=health_checks)


def test_connection_through_pgbouncer_is_reused_and_replaced_when_it_is_dropped(check, server):
    code = """
def client_port():
    backend()
    with socket.socket(fileno=os.dup(connection.connection.fileno())) as client:
        return client.getsockname()[1]

import socket
assert run(client_port) == run(client_port)
with psycopg.connect(host="127.0.0.1", port=sys.argv[2], user="admin", dbname="pgbouncer", autocommit=True) as console:
    console.execute("KILL postgres")
    console.execute("RESUME postgres")
run(backend)
"""
    with pgbouncer(server) as bouncer:
        check(code, port=bouncer.port)


def test_transaction_that_a_job_leaves_open_ends_with_the_job(check):
    code = """
for begin in (lambda: query("BEGIN"), lambda: connection.set_autocommit(False)):
    run(lambda: begin() or backend())
    until(lambda: not count_open(), "the connection to close")
"""
    check(code)


def test_fork_shares_no_connection_of_an_earlier_job_and_spares_one_in_use(check):
    code = """
import warnings
warnings.simplefilter("ignore", DeprecationWarning)

def child_is_connected():
    if (pid := os.fork()) == 0:
        os._exit(connection.connection is not None)
    return bool(os.waitpid(pid, 0)[1])

pid = run(backend)
assert run(lambda: [backend(), child_is_connected(), backend()]) == [pid, True, pid]
assert run(child_is_connected) is False
"""
    check(code)
