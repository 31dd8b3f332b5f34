"""Connection counts, connection limits, PgBouncer and fork()."""

import gc
import multiprocessing
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from functools import partial

import psycopg
import pytest

from leaselib import Every, Scheduler
from leaselib._leases.requests import Heartbeat
from leaselib._util.clock import to_ms
from leaselib.stores.postgres import grants_sql
from tests.support.servers.postgres_servers import pgbouncer
from tests.support.stores.sql_stores import (
    MS,
    RARELY,
    background_load,
    current_slot,
    in_threads,
    raises_transient,
    record_events,
    start_run,
    wait_for_increase,
)
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.system]


def session_ids(server, application):
    return {pid for (pid,) in server.sql(f"SELECT pid FROM pg_stat_activity WHERE application_name = '{application}'")}


def test_idle_scheduler_uses_one_connection(server):
    with ExitStack() as stack:
        for _ in range(20):
            scheduler = Scheduler(server.url(application_name="idle"))
            scheduler.add(lambda: None, RARELY, name="job")
            stack.enter_context(scheduler)
            until(lambda scheduler=scheduler: scheduler.health().store_reachable)
        assert len(session_ids(server, "idle")) == 20
    until(lambda: not session_ids(server, "idle"), "the connections to close")


def test_busy_scheduler_uses_two_connections(server):
    scheduler = Scheduler(server.url(application_name="busy"), max_workers=32, heartbeat=0.2, jitter=0)
    successes = record_events(scheduler, "success")
    for number in range(40):
        scheduler.add(lambda ctx: ctx.signal.wait(0.5), Every(seconds=0.5), name=f"job{number}")
    peak = 0
    with scheduler:
        while len(successes) < 100:
            peak = max(peak, len(session_ids(server, "busy")))
    assert peak == 2


def test_direct_calls_respect_max_connections(server, make_store):
    store = make_store(server.url(application_name="direct"), max_connections=2)
    with background_load(lambda *_: store.probe(), workers=12):
        until(lambda: len(session_ids(server, "direct")) == 2)
        assert max(len(session_ids(server, "direct")) for _ in range(20)) == 2

    def pool_is_exhausted():
        with raises_transient() as caught:
            store.ping(timeout=0.05)
        return "max_connections" in str(caught.value)

    with ThreadPoolExecutor() as pool, server.frozen():
        pings = [pool.submit(store.ping, timeout=60) for _ in range(2)]
        until(pool_is_exhausted)
    assert len({ping.result().epoch for ping in pings}) == 1


@contextmanager
def full_server(server, role):
    """Occupy every connection that is still available to the role."""
    # A session that the tests have closed can take a moment to end, and would then free a connection.
    test_sessions = "SELECT 1 FROM pg_stat_activity WHERE backend_type = 'client backend' AND application_name = ''"
    with server.admin() as admin, ExitStack() as connections:
        until(lambda: admin.execute(test_sessions).rowcount == 1, "the closed sessions to end")
        with suppress(psycopg.OperationalError):
            while True:
                connections.enter_context(psycopg.connect(server.url(role)))
        yield


def test_connection_limit_error_is_transient(server, store, role, make_store):
    server.sql(grants_sql("leaselib", role))
    with full_server(server, role), raises_transient("too many clients|connection slots"):
        make_store(server.url(role)).ping()


