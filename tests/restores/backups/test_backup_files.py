"""The manual's commands make private and complete backups, and a command that fails destroys nothing."""

import re
import sqlite3
import stat
import time
from contextlib import closing
from pathlib import Path

import pytest

from leaselib import At, open_store
from tests.docs import pages
from tests.restores.backups.databases import ClusterDatabase, ExportFile, SQLiteDatabase
from tests.restores.backups.manual import PAGE, backup_commands, restore_commands, run_command, run_shell, section
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.system]

JOBS = sorted(f"mail-{number}" for number in range(30))


def put_jobs(url):
    with closing(open_store(url)) as store:
        for name in JOBS:
            store.put_job(name, "send", At(store.now()))


def jobs_in(url):
    with closing(open_store(url)) as store:
        return sorted(store.jobs())


def mode_of(file):
    return stat.S_IMODE(file.stat().st_mode)


def test_second_export_before_a_review_keeps_the_dropped_jobs(stack):
    url = "sqlite:///jobs.db"
    put_jobs(url)
    (export,) = (span for span in pages.code_spans(section("Reviewing the work in doubt")) if "--output" in span)
    assert run_command("leaselib restore URL --rewound", URL=url) == 0
    assert run_shell(export.replace("URL", url)).returncode == 0
    second = int(time.time())
    assert run_command("leaselib review URL --all --drop", URL=url) == 0
    until(lambda: int(time.time()) > second, "the next second")
    assert run_shell(export.replace("URL", url)).returncode == 0
    assert jobs_in(url) == []
    first, _ = sorted(Path().glob("before-review*"))
    assert run_command(f"leaselib restore URL {first}", URL=url) == 0
    assert jobs_in(url) == JOBS


def test_only_the_owner_can_read_a_backup(database, backup):
    put_jobs(database.url)
    backup.back_up()
    assert mode_of(backup.file) == 0o600

    backup.file.chmod(0o644)
    backup.back_up()
    assert mode_of(backup.file) == 0o600


def test_failed_backup_keeps_the_previous_one(database, backup):
    put_jobs(database.url)
    backup.back_up()
    good_backup = backup.file.read_bytes()
    database.make_unavailable()

    assert backup.try_backup().returncode != 0

    assert backup.file.read_bytes() == good_backup


@pytest.mark.parametrize(("commands", "source"), [(backup_commands, "jobs.db"), (restore_commands, "backup.db")])
def test_sqlite_copies_nothing_from_a_mistyped_name(stack, commands, source):
    database = SQLiteDatabase(stack)
    # An application's file has the default page size. With leaselib's own size, SQLite happens to refuse the copy.
    with closing(sqlite3.connect("jobs.db")) as connection:
        connection.execute("CREATE TABLE orders (id)")
    put_jobs(database.url)
    database.back_up()

    result = database.run(command.replace(source, "mistyped.db") for command in commands("SQLite"))

    assert result.returncode != 0
    assert jobs_in(database.url) == jobs_in(database.load_copy()) == JOBS


def test_only_the_owner_can_read_a_sqlite_store_that_a_restore_creates(stack):
    database = SQLiteDatabase(stack)
    put_jobs(database.url)
    database.back_up()
    database.set_aside()

    database.restore()

    assert mode_of(Path("jobs.db")) == 0o600


def test_export_prints_the_number_of_jobs_to_check(stack):
    url = SQLiteDatabase(stack).url
    put_jobs(url)
    shown = pages.example(PAGE, "Exported", "text")

    assert ExportFile(url).try_backup().stderr == re.sub(r"\d+ jobs in code", "0 jobs in code", shown)
    assert "Exported 0 stored jobs" in ExportFile(f"{url}?namespace=mistyped").try_backup().stderr


def test_backup_of_a_cluster_needs_only_the_node_of_its_namespace(stack):
    database = ClusterDatabase(stack)
    backup = ExportFile(database.url)
    put_jobs(database.url)
    own = database.cluster.node_of()
    database.cluster.other_node(own).kill()
    backup.back_up()
    own.kill()

    assert backup.try_backup().returncode == 1

    assert run_command(f"leaselib restore sqlite:///copy.db {backup.file}") == 0
    assert jobs_in("sqlite:///copy.db") == JOBS
