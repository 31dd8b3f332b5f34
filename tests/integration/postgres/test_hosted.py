"""The restrictions of hosted services, each put on a local server."""

import json
import logging
import re
import shlex
import socketserver
import threading
from contextlib import ExitStack
from functools import partial

import psycopg
import pytest

from leaselib import At, ConfigurationError, Scheduler, StoreError
from leaselib._engine.core import Timing
from leaselib._engine.runtime.engine import Engine
from leaselib._engine.runtime.settings import RuntimeSettings
from leaselib._leases.store_errors import RejectionError
from leaselib.cli import main
from leaselib.stores import ERROR, OK, WARNING
from leaselib.stores.postgres import grants_sql
from tests.support.servers.ports import free_port
from tests.support.servers.postgres_servers import postgres_server
from tests.support.stores.wrapped_connections import wrap_connections
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.slow]

LATER = At("2099-01-01T00:00Z")
EXPOSED_TABLES = """
    SELECT relname FROM pg_class
    WHERE relnamespace = 'public'::regnamespace AND relkind = 'r' AND has_table_privilege('anon', oid, 'SELECT, INSERT')
"""


@pytest.fixture(scope="module")
def module_server():
    """Like Neon's, this server runs without fsync."""
    with postgres_server(options={"neon.tenant_id": "example"}) as server:
        server.sql("CREATE ROLE anon", "CREATE ROLE authenticated")
        yield server


@pytest.fixture
def owner(server, role):
    """A customer's role. As on Supabase, the tables that it creates in `public` are granted to a site's visitors."""
    server.sql(
        f"GRANT CREATE ON DATABASE postgres TO {role}",
        f"GRANT anon, authenticated TO {role}",
        f"GRANT ALL ON SCHEMA public TO {role}, anon, authenticated",
        f"ALTER DEFAULT PRIVILEGES FOR ROLE {role} IN SCHEMA public GRANT ALL ON TABLES TO anon, authenticated",
    )
    return role


@pytest.fixture
def check(capsys):
    """Return a function that runs `leaselib check`, and returns the advice of each error by its subject."""

    def check(url):
        code = main(["check", "--json", url])
        findings = json.loads(capsys.readouterr().out)["findings"]
        errors = {finding["what"]: finding["advice"] for finding in findings if finding["level"] == ERROR}
        assert code == bool(errors)
        return errors

    return check


def commands_in(advice):
    return re.findall("`(.*?)`", advice)


def finding_of(store, what):
    return next(finding for finding in store.diagnose() if finding.what == what)


def test_default_schema_passes_before_and_after_its_first_use(server, owner, make_store, check):
    assert check(server.url(owner)) == {}
    assert server.sql("SELECT to_regnamespace('leaselib')") == [(None,)]
    make_store(server.url(owner)).put_job("tea", "remind", LATER)
    jobs = server.sql("TABLE leaselib.jobs")
    assert check(server.url(owner)) == {}
    assert server.sql("TABLE leaselib.jobs") == jobs
    assert server.sql(EXPOSED_TABLES) == []


@pytest.mark.parametrize("option", ["namespace=shop", "max_connections=2", "role={owner}"])
def test_no_other_option_confirms_the_public_schema(server, owner, make_store, app_connection, check, capsys, option):
    url = f"{server.url(owner)}?schema=public&{option.format(owner=owner)}"
    store = make_store(url)
    put = partial(store.put_job, "tea", "remind", LATER)
    for create in (put, partial(put, connection=app_connection), store.create_schema):
        with pytest.raises(StoreError, match="schema=public&create=1") as caught:
            create()
        assert not caught.value.transient
    assert "schema=public&create=1" in check(url)["access"]
    assert main(["schema", url]) == 0
    with pytest.raises(psycopg.Error, match="schema=public&create=1"):
        server.sql(capsys.readouterr().out)
    assert server.sql("SELECT tablename FROM pg_tables WHERE schemaname = 'public'") == []


def test_existing_store_in_public_opens_and_is_upgraded(server, owner, make_store):
    url = server.url(owner, schema="public", namespace="shop")
    make_store(f"{url}&create=1").put_job("tea", "remind", LATER)
    ((version,),) = server.sql("UPDATE schema_version SET version = version - 1 RETURNING version + 1")
    server.sql(f"DROP FUNCTION execute_batch_{version}")
    assert make_store(url).get_job("tea") is not None
    assert server.sql("SELECT version FROM schema_version") == [(version,)]


