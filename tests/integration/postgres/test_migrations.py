"""Upgrading the schema, and sharing it with older and newer releases."""

import json
import re

import pytest

from leaselib._model import requests
from leaselib._util.clock import to_ms
from leaselib.stores.postgres import VERSION, _schema, _setup, grants_sql
from tests.support.postgres_schemas import RELEASED_SCRIPTS, describe_schema, run_released_script
from tests.support.sql_stores import (
    MS,
    background_load,
    claim_request,
    current_slot,
    find_jobs,
    raises_permanent,
    raises_transient,
    start_run,
    wait_for_increase,
)

pytestmark = pytest.mark.system

LEGACY_CLAIM_OPTIONS = ["old", 30_000, 3, "allow", 99_999, 0, 9, "scheduled", None]


def call(connection, function, *arguments):
    """Call one of the schema's functions on the default namespace."""
    placeholders = ", ".join("%s" for _ in arguments)
    return connection.execute(f"SELECT leaselib.{function}('default', {placeholders})", arguments).fetchone()[0]


def send_legacy(connection, version, *request):
    """Send one request as a client of schema versions 3 to 7 does."""
    _epoch, response = json.loads(call(connection, f"trip_{version}", json.dumps([request]), False, 5000))
    return response


def complete_legacy_run(connection, version, slot_ms):
    """Claim, renew and finish a run as an older client does. Return the outcome of the claim."""
    attempt = ("job", slot_ms, "old")
    if version <= 2:
        outcome = call(connection, "claim_1", *attempt, *LEGACY_CLAIM_OPTIONS, 5000)[1]
        assert call(connection, "heartbeat_1", *attempt, 30_000, "1", 5000) == ["old", outcome == "won"]
        assert call(connection, "finish_1", *attempt, "success", None, 5000) == ["old", outcome == "won"]
    else:
        outcome = send_legacy(connection, version, "ClaimRequest", *attempt, *LEGACY_CLAIM_OPTIONS, None, None)[0]
        assert send_legacy(connection, version, "Heartbeat", *attempt, 30_000, "1", True) == (outcome == "won")
        assert send_legacy(connection, version, "Finish", *attempt, "success", None, None) == (outcome == "won")
    return outcome


@pytest.mark.parametrize(("client", "installed"), [(1, 1), (2, 2), (2, 7), (7, 7), (2, VERSION), (7, VERSION)])
def test_old_client_works_before_during_and_after_the_upgrade(server, admin, make_store, client, installed):
    store = make_store(server.url())
    if installed == VERSION:
        store.create_schema()
    else:
        run_released_script(admin, installed)
    ((first_slot,),) = server.sql("SELECT date_trunc('second', now())")
    outcomes = set()

    def run_old_client(_, number):
        assert complete_legacy_run(admin, client, to_ms(first_slot) + number) in ("won", "running", "finished")

    with background_load(run_old_client) as completed:
        wait_for_increase(lambda: completed[0], 20)
        for number in range(150):
            slot = first_slot + (completed[0] + number % 3) * MS
            outcome = store.claim("job", slot, f"new{number}", "new", overlap="allow", history_size=9).outcome
            assert store.finish("job", slot, f"new{number}", "success") == (outcome == "won")
            outcomes.add(outcome)
        wait_for_increase(lambda: completed[0], 20)

    assert {"won"} <= outcomes <= {"won", "running", "finished"}
    runs = store.runs("job", limit=10**6)
    assert {(run.status, run.attempt) for run in runs} == {("success", 1)}
    assert server.sql("SELECT kept FROM leaselib.jobs") == [(len(runs),)]
    assert server.sql("SELECT version, serves FROM leaselib.schema_version") == [(VERSION, [*range(1, VERSION + 1)])]


@pytest.mark.parametrize("version", RELEASED_SCRIPTS)
def test_upgraded_schema_equals_a_new_one_except_for_unused_functions(store, admin, version):
    expected = describe_schema(admin)
    admin.execute("DROP SCHEMA leaselib CASCADE")
    run_released_script(admin, version)
    store.ping()
    upgraded = describe_schema(admin)
    assert {name: upgraded[name] for name in expected} == expected
    assert all(re.fullmatch(r"function \w+_[1-7]", name) for name in upgraded.keys() - expected.keys())


