"""Store.confirm() and Store.finish_in_transaction() on the application's own connection."""

import itertools
import subprocess
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import psycopg
import pytest
from psycopg import IsolationLevel
from psycopg.errors import SerializationFailure
from psycopg.rows import dict_row

from leaselib import At, ConfigurationError, Scheduler
from leaselib._util.clock import to_ms
from leaselib.stores.postgres import VERSION, grants_sql
from leaselib.stores.postgres._codec import encode_batch
from tests.support.plugins.deadlines import deadline
from tests.support.programs import PROJECT_ROOT
from tests.support.stores.sql_stores import (
    MS,
    claim_request,
    raises_transient,
    record_events,
    start_run,
)
from tests.support.waiting import until
from tests.transactions.postgres import crash_program

pytestmark = [pytest.mark.system, pytest.mark.slow]

EXPIRE_LEASES = "UPDATE leaselib.runs SET lease_end_ms = 0"
WAITING_FOR_LOCK = "SELECT 1 FROM pg_stat_activity WHERE wait_event_type = 'Lock'"


@pytest.fixture
def slot(store):
    """The slot of a run of "job" that is held by the token "t1"."""
    return start_run(store)


@pytest.fixture(params=["confirm", "finish_in_transaction"])
def operation(request, store, slot):
    """Each of the two methods for that run, as a function of the connection."""
    return lambda connection: getattr(store, request.param)(connection, "job", slot, "t1")


def take_over(store, slot):
    return store.claim("job", slot, "t2", "r", takeover_of=1).outcome


def test_keepalive_is_shortened_for_the_transaction_only(operation, app_connection):
    def detection_time_s():
        settings = dict(app_connection.execute("SELECT name, setting::int FROM pg_settings WHERE name ~ '^tcp_keep'"))
        return settings["tcp_keepalives_idle"] + settings["tcp_keepalives_interval"] * settings["tcp_keepalives_count"]

    default_s = detection_time_s()
    assert operation(app_connection)
    assert detection_time_s() == 30
    assert app_connection.execute("SHOW tcp_user_timeout").fetchone() == ("30000" if sys.platform == "linux" else "0",)
    app_connection.commit()
    assert detection_time_s() == default_s > 3600


def test_blocked_takeover_is_reported_once(server, store, slot, operation, app_connection, caplog):
    server.sql(EXPIRE_LEASES)
    assert operation(app_connection)
    backup = Scheduler(store, heartbeat=0.1, jitter=0)
    backup.add(lambda: None, At(slot), name="job")
    events = record_events(backup, "store_error", "store_ok", "success")
    with backup:
        until(lambda: events, "the report")
        requests = set()
        claims = "SELECT query_start FROM pg_stat_activity WHERE application_name = 'leaselib' AND query ~ 'Claim'"
        until(lambda: requests.update(server.sql(claims)) or len(requests) > 3, "further claims")
        app_connection.rollback()
        until(lambda: events[-1].name == "success", "the takeover")
    assert [event.name for event in events] == ["store_error", "store_ok", "success"]
    assert (events[0].job, events[0].reason) == ("job", "locked")
    assert "pg_stat_activity" in caplog.text


def test_confirm_returns_whether_the_attempt_holds_the_run(server, store, slot, app_connection):
    def holds(token, job="job", slot=slot):
        with app_connection.transaction():
            return store.confirm(app_connection, job, slot, token)

    server.sql(EXPIRE_LEASES)
    assert holds("t1")
    assert not holds("t0")
    assert not holds("t1", slot=slot + MS)
    assert not holds("t1", job="other")
    assert take_over(store, slot) == "won"
    assert not holds("t1")
    assert holds("t2")
    assert store.release("job", slot, "t2")
    assert not holds("t2")
    assert store.claim("job", slot, "t3", "r", takeover_of=2).outcome == "won"
    assert store.finish("job", slot, "t3", "success")
    assert not holds("t3")