def test_full_server_is_reported_once_per_instance(server, store, role):
    """Three instances have a main connection, but cannot open one for heartbeats. The other three cannot connect.

    The first three connect before the server is full. PostgreSQL counts logins in progress towards its limit, so an
    instance that competed for the last connections could be refused, then admitted, and report an early recovery.
    """
    server.sql(grants_sql("leaselib", role))
    # A heartbeat times out after one interval, so a shorter interval causes further outages on a busy machine.
    schedulers = [Scheduler(server.url(role), lease=30, heartbeat=2, jitter=0) for _ in range(6)]
    connected, refused = schedulers[:3], schedulers[3:]
    errors = [record_events(scheduler, "store_error") for scheduler in schedulers]
    recoveries = [record_events(scheduler, "store_ok") for scheduler in schedulers]
    successes = [record_events(scheduler, "success") for scheduler in connected]
    for scheduler in schedulers:
        scheduler.add(lambda: None, RARELY, name="rare")
    with ExitStack() as stack:
        for scheduler in connected:
            stack.enter_context(scheduler)
        until(lambda: all(scheduler.health().store_reachable for scheduler in connected))
        with full_server(server, role):
            for scheduler in refused:
                stack.enter_context(scheduler)
            for number, scheduler in enumerate(schedulers):
                # To send a heartbeat, each instance needs a run of its own that outlasts the interval.
                scheduler.add(lambda ctx: ctx.signal.wait(3), Every(seconds=4), name=f"job{number}")
            until(lambda: all(errors), "every instance to report the error", 30)
            until(lambda: all(len(events) >= 2 for events in successes), "the connected instances to run jobs", 30)
            assert not any(recoveries)
        until(lambda: all(recoveries), "every instance to recover", 30)
    assert {len(events) for events in errors + recoveries} == {1}


def test_clients_leave_no_session_state_behind_pgbouncer(server, store, effects, make_store):
    first_slot = current_slot(store)
    session_state = """
        SELECT (SELECT count(*) FROM pg_prepared_statements),
            (SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'),
            current_setting('lock_timeout'), current_setting('enable_seqscan'),
            current_setting('search_path'), current_setting('transaction_isolation')
    """
    with pgbouncer(server, pool=2) as bouncer:
        connect = partial(psycopg.connect, bouncer.url(), prepare_threshold=None)

        def work(worker):
            client = make_store(bouncer.url())
            job = f"job{worker}"
            for number in range(8):
                slot = first_slot + number * MS
                token = f"t{worker}-{number}"
                assert client.claim(job, slot, token, "r", overlap="allow").outcome == "won"
                with connect() as connection:
                    assert client.confirm(connection, job, slot, token)
                    connection.execute("INSERT INTO effects VALUES (%s)", (token,))
                    assert client.finish_in_transaction(connection, job, slot, token)

        in_threads(20, work)
        assert len(effects()) == len(set(effects())) == 160
        # Two open transactions occupy both of the pool's server sessions.
        with connect() as first, connect() as second:
            for connection in (first, second):
                assert connection.execute(session_state).fetchone() == (
                    0,
                    0,
                    "0",
                    "on",
                    '"$user", public',
                    "read committed",
                )


@pytest.mark.parametrize("cleanup", ["close", "garbage collection", "none"])
def test_forked_child_does_not_disturb_the_parents_sessions(server, make_store, cleanup):
    """One of the parent's two connections is almost always in use at the moment of the fork."""
    application = uuid.uuid4().hex
    store = make_store(server.url(application_name=application), max_connections=1)
    slot = start_run(store)
    heartbeat = Heartbeat("job", to_ms(slot), "t1", 30_000)
    connection = store.open_connection()

    def send_heartbeats(*_):
        assert store.heartbeat("job", slot, "t1", 30)
        assert connection.execute([heartbeat], 5) == [True]

    def run_child():
        nonlocal connection
        send_heartbeats()
        if cleanup == "close":
            store.close()
            connection.close()
        elif cleanup == "garbage collection":
            connection = None
            gc.collect()

    send_heartbeats()
    parent_sessions = session_ids(server, application)
    with background_load(send_heartbeats) as completed:
        for _ in range(7):
            wait_for_increase(lambda: completed[0], 3)
            child = multiprocessing.get_context("fork").Process(target=run_child)
            child.start()
            child.join()
            assert child.exitcode == 0
    send_heartbeats()
    assert parent_sessions <= session_ids(server, application)
    connection.close()
