"""The manual's restore procedure, with a backup that was taken while a job was running."""

import shlex
import shutil
import sqlite3
import subprocess
import threading
from contextlib import closing, contextmanager
from datetime import timedelta
from functools import partial

import pytest

from leaselib import At, Scheduler, open_store
from leaselib.cli import main
from tests.docs import pages
from tests.support.postgres_schemas import run_released_script
from tests.support.postgres_servers import postgres_server
from tests.support.redis_servers import RedisServer
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.system]


@contextmanager
def sqlite_store(folder):
    def copy(source, target):
        """Use the backup API, as the sqlite3 shell's .backup and .restore do. The shell may not be installed."""
        with closing(sqlite3.connect(folder / source)) as old, closing(sqlite3.connect(folder / target)) as new:
            old.backup(new)

    yield f"sqlite:///{folder}/jobs.db", lambda: copy("jobs.db", "backup.db"), lambda: copy("backup.db", "jobs.db")


@contextmanager
def postgres_store(folder):
    with postgres_server() as server:
        server.sql("CREATE DATABASE shop")

        yield (
            server.url(database="shop"),
            partial(run_from_manual, server, "pg_dump"),
            partial(restore_postgres, server),
        )


def run_from_manual(server, *tools):
    """Run the manual's commands for these tools in order."""
    for command in pages.code_spans(pages.read("stores.md")):
        if command.startswith(tools):
            tool, *arguments = shlex.split(command)
            server.run(tool, "-h", "127.0.0.1", "-p", str(server.port), "-U", "postgres", *arguments)


def restore_postgres(server):
    run_from_manual(server, "psql ", "pg_restore ")


@contextmanager
def redis_store(folder):
    with RedisServer({"appendonly": "no", "repl-diskless-sync": "no"}) as server:

        def back_up():
            client = server.program.path.with_name(server.program.path.name.replace("server", "cli"))
            subprocess.run([client, "-p", str(server.port), "--rdb", folder / "backup.rdb"], check=True)

        def restore():
            server.kill()
            shutil.copy(folder / "backup.rdb", server.folder / "dump.rdb")
            server.start()

        yield server.url(), back_up, restore


STORES = {"sqlite": sqlite_store, "postgres": postgres_store, "redis": redis_store}


def follow_manual(containing, url):
    for line in pages.example("stores.md", containing, "shell").splitlines():
        assert main([url if word == "URL" else word for word in shlex.split(line)[1:]]) == 0


def test_completed_runs_do_not_start_again_after_a_restore(cluster_store, tmp_path):
    starts, release = [], threading.Event()

    def work(ctx):
        starts.append(ctx.job)
        release.wait(60)

    def make_scheduler():
        scheduler = Scheduler(url, lease=2, heartbeat=0.4, jitter=0, catch_up=3600)
        scheduler.add(work, At(slot), name="in code")
        scheduler.handler("work")(work)
        return scheduler

    def statuses(store):
        return [run.status for job in ("in code", "stored") for run in store.runs(job)]

    with STORES[cluster_store](tmp_path) as (url, back_up, restore):
        with closing(Scheduler(url).store) as store:
            slot = store.now()
            store.put_job("stored", "work", At(slot))
        with make_scheduler() as scheduler:
            until(lambda: len(starts) == 2, "both runs to start")
            back_up()
            release.set()
            until(lambda: statuses(scheduler.store) == ["success"] * 2, "both runs to complete")

        restore()
        follow_manual("cancel URL", url)
        with make_scheduler() as scheduler:
            follow_manual("resume URL", url)
            until(lambda: "running" not in statuses(scheduler.store), "the restored runs to end")
            assert statuses(scheduler.store) == ["failed"] * 2
    assert sorted(starts) == ["in code", "stored"]


@pytest.mark.parametrize(("remedy", "repeated"), [("wait", []), ("catch_up=0", []), (None, ["new"])])
def test_job_that_is_newer_than_the_backup_does_not_repeat_its_slot(tmp_path, remedy, repeated):
    starts = []

    def make_scheduler(**jobs):
        scheduler = Scheduler(url, jitter=0)
        for name, (slot, catch_up) in jobs.items():
            scheduler.add(lambda ctx: starts.append(ctx.job), At(slot), name=name, catch_up=catch_up)
        return scheduler

    assert remedy is None or remedy in pages.read("stores.md").partition("To restore safely")[2].partition("\n## ")[0]
    with sqlite_store(tmp_path) as (url, back_up, restore), closing(open_store(url)) as store:
        slot = store.now()
        back_up()
        with make_scheduler(new=(slot, 3600)):
            until(lambda: starts, "the first run")
        stopped = store.now()
        starts.clear()

        restore()
        follow_manual("cancel URL", url)
        catch_up = {"wait": 1, "catch_up=0": 0, None: 3600}[remedy]
        if remedy == "wait":
            until(lambda: store.now() > stopped + timedelta(seconds=catch_up), "catch_up to pass")
        # The slot of `later` came during the downtime. Its run shows that the instance has planned its jobs.
        with make_scheduler(new=(slot, catch_up), later=(stopped, 3600)):
            follow_manual("resume URL", url)
            until(lambda: {"later", *repeated} <= set(starts), "the catch-up")
    assert sorted(starts) == ["later", *repeated]


def test_postgres_backups_from_before_an_upgrade_are_restored():
    with postgres_server() as server, closing(open_store(server.url(database="shop"))) as store:
        server.sql("CREATE DATABASE shop")
        for version in (7, 8):
            with server.admin("shop") as admin:
                admin.execute("DROP SCHEMA IF EXISTS leaselib CASCADE")
                run_released_script(admin, version)
                admin.execute("""INSERT INTO leaselib.jobs VALUES ('default', 'before', 0, NULL, 0, '{"since": 1}')""")
            run_from_manual(server, "pg_dump")
            store.put_job("after", "work", At(store.now()))
            restore_postgres(server)
            assert store.jobs() == ["before"]
