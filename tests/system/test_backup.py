"""The manual's procedures for a restore lose no work, and repeat none."""

import re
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


def section(heading):
    return pages.read("stores.md").partition(f"# {heading}\n")[2].partition("\n#")[0]


def run_command(command, **placeholders):
    return main([placeholders.get(word, word) for word in shlex.split(command)[1:]])


def run_section(heading, **placeholders):
    """Run the commands in a section's code blocks, and return their exit codes."""
    commands = re.findall(r"^ *(leaselib [a-z]+ [A-Za-z_:/.]+.*)$", section(heading), re.MULTILINE)
    return [run_command(command, **placeholders) for command in commands]


def run_span(heading, containing, **placeholders):
    (command,) = (span for span in pages.code_spans(section(heading)) if containing in span)
    assert run_command(command, **placeholders) == 0


def follow_manual(containing, url):
    for command in pages.example("stores.md", containing, "shell").splitlines():
        assert run_command(command, URL=url) == 0


def count_ended_runs(store, job):
    return sum(run.status != "running" for run in store.runs(job))


class MailSite:
    """A site whose mails are named after what happens to them around the backup."""

    SENT = ("sent before", "sent since", "sent since, and expired", "new and sent")
    WAITING = ("waiting", "waiting for a retry", "new and waiting", "new and waiting for a retry")

    def __init__(self, url):
        self.url = url
        self.sent = []
        self.names = {}
        self.server_is_down = False

    @contextmanager
    def scheduler(self):
        scheduler = Scheduler(self.url, jitter=0, poll_interval=0.1)

        @scheduler.handler
        def send(ctx, mail):
            with ctx.retry_later(on=OSError, tries=3, delay="1h"):
                if self.server_is_down:
                    raise OSError
                self.sent.append(mail)

        with closing(scheduler.store):
            yield scheduler

    def enqueue(self, *mails):
        with self.scheduler() as web:
            for mail in mails:
                self.names[mail] = web.enqueue("send", kwargs={"mail": mail}, delay="1d")

    def delete(self, *mails):
        with self.scheduler() as web:
            for mail in mails:
                assert web.delete_job(self.names[mail])

    def work(self, *mails, server_is_down=False):
        """Make those of these mails due that are waiting, and run a worker until it has tried them."""
        self.server_is_down = server_is_down
        with self.scheduler() as worker:
            store = worker.store
            jobs = [store.get_job(self.names[mail]) for mail in mails]
            waiting = [job.name for job in jobs if job is not None and not job.finished]
            earlier_runs = {name: count_ended_runs(store, name) for name in waiting}
            for name in waiting:
                store.reschedule(name, At(store.now() + timedelta(seconds=0.3)))
            with worker:
                until(lambda: all(count_ended_runs(store, name) > earlier_runs[name] for name in waiting), "the mails")

    def live_through(self, back_up):
        self.enqueue(
            "sent before", "sent since", "sent since, and expired", "waiting", "waiting for a retry", "deleted"
        )
        self.work("sent before")
        self.work("waiting for a retry", server_is_down=True)
        back_up()
        self.enqueue("new and sent", "new and waiting", "new and waiting for a retry")
        self.work("sent since", "sent since, and expired", "new and sent")
        self.work("new and waiting for a retry", server_is_down=True)
        self.delete("deleted", "sent since, and expired")
        assert sorted(self.sent) == sorted(self.SENT)

    def send_the_rest(self):
        self.work(*self.names)
        return sorted(self.sent)


def test_each_mail_is_sent_once_across_a_restore(cluster_store, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with STORES[cluster_store](tmp_path) as (url, back_up, restore):
        site = MailSite(url)
        site.live_through(back_up)

        assert run_section("Before a restore", URL=url) == [0]
        restore()
        site.url = f"{url}?namespace=restored"
        assert run_section("After a restore", URL=url, NEW_URL=site.url) == [0, 0, 0]

        assert site.send_the_rest() == sorted(site.SENT + site.WAITING)


def test_each_mail_is_sent_once_across_a_restore_without_an_export(cluster_store, tmp_path, capsys):
    steps = "Restoring without an export"
    with STORES[cluster_store](tmp_path) as (url, back_up, restore):
        site = MailSite(url)
        site.live_through(back_up)

        restore()
        follow_manual("cancel URL", url)
        capsys.readouterr()
        run_span(steps, "status", URL=url, NAME="send")
        listed = re.findall(r'arguments {"mail": "(.*)"}', capsys.readouterr().out)
        for mail in set(listed) - set(site.WAITING):
            run_span(steps, "delete", URL=url, JOB=site.names[mail])
        site.enqueue(*set(site.WAITING) - set(listed))
        assert run_section(steps, URL=url) == [0]

        assert site.send_the_rest() == sorted(site.SENT + site.WAITING)


def test_deleted_mail_is_recovered_from_a_backup(cluster_store, tmp_path, monkeypatch, capsys):
    steps = "Recovering deleted jobs"
    monkeypatch.chdir(tmp_path)
    backup_url = "sqlite:///elsewhere.db"

    def back_up_and_restore_elsewhere():
        assert main(["export", url, "--output", "copy.jsonl"]) == 0
        assert main(["import", backup_url, "copy.jsonl"]) == 0

    with STORES[cluster_store](tmp_path) as (url, _, _):
        site = MailSite(url)
        site.live_through(back_up_and_restore_elsewhere)

        assert run_section(steps, URL=url, BACKUP_URL=backup_url) == [0, 0, 1, 0]
        listed = re.findall(r'arguments {"mail": "(.*)"}', capsys.readouterr().out)
        assert sorted(listed) == ["deleted", "sent since, and expired"]
        site.delete("sent since, and expired")
        run_span(steps, "resume", URL=url)

        assert site.send_the_rest() == sorted([*site.SENT, *site.WAITING, "deleted"])


def test_deleted_mail_is_recovered_during_a_restore(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with sqlite_store(tmp_path) as (url, back_up, restore):
        site = MailSite(url)
        site.live_through(back_up)
        run_section("Before a restore", URL=url)
        restore()
        site.url = f"{url}?namespace=restored"
        run_section("After a restore", URL=url, NEW_URL=site.url)

        advice = re.search(r"use `(\w+)` for\s+`(\w+)`, and your old URL for `(\w+)`", section("After a restore"))
        new_name, target, source = advice.groups()
        urls = {target: {"NEW_URL": site.url}[new_name], source: url}
        run_section("Recovering deleted jobs", **urls)
        site.delete("sent since, and expired")
        run_span("Recovering deleted jobs", "resume", **urls)

        assert site.send_the_rest() == sorted([*site.SENT, *site.WAITING, "deleted"])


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

    assert remedy is None or remedy in section("Restoring without an export")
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
