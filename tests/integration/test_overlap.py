"""A backlog runs once on a real store, whether or not the instance works while the store executes a batch."""

from collections import Counter
from datetime import UTC, datetime

from leaselib import At, Scheduler, StoredJob
from leaselib._core import Coordinator
from leaselib._core.overlap import Overlap
from tests.support.waiting import until

JOBS = 300


def test_backlog_runs_once_and_only_a_server_gets_following_batches(store, monkeypatch):
    calls, released = Counter(), []
    create, release = Overlap.__init__, Coordinator.release_following

    def ignore_the_machines_load(overlap, core):
        create(overlap, core)
        overlap._max_round_trip_ms = 60_000

    monkeypatch.setattr(Overlap, "__init__", ignore_the_machines_load)
    monkeypatch.setattr(Coordinator, "release_following", lambda *args: released.append(1) or release(*args))
    scheduler = Scheduler(store, max_workers=20, jitter=0)
    scheduler.handler("mail")(lambda ctx: calls.update([ctx.job]))
    scheduler.put_jobs(StoredJob(f"mail:{number}", "mail", At(datetime.now(UTC))) for number in range(JOBS))
    with scheduler:
        until(lambda: len(calls) == JOBS, "the backlog")
    assert set(calls.values()) == {1}
    assert {scheduler.view(name).state for name in calls} == {"success"}
    assert bool(released) == (store._has_server and not store.sharded)
