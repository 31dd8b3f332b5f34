"""Replication: failover, claims that wait for a synchronous standby, and the manual's steps for logical replication."""

import re
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial

import pytest

from leaselib import Every, Scheduler, StoreError
from leaselib.stores.postgres import schema_sql
from tests.docs import pages
from tests.support.plugins.deadlines import deadline
from tests.support.servers.postgres_servers import postgres_server
from tests.support.stores.postgres_schemas import run_released_script
from tests.support.stores.sql_stores import (
    MS,
    background_load,
    current_slot,
    raises_permanent,
    raises_transient,
    record_events,
    start_run,
    wait_for_increase,
)
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.slow]

WAITING_FOR_STANDBY = "FROM pg_stat_activity WHERE wait_event = 'SyncRep'"


@pytest.fixture
def primary():
    with postgres_server() as server:
        server.sql(schema_sql())
        yield server


@pytest.fixture
def standby(primary):
    with primary.standby("standby1") as server:
        primary.reconfigure("synchronous_standby_names", "standby1")
        until(lambda: primary.sql("SELECT 1 FROM pg_stat_replication WHERE sync_state = 'sync'"))
        yield server


@pytest.fixture
def url(primary, standby):
    """A URL that lists both servers, with the standby first."""
    return f"postgresql://postgres@127.0.0.1:{standby.port},127.0.0.1:{primary.port}/postgres"


def test_standby_is_never_used(standby, url, make_store):
    store = make_store(standby.url())
    for operation in (store.jobs, store.ping):
        with raises_transient("25006.*List every host"):
            operation()
    start_run(make_store(url))
    start_run(make_store(f"{url}?target_session_attrs=any"), "other")


def test_scheduler_continues_on_the_promoted_standby(primary, standby, url):
    scheduler = Scheduler(url, lease=6, heartbeat=0.5, catch_up=0, jitter=0, max_late=30)
    successes = record_events(scheduler, "success")
    errors = record_events(scheduler, "store_error")
    recoveries = record_events(scheduler, "store_ok")
    scheduler.add(lambda ctx: ctx.check(), Every(seconds=0.5), name="job")
    with scheduler:
        until(lambda: len(successes) >= 2)
        primary.freeze()
        until(lambda: len(errors) == 1, "store_error", 30)
        standby.promote()
        until(lambda: len(recoveries) == 1, "store_ok", 30)
        wait_for_increase(lambda: len(successes), 3)
    assert len({event.slot for event in successes}) == len(successes)


def test_failover_loses_no_acknowledged_claim(primary, standby, url, make_store):
    primary.reconfigure("synchronous_commit", "remote_apply")
    store = make_store(url)
    first_slot = current_slot(store)
    won = set()

    def claim(worker, number):
        token = f"t{worker}-{number}"
        with suppress(StoreError):
            response = store.claim(f"job{worker}", first_slot + number * MS, token, "r", overlap="allow", timeout=1)
            if response.outcome == "won":
                won.add(token)

    with background_load(claim, workers=3):
        wait_for_increase(lambda: len(won), 200)
        primary.kill()
        standby.promote()
        wait_for_increase(lambda: len(won), 50)
    assert won <= {token for (token,) in standby.sql("SELECT token FROM leaselib.runs")}


def test_no_write_or_resend_is_acknowledged_while_the_standby_is_frozen(primary, standby, make_store):
    primary.reconfigure("synchronous_commit", "off")
    store = make_store(primary.url())
    claim = partial(store.claim, "claim", current_slot(store), "t1", "r")
    heartbeat = partial(store.heartbeat, "heartbeat", start_run(store, "heartbeat"), "t1", 30)
    finish = partial(store.finish, "finish", start_run(store, "finish"), "t1", "success")
    release = partial(store.release, "release", start_run(store, "release"), "t1")
    with standby.frozen():
        for operation in [claim, heartbeat, finish, release] * 3:
            started = time.monotonic()
            with raises_transient("outcome is unknown|lock"):
                operation(timeout=0.4)
            with deadline():
                assert time.monotonic() - started < 3
            # Ending the waiting session makes its commit visible on the primary.
            primary.sql(f"SELECT pg_terminate_backend(pid) {WAITING_FOR_STANDBY}")
        assert primary.sql("SELECT status FROM leaselib.runs WHERE job = 'finish'") == [("success",)]
    assert finish()
    assert release()
    response = claim()
    assert (response.outcome, response.run.attempt) == ("won", 1)