def test_confirmed_run_cannot_be_taken_over_superseded_or_released(server, store, slot, app_connection):
    assert store.confirm(app_connection, "job", slot, "t1")
    server.sql(EXPIRE_LEASES)
    durations_s = []
    for _ in range(5):
        started = time.monotonic()
        assert take_over(store, slot) == "running"
        newer = store.claim("job", slot + MS, "t3", "r")
        assert (newer.outcome, newer.run.slot) == ("overlap", slot)
        durations_s.append(time.monotonic() - started)
    with deadline():
        assert min(durations_s) < 0.5, "claims should not wait for the lock"

    overlapping = store.claim("job", slot + MS, "t4", "r", overlap="allow")
    assert (overlapping.outcome, overlapping.interrupted) == ("won", ())
    assert store.finish("job", slot + MS, "t4", "success")
    with raises_transient("55P03") as caught:
        store.release("job", slot, "t1")
    assert caught.value.job == "job"
    app_connection.rollback()
    assert store.get("job", slot).status == "running"


def test_confirm_does_not_block_the_runners_own_requests(store, slot, app_connection):
    assert store.confirm(app_connection, "job", slot, "t1")
    for _ in range(3):
        assert store.heartbeat("job", slot, "t1", 30)
    assert store.claim("job", slot, "t1", "r").outcome == "won"
    assert store.confirm(app_connection, "job", slot, "t1")
    assert store.finish_in_transaction(app_connection, "job", slot, "t1")
    app_connection.commit()
    run = store.get("job", slot)
    assert (run.status, run.result_error) == ("success", "ctx.finish() stores no result.")


def test_effect_and_finish_commit_atomically(server, store, slot, effects, app_connection):
    finish = partial(store.finish_in_transaction, app_connection, "job", slot)
    assert store.confirm(app_connection, "job", slot, "t1")
    app_connection.execute("INSERT INTO effects VALUES ('first')")
    assert finish("t1")
    assert store.get("job", slot).status == "running"
    app_connection.rollback()

    server.sql(EXPIRE_LEASES)
    assert take_over(store, slot) == "won"
    assert not finish("t1")
    app_connection.execute("INSERT INTO effects VALUES ('second')")
    assert finish("t2")
    assert finish("t2"), "finishing should be idempotent"
    app_connection.commit()
    assert store.claim("job", slot, "t3", "r", takeover_of=2).outcome == "finished"
    assert store.finish("job", slot, "t2", "success")
    assert effects() == ["second"]


@pytest.mark.parametrize("change", ["release", "finish", "takeover", "newer run"])
def test_confirm_sees_a_change_between_its_snapshot_and_its_lock(
    server, store, slot, role, admin, app_connection, change
):
    """A row security policy pauses confirm(): the server evaluates it after the snapshot and before the row lock."""
    admin.execute(grants_sql("leaselib", role))
    admin.execute("""
        CREATE FUNCTION gate() RETURNS boolean LANGUAGE plpgsql
        AS 'BEGIN PERFORM pg_advisory_xact_lock_shared(1); RETURN true; END';
        CREATE POLICY gate ON leaselib.runs USING (gate());
        ALTER TABLE leaselib.runs ENABLE ROW LEVEL SECURITY
    """)
    admin.execute(EXPIRE_LEASES)
    app_connection.execute(f"SET ROLE {role}")
    assert store.confirm(app_connection, "job", slot, "t1")
    app_connection.commit()

    with ThreadPoolExecutor() as pool, admin.transaction():
        admin.execute("SELECT pg_advisory_xact_lock(1)")
        confirmed = pool.submit(store.confirm, app_connection, "job", slot, "t1")
        until(lambda: server.sql(WAITING_FOR_LOCK))
        if change == "release":
            assert store.release("job", slot, "t1")
        elif change == "finish":
            assert store.finish("job", slot, "t1", "failed")
        elif change == "takeover":
            assert take_over(store, slot) == "won"
        else:
            assert store.claim("job", slot + MS, "t2", "r").interrupted == (to_ms(slot),)
    assert confirmed.result() is False


