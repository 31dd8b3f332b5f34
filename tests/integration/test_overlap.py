"""A backlog runs once on a real store, whether or not the instance works while the store executes a batch."""

import socket
from collections import Counter
from types import SimpleNamespace

import pytest

from leaselib import At, Scheduler, StoredJob, open_store
from leaselib._engine.core import Coordinator
from leaselib._engine.core.overlap import Overlap
from leaselib._engine.runtime.workers import Workers
from leaselib._leases.requests import Ping
from leaselib._util.patience import Patience
from leaselib.errors import StoreError
from leaselib.stores._connection import Deadline
from leaselib.stores.redis._transport.topology import SentinelTopology
from tests.support.waiting import until

JOBS = 300


@pytest.fixture
def released(monkeypatch):
    """Make every server count as near, and return a list that gets an item for each following batch."""
    released = []
    create, release = Overlap.__init__, Coordinator.release_following

    def ignore_the_machines_load(overlap, core):
        create(overlap, core)
        overlap._max_round_trip_ms = 60_000

    monkeypatch.setattr(Overlap, "__init__", ignore_the_machines_load)
    monkeypatch.setattr(Coordinator, "release_following", lambda *args: released.append(1) or release(*args))
    return released


def run_backlog(store):
    calls = Counter()
    scheduler = Scheduler(store, max_workers=20, jitter=0)
    scheduler.handler("mail")(lambda ctx: calls.update([ctx.job]))
    scheduler.put_jobs(StoredJob(f"mail:{number}", "mail", At(store.now())) for number in range(JOBS))
    with scheduler:
        until(lambda: len(calls) == JOBS, "the backlog")
    assert set(calls.values()) == {1}
    assert {scheduler.view(name).state for name in calls} == {"success"}


def test_backlog_runs_once_and_only_a_server_gets_following_batches(store, released):
    run_backlog(store)
    assert bool(released) == store._has_server


@pytest.mark.system
@pytest.mark.parametrize("store_name", ["redis", "postgres"])
def test_internal_error_between_two_batches_loses_neither(store, released, monkeypatch, caplog):
    errors = [RuntimeError("a bug")]
    release, wait = Coordinator.release_following, Workers.wait_for_quick_runs

    def withhold_the_first(*args):
        coordinator, following, previous, _, now_ms = args
        outage = [StoreError("gone", transient=True)] * len(previous.requests)
        return release(*args) if released else release(coordinator, following, previous, outage, now_ms)

    def fail_once(*args):
        if released and errors:
            raise errors.pop()
        wait(*args)

    monkeypatch.setattr(Coordinator, "release_following", withhold_the_first)
    monkeypatch.setattr(Workers, "wait_for_quick_runs", fail_once)
    run_backlog(store)
    assert "a bug" in caplog.text


@pytest.mark.parametrize(
    "url",
    ["redis://:secret@127.0.0.1:{}", "postgresql://user@127.0.0.1:{}/db"],
    ids=["Redis", "PostgreSQL"],
)
def test_previous_batch_does_not_wait_for_a_connection_that_hangs(url):
    work = []
    with socket.create_server(("127.0.0.1", 0)) as silent, open_store(url.format(silent.getsockname()[1])) as store:
        connection = store.open_connection()
        with Patience(meanwhile=lambda: work.append("done")):
            (response,) = connection.execute([Ping()], 0.05)
    assert (response.transient, work) == (True, ["done"])


def test_previous_batch_does_not_wait_for_a_sentinel(monkeypatch):
    steps = []
    topology = SentinelTopology.__new__(SentinelTopology)
    monkeypatch.setattr(topology, "_find_primary", lambda *_: steps.append("sentinel"))
    with Patience(meanwhile=lambda: steps.append("work")):
        topology.is_current(SimpleNamespace(verify_after_ns=0, address=None), Deadline(1))
    assert steps == ["work", "sentinel"]
