"""Servers that are killed, frozen or read-only, and unreliable networks."""

import itertools
import statistics
import time
from contextlib import contextmanager, suppress
from functools import partial

import pytest
import tenacity

from leaselib import Every, Scheduler, StoreError
from leaselib._leases.requests import Purge
from tests.support.plugins.deadlines import deadline
from tests.support.servers.postgres_servers import pgbouncer, postgres_server
from tests.support.stores.sql_stores import (
    MS,
    background_load,
    current_slot,
    raises_transient,
    record_events,
    start_run,
    wait_for_increase,
)
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.system]

TIMEOUT_TOLERANCE_S = 2.0


def resend(operation, *arguments):
    """Repeat an operation after transient errors, as a scheduler does."""
    retrying = tenacity.Retrying(
        retry=tenacity.retry_if_exception(lambda error: isinstance(error, StoreError) and error.transient),
        stop=tenacity.stop_after_delay(20),
        wait=tenacity.wait_fixed(0.05),
    )
    return retrying(operation, *arguments)


def assert_fails_in_time(operation, timeout, match=None):
    started = time.monotonic()
    with raises_transient(match):
        operation(timeout=timeout)
    with deadline():
        assert time.monotonic() - started < timeout + TIMEOUT_TOLERANCE_S


def terminate_sessions(server):
    pids = server.sql("SELECT pid FROM pg_stat_activity WHERE application_name = 'leaselib'")
    server.sql(*(f"SELECT pg_terminate_backend({pid})" for (pid,) in pids))
    until(lambda: set(pids).isdisjoint(server.sql("SELECT pid FROM pg_stat_activity")), "the sessions to end")


def test_acknowledged_claims_survive_a_server_crash(server, store):
    slot = start_run(store)
    won = set()

    def claim(_, number):
        with suppress(StoreError):
            response = store.claim("load", slot + number * MS, f"t{number}", "r", overlap="allow", timeout=1)
            if response.outcome == "won":
                won.add((response.run.slot, response.run.token))

    with background_load(claim):
        until(lambda: len(won) > 50)
        server.kill()
        assert_fails_in_time(partial(store.heartbeat, "job", slot, "t1", 30), 1)
        server.start()
        assert resend(store.finish, "job", slot, "t1", "success")
    assert won <= {(run.slot, run.token) for run in store.runs("load", limit=100_000)}


def test_every_operation_times_out_on_a_frozen_server(server, store, make_store):
    slot = start_run(store)
    fence = store.get("job", slot).fence
    unconnected = make_store(server.url())
    operations = [
        partial(store.heartbeat, "job", slot, "t1", 30),
        partial(store.claim, "other", slot, "t2", "r"),
        unconnected.now,
        unconnected.create_schema,
        unconnected.diagnose,
    ]
    with server.frozen():
        for operation, timeout in itertools.product(operations, (0.05, 0.4)):
            assert_fails_in_time(operation, timeout, "within")
    assert store.claim("other", slot, "t2", "r").outcome == "won"
    resent = store.claim("job", slot, "t1", "r")
    assert (resent.outcome, resent.run.fence) == ("won", fence)


def test_terminated_idle_session_is_replaced_without_an_error(server, store):
    slot = start_run(store)
    for _ in range(5):
        terminate_sessions(server)
        assert store.heartbeat("job", slot, "t1", 30)


def test_each_run_happens_once_while_sessions_are_terminated(server, store):
    first_slot = current_slot(store)

    def complete_run(worker, number):
        attempt = (f"job{worker}", first_slot + number * MS, f"t{number}")
        response = resend(store.claim, *attempt, "r")
        assert (response.outcome, response.run.attempt) == ("won", 1)
        assert resend(store.heartbeat, *attempt, 30)
        assert resend(store.finish, *attempt, "success")

    with background_load(complete_run, workers=3) as completed:
        for _ in range(15):
            terminate_sessions(server)
            wait_for_increase(lambda: sum(completed), 4)
        until(lambda: all(completed))
    assert server.sql("SELECT DISTINCT status, attempt FROM leaselib.runs") == [("success", 1)]


@pytest.mark.slow
def test_scheduler_runs_other_jobs_on_time_while_one_is_locked(server, store, app_connection):
    scheduler = Scheduler(store, lease=15, heartbeat=0.5, catch_up=0, jitter=0, max_late=30)
    starts = {"free": [], "locked": []}
    scheduler.on("start", lambda event: starts[event.job].append(event))
    errors = record_events(scheduler, "store_error")
    failures = record_events(scheduler, "failed", "lost")
    for job in starts:
        scheduler.add(lambda ctx: ctx.check(), Every(seconds=0.5), name=job)
    with scheduler:
        until(lambda: starts["locked"])
        terminate_sessions(server)
        app_connection.execute("SELECT FROM leaselib.jobs WHERE job = 'locked' FOR UPDATE")
        starts["free"].clear()
        until(lambda: len(starts["free"]) >= 6)
        until(lambda: any(event.job == "locked" for event in errors), "the lock to be reported")
        delays_s = [(event.at - event.slot).total_seconds() for event in starts["free"]]
        app_connection.rollback()
        wait_for_increase(lambda: len(starts["locked"]), 1)
    with deadline():
        assert statistics.median(delays_s) < 0.5
    assert failures == []