@pytest.mark.parametrize("level", [IsolationLevel.READ_COMMITTED, IsolationLevel.REPEATABLE_READ])
@pytest.mark.parametrize(
    ("offset_ms", "options"),
    [(0, {"takeover_of": 1}), (1, {}), (1, {"overlap": "allow"})],
    ids=["takeover", "newer run", "overlapping run"],
)
def test_uncommitted_claim_is_awaited_and_respected(
    server, slot, operation, admin, app_connection, level, offset_ms, options
):
    admin.execute(EXPIRE_LEASES)
    app_connection.isolation_level = level
    batch = encode_batch([claim_request("job", to_ms(slot) + offset_ms, "t2", **options)])
    claim = f"SELECT leaselib.execute_batch_{VERSION}('default', %s, false, 0)::json -> 1 ->> 0"
    with ThreadPoolExecutor() as pool, admin.transaction():
        assert admin.execute(claim, (batch,)).fetchone() == ("won",)
        pending = pool.submit(operation, app_connection)
        until(lambda: server.sql(WAITING_FOR_LOCK))
    if level == IsolationLevel.READ_COMMITTED:
        assert pending.result() is False
    else:
        assert isinstance(pending.exception(), SerializationFailure)
    app_connection.rollback()
    assert not operation(app_connection)


@pytest.mark.parametrize("level", [IsolationLevel.REPEATABLE_READ, IsolationLevel.SERIALIZABLE])
@pytest.mark.parametrize("change", ["finished", "released", "taken over", "taken over and finished"])
def test_stale_snapshot_does_not_hide_a_lost_run(store, slot, operation, app_connection, level, change):
    app_connection.isolation_level = level
    assert app_connection.execute("SELECT token FROM leaselib.runs").fetchall() == [("t1",)]
    assert store.heartbeat("job", slot, "t1", 30)
    if change == "finished":
        assert store.finish("job", slot, "t1", "failed")
    else:
        assert store.release("job", slot, "t1")
    if change.startswith("taken over"):
        assert take_over(store, slot) == "won"
        assert store.heartbeat("job", slot, "t2", 30)
    if change == "taken over and finished":
        assert store.finish("job", slot, "t2", "success")
    with pytest.raises(SerializationFailure):
        operation(app_connection)
    app_connection.rollback()
    assert not operation(app_connection)


def test_idle_transaction_timeout_frees_a_confirmed_run(server, store, slot, effects, app_connection):
    assert store.confirm(app_connection, "job", slot, "t1")
    app_connection.execute("INSERT INTO effects VALUES ('frozen')")
    server.sql(EXPIRE_LEASES)
    assert take_over(store, slot) == "running"
    app_connection.execute("SET idle_in_transaction_session_timeout = '300ms'")
    until(lambda: take_over(store, slot) == "won", "the takeover")
    with pytest.raises(psycopg.Error):
        app_connection.commit()
    assert effects() == []


def test_connection_options_do_not_matter(server, operation):
    for options in ({"row_factory": dict_row}, {"cursor_factory": psycopg.RawCursor}, {"autocommit": True}):
        with psycopg.connect(server.url(), **options) as connection, connection.transaction():
            assert operation(connection)


def test_no_statement_is_prepared(operation, app_connection):
    for _ in range(8):
        assert operation(app_connection)
    assert app_connection.execute("SELECT count(*) FROM pg_prepared_statements").fetchone() == (0,)


def test_unsuitable_connection_is_rejected(operation, admin):
    with pytest.raises(ConfigurationError, match=r"autocommit.*connection\.transaction\(\)"):
        operation(admin)
    with pytest.raises(ConfigurationError, match="psycopg"):
        operation(object())


def test_aborted_transaction_raises_the_drivers_error(operation, app_connection):
    with pytest.raises(psycopg.errors.UndefinedTable):
        app_connection.execute("SELECT * FROM missing")
    with pytest.raises(psycopg.errors.InFailedSqlTransaction):
        operation(app_connection)


def test_each_run_has_one_effect_although_runners_are_killed_and_frozen(server, store, effects):
    command = [sys.executable, "-m", crash_program.__name__, server.url()]
    result = subprocess.run(command, cwd=PROJECT_ROOT, capture_output=True, text=True, timeout=110)
    assert (result.returncode, result.stderr) == (0, "")
    runs = [run for job in crash_program.JOBS for run in store.runs(job)]
    assert Counter(run.status for run in runs) == {"success": 100}
    assert sorted(effects()) == sorted(run.token for run in runs)

    events = Counter(result.stdout.splitlines())
    for fault, point in itertools.product(crash_program.FAULT_SIGNALS, crash_program.FAULT_POINTS):
        assert events[f"{fault.name} {point}"], events
    with deadline():
        assert events["takeover"] > 10
        assert events["confirm refused"]