@pytest.mark.parametrize("version", RELEASED_SCRIPTS)
def test_old_setup_script_does_not_downgrade_the_schema(server, store, admin, version):
    before = describe_schema(admin)
    run_released_script(admin, version)
    changed = before.items() - describe_schema(admin).items()
    assert all(re.fullmatch(r"function \w+_[1-7]", name) for name, _ in changed)
    assert server.sql("SELECT version FROM leaselib.schema_version") == [(VERSION,)]
    slot_ms = to_ms(start_run(store))
    assert complete_legacy_run(admin, version, slot_ms) == "running"
    assert complete_legacy_run(admin, version, slot_ms + 1) == "won"


def test_old_clients_receive_only_responses_that_they_know(store, admin):
    slot_ms = to_ms(start_run(store))
    store.pause("job")
    store.send_request(requests.Cancel("job", slot_ms, "cancelled"), 5)
    claim = ("ClaimRequest", "job", slot_ms + 1, "old", *LEGACY_CLAIM_OPTIONS)
    heartbeat = ("Heartbeat", "job", slot_ms, "t1", 30_000, None)
    assert send_legacy(admin, 5, *claim)[0] == "superseded"
    assert send_legacy(admin, 6, *claim, None, None)[0] == "paused"
    assert send_legacy(admin, 5, *heartbeat) is True
    assert send_legacy(admin, 6, *heartbeat, True) == "cancelled"
    run = call(admin, "get_1", "job", slot_ms)
    assert send_legacy(admin, 3, "Unfinished", ["job"]) == [run]
    assert send_legacy(admin, 4, "States", ["job"], 1) == [[[run], [slot_ms + 1, "paused", 1], run, {"running": 1}]]
    assert call(admin, "confirm_2", "job", slot_ms, "t1")
    assert call(admin, "finish_in_2", "job", slot_ms, "t1", "success")


def test_old_clients_receive_runs_without_their_input(server, store, admin):
    slot_ms = to_ms(current_slot(store))
    store.send_request(claim_request("job", slot_ms, "t1", run_input='{"rerun_of":1}'))
    *run, run_input = call(admin, "get_run_8", "job", slot_ms)
    assert run_input == '{"rerun_of":1}'
    for version in (6, 7):
        assert send_legacy(admin, version, "Get", "job", slot_ms) == run
        assert send_legacy(admin, version, "Runs", "job", 1) == [run]
        assert send_legacy(admin, version, "Glances", ["job"], 1)[0][::2] == [[run], run]
        assert send_legacy(admin, version, "ClaimRequest", "job", slot_ms, "old", *LEGACY_CLAIM_OPTIONS)[3] == run
    assert call(admin, "claim_1", "job", slot_ms, "old", *LEGACY_CLAIM_OPTIONS, 5000)[6] == run
    assert call(admin, "get_1", "job", slot_ms) == run
    assert call(admin, "runs_1", "job", 1) == run
    assert call(admin, "unfinished_1", '["job"]') == run
    server.sql("UPDATE leaselib.runs SET lease_end_ms = 1")
    assert [len(expired) for expired in send_legacy(admin, 7, "Look", 0, [])[2]] == [len(run)]


@pytest.mark.parametrize("version", RELEASED_SCRIPTS)
def test_upgrade_indexes_existing_jobs(server, admin, make_store, version):
    run_released_script(admin, version)
    ((slot,),) = server.sql("SELECT date_trunc('second', now())")
    assert complete_legacy_run(admin, version, to_ms(slot)) == "won"
    assert find_jobs(make_store(server.url()), "all") == {"job": 0}


