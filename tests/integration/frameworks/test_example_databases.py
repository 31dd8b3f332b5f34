"""The example projects keep their SQLite databases usable beside jobs, beside each other, and through an upgrade."""

import subprocess

import pytest

from tests.support.hosts.example_projects import DjangoExample, FlaskExample

pytestmark = pytest.mark.system

PRINT_STORE_URLS = """
import os, runpy, sys

for os.environ["DATABASE_URL"] in sys.argv[2:]:
    if sys.argv[1] == "django":
        print(runpy.run_path("website/settings.py")["LEASELIB"]["URL"])
    else:
        from app import create_app
        print(create_app().config["LEASELIB_URL"])
"""

# The second connection stands for a job. It does not wait for locks, so the order of events is fixed.
WRITE_BESIDE_A_JOB = """
import contextlib, sqlite3
from django.core import checks
from django.db import connection, transaction

assert checks.run_checks() == []
cursor = connection.cursor()
cursor.execute("CREATE TABLE notes AS SELECT 1 AS number")
job = sqlite3.connect("db.sqlite3", timeout=0, isolation_level=None)

with transaction.atomic():  # The admin reads a row and then saves it.
    cursor.execute("SELECT * FROM notes").fetchall()
    with contextlib.suppress(sqlite3.OperationalError):  # A real job waits here.
        job.execute("BEGIN IMMEDIATE")
    cursor.execute("UPDATE notes SET number = 2")

job.execute("BEGIN")  # A slow report keeps reading while a request writes.
job.execute("SELECT * FROM notes").fetchall()
cursor.execute("UPDATE notes SET number = 3")
"""

# The table as the first migration of `schedules` was released. Projects that copied the app have it.
RELEASED_TABLE = """
from django.core.management import call_command
from django.db import connection
from schedules.models import Schedule

call_command("migrate", "schedules", "0001")
cursor = connection.cursor()
columns = {column.name for column in connection.introspection.get_table_description(cursor, "schedules_schedule")}
assert columns == {"id", "name", "handler", "cron", "time_zone", "arguments", "enabled"}, columns
cursor.execute(
    "INSERT INTO schedules_schedule (name, handler, cron, time_zone, enabled) "
    "VALUES ('nightly', 'clear_sessions', '0 3 * * *', 'UTC', 1)"
)

call_command("migrate", "schedules")
call_command("makemigrations", "--check")
row = Schedule.objects.get()
row.full_clean()
assert (row.cron, row.interval, row.start) == ("0 3 * * *", "", None)
"""


@pytest.mark.parametrize("kind", [DjangoExample, FlaskExample])
@pytest.mark.slow
def test_each_database_in_a_folder_has_its_own_store(tmp_path, kind):
    example = kind(tmp_path / "project")
    example.write("stores.py", PRINT_STORE_URLS)
    names = ["db.sqlite3", "db.staging", "shop.prod.sqlite3", "shop.staging.sqlite3", "jobs.db"]
    databases = [f"sqlite:///{tmp_path}/{name}" for name in names]
    with_options = [f"{url}?timeout=20" for url in databases]

    output = example.run("stores.py", example.name, *databases, *with_options).splitlines()

    stores = output[: len(databases)]
    assert output[len(databases) :] == stores
    assert stores[0] == f"sqlite:///{tmp_path}/jobs.db"
    assert len(set(stores)) == len(databases)
    assert all(store != database for store, database in zip(stores, databases, strict=True))


@pytest.mark.parametrize("store_url", ["", "sqlite:///other.db"])
@pytest.mark.slow
def test_django_example_writes_beside_its_jobs_and_gets_no_notice(tmp_path, store_url):
    example = DjangoExample(tmp_path / "project")
    example.environment["LEASELIB_URL"] = store_url
    assert "leaselib." not in example.run("manage.py", "shell", "-c", WRITE_BESIDE_A_JOB)


@pytest.mark.slow
def test_schedules_app_upgrades_its_released_table(tmp_path):
    example = DjangoExample(tmp_path / "project")
    assert "Applying schedules.0002" in example.run("manage.py", "shell", "-c", RELEASED_TABLE)


@pytest.mark.parametrize("kind", [DjangoExample, FlaskExample])
def test_git_clean_keeps_the_database_and_the_store(tmp_path, kind):
    example = kind(tmp_path / "project")
    names = {"db.sqlite3", "db.sqlite3-wal", "jobs.db", "jobs.db-wal", "jobs.db-shm", "shop.sqlite3.jobs.db"}
    for name in (*names, "scratch.txt"):
        example.write(name, "")
    for command in ("init", "add .gitignore", "clean --force -d"):
        subprocess.run(["git", *command.split()], cwd=example.folder, check=True, capture_output=True)
    assert {file.name for file in example.folder.iterdir()} == {*names, ".git", ".gitignore"}