def test_owner_can_revoke_the_reported_grants_and_keeps_those_of_other_tables(server, owner, make_store, check):
    url = server.url(owner, schema="public", create="1")
    make_store(url).ping()
    with server.admin(user=owner) as customer:
        customer.execute("CREATE TABLE products ()")
        customer.execute(*commands_in(check(url)["grants"]))
    assert server.sql(EXPOSED_TABLES) == [("products",)]
    assert check(url) == {}


def test_deliberate_grants_are_no_error(server, store, role):
    server.sql(grants_sql("leaselib", role))
    assert finding_of(store, "grants").level == OK
    server.sql("GRANT SELECT ON leaselib.jobs TO PUBLIC")
    assert finding_of(store, "grants").level == WARNING


@pytest.mark.parametrize("query", ["", "?schema=public&create=1"])
def test_role_that_cannot_create_the_store_is_told_what_it_needs(server, role, make_store, check, query):
    server.sql("GRANT USAGE ON SCHEMA public TO PUBLIC")
    url = server.url(role) + query
    grant, script = commands_in(check(url)["access"])
    server.sql(grant)
    make_store(url).ping()
    assert check(url) == {}
    assert main(shlex.split(script)[1:]) == 0


def test_unused_store_fails_if_no_scheduler_could_create_it(server, owner, check):
    assert "leaselib schema" in check(server.url(owner, create="0"))["access"]
    server.sql("CREATE DATABASE latin ENCODING 'LATIN1' TEMPLATE template0")
    assert "UTF8" in check(server.url(database="latin"))["access"]
    server.sql(f"ALTER ROLE {owner} SET default_transaction_read_only = on")
    assert "primary" in check(server.url(owner))["access"]


def test_one_missing_privilege_fails_the_check(server, store, role, check):
    server.sql(grants_sql("leaselib", role))
    assert check(server.url(role)) == {}
    server.sql(f"REVOKE DELETE ON leaselib.runs FROM {role}")
    assert "--grant" in check(server.url(role))["access"]


def test_customer_can_raise_a_short_timeout(server, owner, make_store):
    server.sql(f"ALTER ROLE {owner} SET statement_timeout = 999")
    store = make_store(server.url(owner, role="authenticated"))
    with server.admin(user=owner) as customer:
        customer.execute(*commands_in(finding_of(store, "time-outs").advice))
    assert finding_of(store, "time-outs").level == OK


@pytest.mark.parametrize("scope", ["role", "database"])
@pytest.mark.parametrize(
    ("limit", "pool", "level"), [(1, 1, ERROR), (2, 1, WARNING), (3, 1, OK), (5, 4, WARNING), (6, 4, OK)]
)
def test_connection_limit_is_checked(server, role, make_store, scope, limit, pool, level):
    server.sql(f"CREATE DATABASE {role}", f"ALTER {scope} {role} CONNECTION LIMIT {limit}")
    finding = finding_of(make_store(server.url(role, database=role), max_connections=pool), "connections")
    assert (finding.level, finding.found) == (level, f"1 of the {scope}'s {limit} in use")


def test_calls_go_on_after_a_connection_was_refused(server, store, role, make_store, monkeypatch):
    server.sql(grants_sql("leaselib", role), f"ALTER ROLE {role} CONNECTION LIMIT 1")
    limited = make_store(server.url(role))
    open_connection = limited._open_connection

    def open_after_another_call():
        monkeypatch.undo()
        limited.ping()
        return open_connection()

    monkeypatch.setattr(limited, "_open_connection", open_after_another_call)
    with pytest.raises(StoreError, match="max_connections=1"):
        limited.ping()
    assert limited.put_job("tea", "remind", LATER)


@pytest.mark.parametrize("limit", [2, 3])
def test_instance_cleans_up_with_three_connections_and_warns_with_two(server, store, role, caplog, limit):
    server.sql(grants_sql("leaselib", role))
    scheduler = Scheduler(server.url(role), heartbeat=1, jitter=0)
    timing = Timing(first_overdue_scan_ms=300, overdue_scan_interval_ms=1_500)
    scheduler._internals.launcher.runtime_factory = partial(Engine, settings=RuntimeSettings(timing=timing))
    may_end = threading.Event()
    scheduler.handler("remind")(lambda: may_end.wait(30))
    store.put_job("tea", "remind", At(store.now()), retention=1)

    def warnings():
        return [record.getMessage() for record in caplog.records if record.levelno >= logging.WARNING]

    with scheduler, ExitStack() as stack:
        stack.callback(may_end.set)
        renewed = "SELECT job FROM leaselib.runs WHERE lease_end_ms > started_ms + lease_ms"
        until(lambda: server.sql(renewed), "a heartbeat")
        server.sql(f"ALTER ROLE {role} CONNECTION LIMIT {limit}")
        may_end.set()
        if limit == 2:
            (warning,) = until(warnings, "a warning")
            assert "overdue" in warning
            assert "three connections" in warning
        else:
            until(lambda: store.get_job("tea") is None, "the deletion of the expired job")
            assert warnings() == []