@contextmanager
def read_only(server):
    """Make a running server refuse writes, without ending its sessions."""
    server.reconfigure("default_transaction_read_only", "on")
    try:
        yield
    finally:
        server.reconfigure("default_transaction_read_only", "off")


def test_read_only_server_refuses_writes_until_it_recovers(server, store):
    slot = start_run(store)
    with read_only(server):
        for write in (partial(store.heartbeat, "job", slot, "t1", 30), store.probe):
            with raises_transient(r"25006.*List every host"):
                write()
        assert [run.token for run in store.unfinished(["job"])] == ["t1"]
    assert store.finish("job", slot, "t1", "success")


@pytest.mark.parametrize("first_call", ["ping", "jobs"], ids=["one request fails", "the whole batch fails"])
def test_store_leaves_a_server_that_turns_read_only_without_a_restart(server, make_store, first_call):
    """Unlike ping(), jobs() creates no namespace, so the next write fails before any request is executed."""
    with postgres_server() as successor:
        store = make_store(f"postgresql://postgres@127.0.0.1:{server.port},127.0.0.1:{successor.port}/postgres")
        getattr(store, first_call)()
        with read_only(server):
            with raises_transient("25006"):
                store.probe()
            start_run(store)
        assert successor.sql("SELECT job FROM leaselib.runs") == [("job",)]


def test_blocked_writes_do_not_accumulate_sessions(server, make_store, app_connection):
    store = make_store(server.url(application_name="probing"))
    epoch = store.ping().epoch
    app_connection.execute("SELECT FROM leaselib.namespaces FOR UPDATE")
    for _ in range(4):
        with raises_transient("55P03"):
            store.probe()
    assert server.sql("SELECT count(*) FROM pg_stat_activity WHERE application_name = 'probing'") == [(1,)]
    app_connection.rollback()
    assert store.probe().epoch == epoch


def test_lock_on_the_namespace_is_not_blamed_on_a_malformed_job(server, store, app_connection):
    start_run(store)
    server.sql("UPDATE leaselib.runs SET past = '[5]'")
    scheduler = Scheduler(store)
    errors = record_events(scheduler, "store_error")
    scheduler.add(print, Every(days=36_500), name="job")
    with scheduler:
        until(lambda: errors, "the malformed job is reported")
        app_connection.execute("SELECT FROM leaselib.namespaces FOR UPDATE")
        with read_only(server):  # After an outage, the instance tests the store by writing to the locked row.
            with suppress(StoreError):
                scheduler.run_now("job")
            until(lambda: not scheduler.health().store_reachable, "the outage is noticed")
        error = until(lambda: "55P03" in (text := scheduler.health().store_error or "") and text, "a write is blocked")
        app_connection.rollback()
    assert "Job 'job'" not in error


def test_store_recovers_after_pgbouncer_is_paused_or_restarted(server, make_store):
    with pgbouncer(server) as bouncer:
        store = make_store(bouncer.url())
        slot = start_run(store)
        heartbeat = partial(store.heartbeat, "job", slot, "t1", 30)
        bouncer.console("PAUSE")
        assert_fails_in_time(heartbeat, 0.5, "did not respond")
        bouncer.console("RESUME")
        assert heartbeat()
        bouncer.stop()
        assert_fails_in_time(heartbeat, 1)
        bouncer.start()
        assert store.finish("job", slot, "t1", "success")


def test_request_can_be_resent_after_its_response_is_lost(proxy, proxied_store):
    store = proxied_store
    slot = current_slot(store)

    def send_twice(operation, *arguments, **options):
        proxy.drop_answer()
        with raises_transient():
            operation(*arguments, **options)
        return operation(*arguments, **options)

    first = send_twice(store.claim, "job", slot, "t1", "r")
    assert (first.outcome, first.run.attempt) == ("won", 1)
    assert send_twice(store.heartbeat, "job", slot, "t1", 30, "[1]")
    assert send_twice(store.release, "job", slot, "t1")
    second = send_twice(store.claim, "job", slot, "t2", "r", takeover_of=1)
    assert (second.outcome, second.run.attempt, second.run.handovers) == ("won", 2, 1)
    assert send_twice(store.finish, "job", slot, "t2", "failed", "error")
    proxy.drop_answer()
    with raises_transient():
        store.purge("job")
    assert store.runs("job"), "a purge that cannot name what it drops should delete nothing"
    assert send_twice(store.send_request, Purge("job", False), 10) == 0, "the first purge should have deleted the run"


def test_stalled_or_trickling_network_times_out(proxy, proxied_store):
    claim = partial(proxied_store.claim, "job", current_slot(proxied_store), "t1", "r")
    proxy.hold()
    assert_fails_in_time(claim, 0.3, "did not respond")
    assert_fails_in_time(claim, 0.3, "Could not connect")
    proxy.go_on()
    assert resend(claim).run.attempt == 1

    proxy.answers.slice_size = 1
    proxy.answers.slice_pause = 0.02
    assert_fails_in_time(claim, 0.5)
    proxy.answers.slice_size = 0
    proxy.answers.slice_pause = 0
    assert claim().outcome == "won"
