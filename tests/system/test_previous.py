"""`ctx.previous` on the real stores."""

import sqlite3
from contextlib import closing

import pytest

from leaselib import Scheduler
from tests.support.waiting import until

pytestmark = pytest.mark.system


def run_to_end(scheduler, count):
    assert scheduler.run_now("export") == "won"
    until(lambda: sum(run.status != "running" for run in scheduler.store.runs("export")) == count, "the run has ended")
    until(lambda: not scheduler.running, "the handler has returned")


def test_failures_are_passed_over(cluster_url):
    seen = []
    scheduler = Scheduler(cluster_url, handle_sigterm=False, catch_up=0)

    @scheduler.every(days=3000)
    def export(ctx):
        seen.append(ctx.previous and ctx.previous.result)
        if len(seen) in (2, 3):
            raise ConnectionError
        return len(seen)

    with closing(scheduler.store), scheduler:
        for count in range(1, 6):
            run_to_end(scheduler, count)
    assert seen == [None, 1, 1, 1, 4]


def test_run_that_finished_in_a_transaction_counts_and_can_read_inside_it(tmp_path):
    seen = []
    scheduler = Scheduler(tmp_path / "jobs.db", handle_sigterm=False, catch_up=0)

    @scheduler.every(days=3000)
    def export(ctx):
        with closing(sqlite3.connect(tmp_path / "jobs.db")) as connection, connection:
            connection.execute("BEGIN IMMEDIATE")
            ctx.finish(connection)
            seen.append((ctx.slot, ctx.previous and ctx.previous.slot))

    with closing(scheduler.store), scheduler:
        run_to_end(scheduler, 1)
        run_to_end(scheduler, 2)
    assert [previous for _, previous in seen] == [None, seen[0][0]]
