"""`enqueue`, `put_jobs` and an operator's actions with the caller's own connection."""

import sqlite3
from contextlib import closing
from datetime import UTC, datetime, timedelta

import pytest

from leaselib import At, ConfigurationError, Every, Scheduler, SQLiteStore

START = datetime(2030, 1, 1, tzinfo=UTC)
SOON = At(START + timedelta(minutes=1))


def test_job_follows_the_transaction_of_a_connection(tmp_path):
    scheduler = Scheduler(tmp_path / "app.db")
    with scheduler.store, closing(sqlite3.connect(tmp_path / "app.db")) as connection:
        scheduler.store.ping()
        kept = scheduler.enqueue("export", connection=connection)
        assert scheduler.view(kept) is None
        connection.commit()
        discarded = scheduler.enqueue("export", connection=connection)
        connection.rollback()
        assert [scheduler.view(kept).state, scheduler.view(discarded)] == ["waiting", None]


@pytest.mark.parametrize("commit", [True, False])
def test_batches_and_pauses_follow_the_callers_transaction(tmp_path, commit):
    scheduler = Scheduler(tmp_path / "app.db")
    scheduler.store.ping()
    with closing(scheduler.store), closing(sqlite3.connect(tmp_path / "app.db")) as connection:
        scheduler.put_jobs([(name, "send", SOON) for name in "ab"], connection=connection)
        scheduler.pause("a", connection=connection)
        scheduler.pause("b", connection=connection)
        scheduler.resume("b", connection=connection)
        scheduler.pause(handler="other", connection=connection)
        assert scheduler.get_job("a", connection=connection).paused
        connection.commit() if commit else connection.rollback()
        assert {job.name: job.paused for job in scheduler.find_jobs()} == ({"a": True, "b": False} if commit else {})
        assert (len(scheduler.store.paused_handlers()), len(scheduler.store.audit_log())) == (commit, 4 * commit)


def test_no_names_are_searched_during_the_callers_transaction(tmp_path):
    with (
        closing(SQLiteStore(tmp_path / "jobs.db")) as store,
        closing(sqlite3.connect(tmp_path / "jobs.db")) as connection,
    ):
        store.put_job("report", "remind", Every(hours=1))
        connection.execute("BEGIN IMMEDIATE")
        with pytest.raises(ConfigurationError, match=r"no job 'reprot'\. Check the name\.$"):
            store.pause("reprot", connection=connection)