def test_pauses_of_old_clients_are_indexed(server, admin, make_store):
    def pause(job, value):
        assert send_legacy(admin, 7, "Steer", job, json.dumps({"paused": value}))

    run_released_script(admin, 7)
    pause("before", [5, 1, "", ""])
    pause("resumed", [1, 1, "", ""])
    pause("malformed", "text")
    store = make_store(server.url())
    assert find_jobs(store, "paused") == {"before": 5}
    assert list(find_jobs(store, "all")) == ["before", "malformed", "resumed"]
    pause("after", [6, 1, "", ""])
    run_released_script(admin, 7)  # This restores the old functions.
    pause("before", None)
    assert find_jobs(store, "paused") == {"after": 6}


def test_upgrade_keeps_access_for_roles_without_default_privileges(server, admin, role, make_store):
    run_released_script(admin, 7)
    server.sql(*(line for line in grants_sql("leaselib", role).splitlines() if line.startswith("GRANT")))
    slot = current_slot(make_store(server.url()))
    admin.execute(f"SET ROLE {role}")
    assert complete_legacy_run(admin, 7, to_ms(slot)) == "won"


def test_next_release_applies_only_its_own_migration_and_is_not_undone(server, store, admin, make_store, monkeypatch):
    migrations = dict.fromkeys(_schema.load_migrations(), "RAISE 'applied twice';")
    migrations[VERSION + 1] = f"""
        CREATE OR REPLACE FUNCTION leaselib.list_jobs_8(p_namespace text) RETURNS json
        LANGUAGE sql AS $$ SELECT '["fixed"]'::json $$;
        CREATE FUNCTION leaselib.execute_batch_{VERSION + 1}(text, jsonb, boolean, integer) RETURNS text
        LANGUAGE sql AS 'SELECT leaselib.execute_batch_{VERSION}($1, $2, $3, $4)';
    """
    with monkeypatch.context() as next_release:
        next_release.setattr(_schema, "VERSION", VERSION + 1)
        next_release.setattr(_schema, "load_migrations", lambda: migrations)
        assert make_store(server.url()).jobs() == ["fixed"]
    store.create_schema()
    assert store.jobs() == ["fixed"]
    start_run(store)


def test_incompatible_newer_schema_is_rejected(store, admin):
    admin.execute("UPDATE leaselib.schema_version SET version = 99, serves = '{99}'")
    admin.execute(f"DROP FUNCTION leaselib.execute_batch_{VERSION}")
    before = describe_schema(admin)
    with raises_permanent(f"version 99.*up to {VERSION}. Upgrade leaselib"):
        store.ping()
    assert describe_schema(admin) == before


def test_missing_entry_function_is_restored(store, admin):
    slot = start_run(store)
    before = describe_schema(admin)
    admin.execute(f"DROP FUNCTION leaselib.execute_batch_{VERSION}")
    assert store.claim("job", slot, "t2", "r").outcome == "running"
    assert describe_schema(admin) == before


@pytest.mark.parametrize("version", [2, 7])
def test_upgrade_does_not_wait_for_a_handlers_transaction(server, admin, app_connection, make_store, version):
    run_released_script(admin, version)
    store = make_store(server.url())
    call(app_connection, "finish_in_2", "job", 0, "token", "success")
    app_connection.execute("LOCK leaselib.runs IN ROW EXCLUSIVE MODE")
    store.create_schema(timeout=10)
    # Repeating the setup does not wait for a reader such as pg_dump either.
    app_connection.execute("SELECT FROM leaselib.jobs")
    store.create_schema(timeout=10)


def test_blocked_upgrade_is_retried_within_its_timeout(server, admin, app_connection, make_store, monkeypatch):
    run_released_script(admin, 2)
    store = make_store(server.url())
    app_connection.execute("SELECT FROM leaselib.jobs")
    monkeypatch.setattr(_schema, "MIGRATION_LOCK_TIMEOUT_S", 0.05)
    monkeypatch.setattr(_setup, "RETRY_DELAY_S", 20)
    monkeypatch.setattr(_setup.clock, "sleep", lambda _: app_connection.rollback())
    with raises_transient("55P03"):
        store.create_schema(timeout=10)
    store.create_schema(timeout=30)
    assert server.sql("SELECT version FROM leaselib.schema_version") == [(VERSION,)]