class PoolerWithoutTenant(socketserver.BaseRequestHandler):
    def handle(self):
        self.request.recv(10_000)
        fields = b"SFATAL\0CXX000\0MTenant or user not found\0\0"
        self.request.sendall(b"E" + (len(fields) + 4).to_bytes(4, "big") + fields)


def error_of_misconfigured_worker(url):
    with Scheduler(url) as scheduler:
        until(lambda: scheduler.health().store_misconfigured, "the worker to count as misconfigured")
        return scheduler.health().store_error


def test_worker_that_a_pooler_rejects_is_misconfigured():
    with socketserver.TCPServer(("127.0.0.1", 0), PoolerWithoutTenant) as pooler, ExitStack() as stack:
        threading.Thread(target=pooler.serve_forever, args=[0.05]).start()
        stack.callback(pooler.shutdown)
        url = f"postgresql://app@127.0.0.1:{pooler.server_address[1]}/postgres?sslmode=disable&gssencmode=disable"
        assert "ROLE.PROJECT" in error_of_misconfigured_worker(url)


def test_rejection_while_another_host_is_down_is_an_outage(server, make_store):
    store = make_store(f"postgresql://nobody@127.0.0.1:{free_port()},127.0.0.1:{server.port}/postgres")
    with pytest.raises(StoreError, match="Correct the user name") as caught:
        store.ping()
    assert caught.value.transient
    assert not isinstance(caught.value, RejectionError)


@pytest.mark.parametrize("catalog", ["pg_roles", "pg_proc", "pg_database", "pg_settings", "pg_stat_activity"])
def test_hidden_catalog_is_a_warning(server, store, role, make_store, check, catalog):
    server.sql(grants_sql("leaselib", role), f"REVOKE SELECT ON {catalog} FROM PUBLIC")
    try:
        assert check(server.url(role)) == {}
        findings = make_store(server.url(role)).diagnose()
    finally:
        server.sql(f"GRANT SELECT ON {catalog} TO PUBLIC")
    assert {finding.level for finding in findings if catalog in finding.found} == {WARNING}


def test_grant_counts_only_if_the_role_may_use_the_schema(server, store, check):
    server.sql("GRANT SELECT ON leaselib.jobs TO anon")
    assert check(server.url()) == {}
    server.sql("GRANT USAGE ON SCHEMA leaselib TO PUBLIC")
    assert "FROM anon" in check(server.url())["grants"]


def test_commands_work_if_a_subclass_wraps_the_connection(server, store, check, monkeypatch):
    wrap_connections(monkeypatch, type(store))
    assert check(server.url()) == {}
    for command in ("status", "export", "reindex"):
        assert main([command, server.url()]) == 0


def test_socket_url_of_cloud_sql_leads_to_one_that_works(server, make_store):
    base = f"postgresql+pg8000://postgres@/postgres?port={server.port}"
    with pytest.raises(ConfigurationError, match="with host=FOLDER"):
        make_store(f"{base}&unix_sock={server.folder}/.s.PGSQL.{server.port}")
    make_store(f"{base}&host={server.folder}").ping()


def test_batch_that_the_server_cancels_once_is_sent_again(server, store):
    """A real cancellation stands in for the lock timeout that the server, in a rare race, reports in the same way."""
    server.sql(
        "CREATE SEQUENCE tries",
        """CREATE FUNCTION cancel_first_try() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            IF nextval('public.tries') = 1 THEN PERFORM pg_cancel_backend(pg_backend_pid()), pg_sleep(10); END IF;
            RETURN NULL;
        END $$""",
        "CREATE TRIGGER cancel AFTER INSERT ON leaselib.runs EXECUTE FUNCTION cancel_first_try()",
    )
    assert store.claim("job", store.now(), "token", "runner").outcome == "won"
    assert [run.attempt for run in store.runs("job")] == [1]
    assert server.sql("SELECT last_value FROM tries") == [(2,)]
