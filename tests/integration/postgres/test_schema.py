"""Creating the schema, and the privileges that are needed to use it."""

import threading
from collections import Counter
from contextlib import closing

import psycopg
import pytest

from leaselib.cli import main
from leaselib.stores.postgres import VERSION, grants_sql, schema_sql
from tests.support.servers.postgres_servers import pgbouncer
from tests.support.stores.claims import assert_read_only
from tests.support.stores.postgres_schemas import describe_schema, run_released_script
from tests.support.stores.sql_stores import (
    in_threads,
    raises_permanent,
    start_run,
)

pytestmark = [pytest.mark.system, pytest.mark.slow]


def test_instances_create_the_schema_concurrently_through_pgbouncer(server, make_store):
    server.sql("CREATE DATABASE shop", "ALTER DATABASE shop SET default_transaction_isolation = 'serializable'")
    ((slot,),) = server.sql("SELECT date_trunc('second', now())")
    barrier = threading.Barrier(12)
    with pgbouncer(server, pool=6) as bouncer:

        def claim(worker):
            store = make_store(bouncer.url(dbname="shop"))
            barrier.wait(20)
            return store.claim("job", slot, f"t{worker}", "r").outcome

        assert Counter(in_threads(12, claim)) == {"won": 1, "running": 11}
        assert server.sql("SELECT 1 FROM pg_locks WHERE locktype = 'advisory'") == []


@pytest.mark.parametrize("schema", ["leaselib", "made-by_DBA", "public"])
def test_repeated_setup_changes_nothing(server, admin, make_store, schema):
    store = make_store(server.url(), schema=schema)
    start_run(store)
    before = describe_schema(admin, schema)
    store.create_schema()
    admin.execute(schema_sql(schema))
    assert describe_schema(admin, schema) == before
    assert len(store.runs("job")) == 1


def test_setup_leaves_the_applications_objects_unchanged(server, admin, make_store):
    admin.execute("CREATE TABLE orders (id int); GRANT SELECT ON orders TO PUBLIC")
    admin.execute("CREATE FUNCTION total_8() RETURNS int LANGUAGE sql AS 'SELECT 1'")
    before = describe_schema(admin, "public")
    start_run(make_store(server.url(), schema="public"))
    assert before.items() < describe_schema(admin, "public").items()


def test_administrator_script_creates_the_same_schema(server, store, admin, make_store):
    expected = describe_schema(admin)
    admin.execute("DROP SCHEMA leaselib CASCADE")
    admin.execute(schema_sql())
    assert describe_schema(admin) == expected
    start_run(make_store(server.url(), create=False))


def test_dropped_schema_is_recreated_with_a_new_epoch(store, admin):
    epoch = store.ping().epoch
    admin.execute("DROP SCHEMA leaselib CASCADE")
    assert store.ping().epoch != epoch


@pytest.mark.parametrize("encoding", ["latin1", "sql_ascii"])
def test_database_without_utf8_is_rejected(server, make_store, encoding):
    server.sql(f"CREATE DATABASE {encoding} ENCODING '{encoding}' TEMPLATE template0 LC_COLLATE 'C' LC_CTYPE 'C'")
    with raises_permanent(rf"UTF8.*uses {encoding.upper()}.*CREATE DATABASE name ENCODING 'UTF8' TEMPLATE template0"):
        make_store(server.url(database=encoding)).ping()
    assert server.sql("SELECT 1 FROM pg_namespace WHERE nspname = 'leaselib'", database=encoding) == []