@pytest.mark.parametrize("message_level", ["notice", "error"])
def test_cancelled_wait_for_the_standby_is_an_error(primary, standby, make_store, message_level):
    """PostgreSQL reports success with a warning, which the role's settings may suppress."""
    primary.sql(f"ALTER ROLE postgres SET client_min_messages = {message_level}")
    store = make_store(primary.url())
    slot = start_run(store)
    with ThreadPoolExecutor() as pool, standby.frozen():
        heartbeat = pool.submit(store.heartbeat, "job", slot, "t1", 30, timeout=20)
        until(lambda: primary.sql(f"SELECT pg_cancel_backend(pid) {WAITING_FOR_STANDBY}"))
        with raises_transient("synchronous standby was cancelled"):
            heartbeat.result()
    assert store.heartbeat("job", slot, "t1", 30)


@pytest.mark.parametrize("has_stopped", [False, True], ids=["prepared", "stopped"])
@pytest.mark.parametrize(("installed", "filled_table"), [(None, "schema_version"), (7, "job_indexes"), (8, None)])
def test_logical_replication_continues_after_the_manuals_steps(make_store, installed, filled_table, has_stopped):
    def follow_manual(containing, page="postgresql.md"):
        (statement,) = re.findall(f"`([^`\n]*{containing}[^`\n]*)`", pages.read(page))
        subscriber.sql(statement)

    def is_replicated(table):
        query = f"SELECT t::text FROM {table} t ORDER BY 1"
        return publisher.sql(query) == subscriber.sql(query) != []

    options = {"wal_level": "logical", "wal_retrieve_retry_interval": "100"}
    with postgres_server(options=options) as publisher, postgres_server(options=options) as subscriber:
        for server in (publisher, subscriber):
            server.sql("CREATE TABLE orders (id integer PRIMARY KEY)")
            if installed:
                with server.admin() as admin:
                    run_released_script(admin, installed)
        if installed:
            subscriber.sql("TRUNCATE leaselib.schema_version")
            publisher.sql("INSERT INTO leaselib.jobs (namespace, job, fence, kept) VALUES ('default', 'old', 0, 0)")
        publisher.sql("CREATE PUBLICATION everything FOR ALL TABLES")
        subscriber.sql(f"CREATE SUBSCRIPTION everything CONNECTION '{publisher.url()}' PUBLICATION everything")
        until(lambda: not subscriber.sql("SELECT 1 FROM pg_subscription_rel WHERE srsubstate <> 'r'"))

        store = make_store(publisher.url())
        if has_stopped:
            store.create_schema()
            start_run(store, "early")
        elif filled_table:
            with raises_permanent("leaselib schema"):
                start_run(store, "refused")
            publisher.sql("INSERT INTO orders VALUES (0)")
            until(lambda: is_replicated("orders"), "the application's table to replicate")
        if filled_table:  # The upgrade from version 8 adds no table, so it needs no steps.
            subscriber.sql(schema_sql())
            follow_manual(
                f"TRUNCATE leaselib.{filled_table}", "older-upgrade-steps.md" if installed else "postgresql.md"
            )
            publisher.sql(schema_sql())
        start_run(store)
        if filled_table:
            follow_manual("REFRESH PUBLICATION")
        publisher.sql("INSERT INTO orders VALUES (1)")
        tables = ("orders", "leaselib.jobs", "leaselib.runs", "leaselib.job_indexes", "leaselib.schema_version")
        until(lambda: all(map(is_replicated, tables)), "the subscriber to catch up")


def test_only_a_publication_that_would_include_the_new_tables_stops_the_first_use(make_store):
    with postgres_server() as server:
        if int(server.sql("SHOW server_version_num")[0][0]) < 150000:
            server.sql("CREATE SCHEMA jobs; CREATE TABLE orders (); CREATE PUBLICATION shop FOR TABLE orders")
        else:
            server.sql("CREATE SCHEMA jobs; CREATE PUBLICATION shop FOR TABLES IN SCHEMA jobs")
            with raises_permanent("Logical replication"):
                start_run(make_store(server.url(), schema="jobs"))
        start_run(make_store(server.url()))
