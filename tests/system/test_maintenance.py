"""The manual's procedures for a rollback, a new password and a new PostgreSQL version run each job once."""

import subprocess
from contextlib import closing, contextmanager

import pytest
import redis

from leaselib import Every, Scheduler, StoreError, open_store
from leaselib.cli import main
from tests.docs import pages
from tests.restores.backups.procedures import switch_stores
from tests.support.servers.postgres_servers import majors, postgres_server
from tests.support.servers.redis_servers import RedisServer
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.system]


class Site:
    def __init__(self):
        self.sent = []

    @contextmanager
    def scheduler(self, url):
        scheduler = Scheduler(url, jitter=0, poll_interval=0.1)
        scheduler.handler("send")(lambda mail: self.sent.append(mail))
        with closing(scheduler.store):
            yield scheduler

    def enqueue(self, url, mail):
        with self.scheduler(url) as web:
            return web.enqueue("send", kwargs={"mail": mail})

    def send(self, url, mail):
        """Enqueue a mail, and run a worker until no mail is waiting."""
        self.enqueue(url, mail)
        with self.scheduler(url) as worker, worker:
            until(lambda: all(job.finished for job in worker.find_jobs(handler="send")), "the mails")
            until(lambda: mail in self.sent, "the last mail")


def password_commands(store):
    section = pages.read("stores.md").partition("## Changing a password")[2]
    row = next(line for line in section.splitlines() if line.startswith(f"| {store}"))
    return pages.code_spans(row)


def assert_refused(url):
    with closing(open_store(url)) as store, pytest.raises(StoreError):
        store.ping()


def test_both_postgres_logins_work_during_a_change_of_password():
    create_login, new_user, parameters, disable_old_login = password_commands("PostgreSQL")
    site = Site()
    with postgres_server() as server:
        server.sql("CREATE ROLE app LOGIN PASSWORD 'OLD'", "CREATE DATABASE shop OWNER app")
        old_url = server.url("app:OLD", "shop")
        new_url = server.url(f"{new_user}:NEW", "shop") + parameters
        site.enqueue(old_url, "before")
        server.sql(create_login)
        site.send(new_url, "new process")
        site.send(old_url, "old process")
        server.sql(disable_old_login)
        site.send(new_url, "after")
        assert_refused(old_url)
    assert sorted(site.sent) == ["after", "before", "new process", "old process"]


def test_both_redis_passwords_work_during_a_change():
    add_password, remove_password = password_commands("Redis")
    site = Site()
    with RedisServer({}) as server, redis.Redis("127.0.0.1", server.port) as admin:
        admin.execute_command(*pages.example("redis.md", "ACL SETUSER", "text").replace("<password>", "OLD").split())
        old_url, new_url = (f"redis://leaselib:{password}@127.0.0.1:{server.port}" for password in ("OLD", "NEW"))
        site.enqueue(old_url, "before")
        admin.execute_command(*add_password.split())
        site.send(new_url, "new process")
        site.send(old_url, "old process")
        admin.execute_command(*remove_password.split())
        site.send(new_url, "after")
        assert_refused(old_url)
    assert sorted(site.sent) == ["after", "before", "new process", "old process"]


def move_by_dump(old, new):
    dump = new.folder / "postgres.dump"
    new.run("pg_dump", "--format=custom", "--file", dump, old.url())
    new.run("pg_restore", "--single-transaction", "--dbname", new.url(), dump)


def move_by_pg_upgrade(old, new):
    for server in (old, new):
        server.stop()
    # From version 18 on, initdb enables checksums, and pg_upgrade needs the same setting on both sides.
    subprocess.run([new._bin / "pg_checksums", "--disable", new.data], capture_output=True, check=False)
    new.run("pg_upgrade", "-b", old._bin, "-B", new._bin, "-d", old.data, "-D", new.data, "-U", "postgres")
    new.start()


@pytest.mark.parametrize("move", [move_by_dump, move_by_pg_upgrade])
def test_jobs_continue_on_a_newer_postgres(move):
    installations = [majors()[major] for major in sorted(majors())]
    site = Site()
    with (
        postgres_server(binaries=installations[0]) as old,
        postgres_server(binaries=installations[-1], options={"fsync": "on"}) as new,
    ):
        site.send(old.url(), "sent")
        site.enqueue(old.url(), "waiting")
        move(old, new)
        assert main(["check", new.url()]) == 0
        site.send(new.url(), "after")
    assert sorted(site.sent) == ["after", "sent", "waiting"]


def test_jobs_of_a_newer_release_wait_during_a_rollback(tmp_path):
    url, site = f"sqlite:///{tmp_path}/jobs.db", Site()
    with closing(open_store(url)) as store:
        newer_jobs = [
            Scheduler(store).enqueue("invite", kwargs={"mail": "new handler"}),
            Scheduler(store).enqueue("send", kwargs={"mail": "new argument", "language": "fr"}),
        ]
        with site.scheduler(url) as older, older:
            older.enqueue("send", kwargs={"mail": "old"})
            until(lambda: site.sent, "the older release's mail")
        assert [store.runs(job) for job in newer_jobs] == [[], []]

        newer = Scheduler(store, jitter=0)
        for name in ("invite", "send"):
            newer.handler(name)(lambda mail, language="en": site.sent.append(mail))
        with newer:
            until(lambda: len(site.sent) >= 3, "the newer release's mails")
    assert sorted(site.sent) == ["new argument", "new handler", "old"]


def test_return_to_the_old_store_resumes_recurring_jobs_and_repeats_no_mail(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    old_url, new_url = f"sqlite:///{tmp_path}/old.db", f"sqlite:///{tmp_path}/new.db"
    site, ticks = Site(), []

    with closing(open_store(old_url)) as store:
        store.put_job("tick", "tick", Every(seconds=1))
    site.enqueue(old_url, "enqueued in the old store")
    switch_stores(old_url, new_url)
    site.send(new_url, "sent in the new store")
    site.enqueue(new_url, "enqueued in the new store")

    returned_url = f"{old_url}?namespace=returned"
    switch_stores(new_url, returned_url)
    site.send(returned_url, "after")
    with site.scheduler(returned_url) as worker:
        worker.handler("tick")(lambda: ticks.append(True))
        with worker:
            until(lambda: ticks, "the recurring job")
    expected = ["after", "enqueued in the new store", "enqueued in the old store", "sent in the new store"]
    assert sorted(site.sent) == expected
