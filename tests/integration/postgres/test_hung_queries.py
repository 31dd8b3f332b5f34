"""The manual's steps for a hang get a write done once, although its query outlives the process that sent it."""

import subprocess
import sys
from contextlib import contextmanager
from datetime import UTC, datetime

import pytest

from leaselib import At
from tests.docs import pages
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.slow]

WORKER = """
import sys, threading, psycopg, leaselib

url, mode = sys.argv[1:]
scheduler = leaselib.Scheduler(url, lease=3)

@scheduler.handler("report")
def report():
    with psycopg.connect(url, autocommit=mode == "autocommit") as connection:
        connection.execute("INSERT INTO effects VALUES ('report')")

scheduler.start()
threading.Event().wait()
"""


@contextmanager
def worker(server, mode):
    with subprocess.Popen([sys.executable, "-c", WORKER, server.url(), mode]) as process:
        try:
            yield
        finally:
            process.kill()


def waiting_writes(server):
    listed = server.sql(pages.example("hung-calls.md", "pg_stat_activity", "sql"))
    return [pid for pid, query in listed if query.startswith("INSERT INTO effects")]


@pytest.mark.parametrize(
    ("mode", "ends_query", "writes"),
    [("autocommit", True, 1), ("transaction", True, 1), pytest.param("autocommit", False, 2, id="step left out")],
)
def test_write_behind_a_lock(server, admin, store, effects, mode, ends_query, writes):
    store.put_job("report", "report", At(datetime.now(UTC)))

    with admin.transaction():
        admin.execute("LOCK TABLE effects")
        with worker(server, mode):
            (pid,) = until(lambda: waiting_writes(server), "the write to wait")
        if ends_query:
            server.sql(f"SELECT pg_terminate_backend({pid})")
            until(lambda: not waiting_writes(server), "the query to end")

    with worker(server, mode):
        until(lambda: store.runs("report")[0].status == "success", "the takeover to succeed")
    assert effects() == ["report"] * writes
