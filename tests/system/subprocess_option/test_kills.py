"""A stop raises nothing in a child, a child that is killed has used up an attempt, and none outlives its lease."""

import os
import signal
import sqlite3
from contextlib import closing
from datetime import UTC, datetime

import psutil
import pytest

from tests.support.processes import has_exited
from tests.support.waiting import until
from tests.system.subprocess_option.projects import MARKS

pytestmark = MARKS

MORE_JOBS = """
def export():
    try:
        wait_for_go()
    except BaseException as error:
        note(f"caught {error.reason}")
        raise

for attempts in (1, 2):
    handler(name=f"export{attempts}", max_attempts=attempts, lease=4, discard_on=Exception)(export)

@handler(max_attempts=2, lease=4, retry_on=Exception, tries=2, retry_delay=0.01)
def crash(how):
    note(f"started {os.getpid()}")
    os._exit(0) if how == "exit" else os.kill(os.getpid(), how)
"""


def stop(project, worker, *, signal_to_all=None):
    """Send SIGTERM to a worker, and like systemd a signal to all its processes. Return once its stop has begun."""
    for process in psutil.Process(worker.pid).children(recursive=True) if signal_to_all else ():
        process.send_signal(signal.Signals[signal_to_all])
    worker.send_signal(signal.SIGTERM)
    until(lambda: "stopping" in project.log().lower(), "the stop")


@pytest.mark.parametrize("signal_to_all", [None, "SIGTERM", "SIGINT"])
def test_stop_lets_the_child_finish(create, signal_to_all):
    project = create("script", MORE_JOBS)
    with project.worker() as worker:
        job = project.enqueue("export1")
        project.started()
        stop(project, worker, signal_to_all=signal_to_all)
        project.go()
        worker.wait(30)
    assert (project.ended(job).status, len(project.notes())) == ("success", 1)


@pytest.mark.parametrize(("attempts", "status"), [(1, "interrupted"), (2, "success")])
def test_child_that_outlasts_a_stop_is_killed_and_has_used_an_attempt(create, attempts, status):
    project = create("script", MORE_JOBS)
    with project.worker() as worker:
        job, child = project.enqueue(f"export{attempts}"), project.started()
        stop(project, worker)
        worker.wait(30)
        until(lambda: has_exited(child), "the child's end")
    project.go()
    with project.worker():
        run = project.ended(job)
    assert (run.status, run.handovers, len(project.notes())) == (status, 0, attempts)


def test_stop_kills_the_child_although_the_program_goes_on(create):
    project = create("script", MORE_JOBS + "handler(name='leased', lease=600)(export)")
    program = "from shop.jobs import *; scheduler.start(); sys.stdin.read(); scheduler.stop(0.5); time.sleep(600)"
    with project.worker("-c", program) as worker:
        job, child = project.enqueue("leased"), project.started()
        worker.stdin.close()
        until(lambda: has_exited(child), "the child's end")
    assert (project.client.store.runs(job)[0].released, len(project.notes())) == (False, 1)


def test_time_limit_during_a_stop_fails_the_run(create):
    project = create("script", MORE_JOBS + "handler(name='limited', max_runtime=6, lease=10)(export)")
    with project.worker(
        "-c", "from shop.jobs import scheduler as s, sys; s.start(); sys.stdin.read(); s.stop(60)"
    ) as worker:
        job = project.enqueue("limited")
        project.started()
        worker.stdin.close()
        run = project.ended(job)
    assert (run.status, run.attempt, project.notes()[1:]) == ("failed", 1, ["caught timeout"])


@pytest.mark.parametrize("host", ["script", "django", "flask"])
def test_child_that_the_kernel_kills_is_called_again(create, host):
    project = create(host, MORE_JOBS)
    with project.worker():
        job = project.enqueue("export2")
        os.kill(project.started(), signal.SIGKILL)
        project.go()
        run = project.ended(job)
    assert (run.status, run.attempt, run.handovers) == ("success", 2, 0)
    assert "The job's process was killed by SIGKILL" in project.log()


SLEEPING_JOB = """
@handler(max_attempts=1)
def sleep_in_query():
    note(f"started {os.getpid()}")
    statement = "SELECT pg_sleep(600)"
    if "db" in globals():
        db.session.execute(sqlalchemy.text(statement))
    else:
        connection.cursor().execute(statement)
"""


@pytest.mark.parametrize("host", ["django", "flask"])
def test_query_of_a_killed_child_ends_with_it(create, host):
    psycopg = pytest.importorskip("psycopg")
    from tests.support.servers.postgres_servers import postgres_server

    project = create(host, SLEEPING_JOB)
    with postgres_server() as server, psycopg.connect(server.url(), autocommit=True) as connection:
        info = connection.info
        database = {"NAME": info.dbname, "USER": info.user, "HOST": info.host, "PORT": info.port}
        if host == "django":
            database |= {"ENGINE": "django.db.backends.postgresql", "PASSWORD": info.password}
            with (project.folder / "settings.py").open("a") as settings:
                print(f"DATABASES = {{'default': {database}}}", file=settings)
        else:
            factory, url = project.folder / "factory.py", "postgresql+psycopg:" + server.url().partition(":")[2]
            setup = f"app.config['SQLALCHEMY_DATABASE_URI'] = {url!r}; db.init_app(app)"
            factory.write_text(factory.read_text().replace("db.init_app(app)", setup))

        def is_waiting():
            return connection.execute("SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep'").rowcount > 0

        with project.worker():
            project.enqueue("sleep_in_query")
            until(is_waiting, "the query", within_s=60)
            os.kill(project.started(), signal.SIGKILL)
            until(lambda: not is_waiting(), "the end of the query")


@pytest.mark.parametrize("how", ["exit", 9])
def test_child_that_always_crashes_uses_up_its_attempts_and_gets_no_later_try(create, how):
    project = create("script", MORE_JOBS)
    with project.worker():
        run = project.run("crash", how=how)
    assert (run.status, len(project.children())) == ("interrupted", 2)


@pytest.mark.parametrize("fault", ["SIGKILL", "SIGSTOP"])
def test_child_of_a_dead_or_frozen_instance_is_gone_before_the_takeover(create, fault):
    project = create("script", MORE_JOBS)
    with project.worker() as worker:
        job, child = project.enqueue("export2"), project.started()
        worker.send_signal(signal.Signals[fault])
        until(lambda: has_exited(child), "the child's end")
        assert project.client.store.now() < project.client.store.runs(job)[0].lease_end
        project.go()
        with project.worker():
            run = project.ended(job)
    assert (run.status, run.attempt, len(project.notes())) == ("success", 2, 2)


def test_child_is_killed_before_a_lease_that_cannot_be_renewed_expires(create):
    project = create("script", MORE_JOBS)
    with project.worker():
        job, child = project.enqueue("export2"), project.started()
        with closing(sqlite3.connect(project.folder / "jobs.db", timeout=20)) as blocker:
            blocker.execute("BEGIN IMMEDIATE")
            lease_end = project.client.store.runs(job)[0].lease_end
            until(lambda: has_exited(child), "the child's end")
            assert datetime.now(UTC) < lease_end
        project.go()
        run = project.ended(job)
    assert (run.status, run.attempt, len(project.notes())) == ("success", 2, 2)