@pytest.mark.parametrize(
    ("name", "statement"),
    [
        ("jobs", "CREATE TABLE jobs (id int, title text); GRANT SELECT ON jobs TO PUBLIC"),
        ("namespaces", "CREATE TABLE namespaces (namespace text, epoch text)"),
        ("job_indexes", "CREATE TABLE job_indexes (id int)"),
        ("run_inputs", "CREATE TABLE run_inputs (id int)"),
        ("board", "CREATE TABLE board (id int)"),
        ("runs", "CREATE VIEW runs AS SELECT 1 AS one"),
        ("runs", "CREATE TYPE runs AS ENUM ('a')"),
        ("schema_version", "CREATE TABLE schema_version (version varchar(20), script text)"),
        ("runs_running", "CREATE TABLE orders (id int); CREATE INDEX runs_running ON orders (id)"),
    ],
)
def test_conflicting_object_is_reported_and_left_unchanged(server, admin, make_store, name, statement):
    admin.execute(statement)
    before = describe_schema(admin, "public")
    message = rf'Schema "public" contains a conflicting .*{name}.*\?schema=NAME'
    with raises_permanent(message):
        make_store(server.url(), schema="public").ping()
    with pytest.raises(psycopg.errors.DuplicateObject, match=message):
        server.sql(schema_sql("public"))
    assert describe_schema(admin, "public") == before


@pytest.mark.parametrize("create", ["true", "false"])
def test_unprivileged_role_needs_only_the_printed_grants(server, admin, role, make_store, create):
    store = make_store(server.url(role, create=create))
    advice = f"missing or older.*leaselib schema {server.url(role)}"
    with raises_permanent(advice):
        store.ping()
    run_released_script(admin, 2)
    admin.execute(grants_sql("leaselib", role))
    with raises_permanent(advice):
        store.ping()

    admin.execute(schema_sql())
    store.create_schema()
    slot = start_run(store)
    assert store.heartbeat("job", slot, "t1", 30, "1")
    with psycopg.connect(server.url(role)) as connection:
        assert store.confirm(connection, "job", slot, "t1")
        assert store.finish_in_transaction(connection, "job", slot, "t1")
    assert store.jobs() == ["job"]
    assert store.purge("job") == 1
    for ddl in ("DROP TABLE leaselib.runs", "CREATE TABLE leaselib.x ()", "ALTER TABLE leaselib.runs ADD x int"):
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            server.sql(f"SET ROLE {role}", ddl)


def test_read_only_role_can_read_but_not_write(server, store, role, make_store, capsys):
    slot = start_run(store)
    server.sql(grants_sql("leaselib", role, read_only=True))
    reader = make_store(server.url(role))
    assert reader.runs("job") == store.runs("job")
    assert reader.jobs() == ["job"]
    assert reader.ping().epoch == store.ping().epoch
    with raises_permanent("permission denied.*leaselib schema URL"):
        reader.heartbeat("job", slot, "t1", 30)
    assert_read_only(store, reader, "permission denied.*Grant the role")
    for url in (server.url(role), server.url()):
        assert main(["status", url]) == 0
        assert main(["status", f"{url}?namespace=typo"]) == 0
        assert "namespace has not been used yet" in capsys.readouterr().out
    assert server.sql("SELECT namespace FROM leaselib.namespaces") == [("default",)]


def test_nothing_is_granted_to_public(server, make_store):
    make_store(server.url(), schema="public").create_schema()
    access = server.sql("""
        SELECT proname, has_function_privilege('public', oid, 'EXECUTE')
        FROM pg_proc WHERE pronamespace = 'public'::regnamespace
        UNION ALL
        SELECT relname, has_table_privilege('public', oid, 'SELECT, INSERT, UPDATE, DELETE')
        FROM pg_class WHERE relkind = 'r' AND relnamespace = 'public'::regnamespace
    """)
    assert {f"execute_batch_{VERSION}", "board"} < {name for name, _ in access}
    assert [name for name, allowed in access if allowed] == []


@pytest.mark.parametrize(("create", "advice"), [("true", "Start your server or worker"), ("false", "administrator")])
def test_reading_an_unused_database_says_who_creates_the_schema(server, admin, make_store, create, advice):
    with closing(make_store(server.url(create=create)).read_only()) as view, raises_permanent(advice):
        view.jobs()
