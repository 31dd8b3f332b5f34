"""PostgreSQL's schema: created by many at once, upgraded under old instances, in another place, with few rights."""

from __future__ import annotations

import contextlib
import itertools
import threading
from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path

import psycopg
import pytest

from leaselib._util.clock import to_ms
from leaselib.cli import main
from leaselib.errors import StoreError
from leaselib.stores.postgres import PostgresStore
from leaselib.stores.postgres._schema import VERSION, grants_sql, schema_sql
from tests.support.claims import can_look_and_not_steer
from tests.support.postgres_servers import PostgresServer, pgbouncer, postgres_server
from tests.support.waiting import until

pytestmark = pytest.mark.system
VERSION_2 = Path(__file__).with_name("postgres_version_2")
"""The migrations of the version before, as its instances ran them."""
numbers = itertools.count(1)


@pytest.fixture(scope="module")
def server() -> Iterator[PostgresServer]:
    """A server for this module."""
    with postgres_server() as own:
        yield own


@pytest.fixture
def database(server: PostgresServer) -> Iterator[str]:
    """An empty database of the test's own."""
    name = f"db_{next(numbers)}"
    server.sql(f"CREATE DATABASE {name}")
    yield name
    server.sql(f"DROP DATABASE {name} WITH (FORCE)")


@pytest.fixture
def url(server: PostgresServer, database: str) -> str:
    """The superuser's URL of that database."""
    return server.url(database=database)


def everything_in(server: PostgresServer, database: str, place: str = "leaselib") -> list[object]:
    """The relations, types, columns and functions of a schema, with their rights; without those of older versions."""
    return server.sql(
        f"SELECT 'r', relname, relacl::text FROM pg_class WHERE relnamespace = '{place}'::regnamespace "
        f"UNION ALL SELECT 't', typname, typacl::text FROM pg_type WHERE typnamespace = '{place}'::regnamespace "
        f"UNION ALL SELECT 'c', attrelid::regclass::text || attname, atttypid::text FROM pg_attribute a "
        f"JOIN pg_class c ON c.oid = attrelid WHERE relnamespace = '{place}'::regnamespace AND relkind = 'r' "
        f"UNION ALL SELECT 'f', oid::regprocedure::text || md5(prosrc), proacl::text FROM pg_proc "
        f"WHERE pronamespace = '{place}'::regnamespace AND proname !~ '_1$' ORDER BY 1, 2",
        database=database,
    )


def win(store: PostgresStore, token: str = "t") -> bool:
    """Whether a run of `job` can be started there."""
    return store.claim("job", store.now().replace(microsecond=0), token, "r").outcome == "won"


# ---- creating --------------------------------------------------------------------------------------------------------


def test_twelve_instances_create_the_schema_at_once_through_pgbouncer(server: PostgresServer, database: str) -> None:
    """Also where transactions are serializable by default. All succeed, one wins the run, nothing is left locked."""
    server.sql(f"ALTER DATABASE {database} SET default_transaction_isolation = 'serializable'")
    slot = server.sql("SELECT date_trunc('second', now())")[0][0]
    outcomes: list[object] = []
    with pgbouncer(server, pool=6) as bouncer:
        ready = threading.Barrier(12)

        def start(number: int) -> None:
            store = PostgresStore(bouncer.url().replace("/postgres", f"/{database}"))
            ready.wait(20)
            try:
                outcomes.append(store.claim("job", slot, f"t{number}", "r").outcome)
            except StoreError as error:
                outcomes.append(error)
            store.close()

        threads = [threading.Thread(target=start, args=(number,)) for number in range(12)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join(60)
    assert sorted(map(str, outcomes)) == ["running"] * 11 + ["won"]
    assert server.sql("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'") == [(0,)]


def test_the_administrators_script_makes_what_an_instance_makes_and_changes_nothing_again(
    server: PostgresServer, database: str, url: str
) -> None:
    """The same tables, functions, indexes and rights; in whatever schema was asked for, also beside other tables."""
    server.sql("CREATE TABLE public.orders (id int); GRANT SELECT ON public.orders TO PUBLIC", database=database)
    for place in ("leaselib", "made-by_DBA", "public"):
        store = PostgresStore(url, schema=place)
        assert win(store)
        quoted = f'"{place}"'
        before = everything_in(server, database, quoted)
        store.create_schema()
        with server.admin(database) as connection:
            connection.execute(schema_sql(place).encode())
        assert everything_in(server, database, quoted) == before
        assert len(store.runs("job")) == 1
        store.close()
        if place == "leaselib":
            server.sql("DROP SCHEMA leaselib CASCADE", database=database)
            with server.admin(database) as connection:
                connection.execute(schema_sql().encode())
            assert everything_in(server, database) == before
            assert win(PostgresStore(url, create=False))


def test_a_schema_that_is_dropped_comes_again_as_another_epoch(server: PostgresServer, database: str, url: str) -> None:
    store = PostgresStore(url)
    before = store.ping().epoch
    server.sql("DROP SCHEMA leaselib CASCADE", database=database)
    assert store.ping().epoch != before
    store.close()


@pytest.mark.parametrize("encoding", ["LATIN1", "SQL_ASCII"])
def test_a_database_in_another_encoding_is_refused(server: PostgresServer, encoding: str) -> None:
    """What was found, what is needed, what to do. Nothing is left there."""
    name = f"in_{encoding.lower()}"
    server.sql(f"CREATE DATABASE {name} ENCODING '{encoding}' TEMPLATE template0 LC_COLLATE 'C' LC_CTYPE 'C'")
    words = rf"encoding UTF8.*is {encoding}\. .*CREATE DATABASE name ENCODING 'UTF8' TEMPLATE template0"
    with pytest.raises(StoreError, match=words) as caught:
        PostgresStore(server.url(database=name)).now()
    assert not caught.value.transient
    assert server.sql("SELECT 1 FROM pg_namespace WHERE nspname = 'leaselib'", database=name) == []


FOREIGN = {
    "a table": "CREATE TABLE {place}.jobs (id int, title text); GRANT SELECT ON {place}.jobs TO PUBLIC",
    "an empty table of leaselib's shape": "CREATE TABLE {place}.namespaces (namespace text, epoch text)",
    "a view": "CREATE VIEW {place}.runs AS SELECT 1 AS one",
    "another tool's versions": "CREATE TABLE {place}.schema_version (version varchar(20), script text)",
    "a type": "CREATE TYPE {place}.runs AS ENUM ('a')",
    "an index": "CREATE TABLE {place}.mine (x int); CREATE INDEX runs_running ON {place}.mine (x)",
}


@pytest.mark.parametrize("kind", FOREIGN)
def test_what_is_not_leaselibs_is_neither_adopted_nor_changed(
    server: PostgresServer, database: str, url: str, kind: str
) -> None:
    """A schema that holds something of another program's under one of leaselib's names is refused as a whole."""
    server.sql(FOREIGN[kind].format(place="public"), database=database)
    before = everything_in(server, database, "public")
    words = r'the schema "public" holds .*(jobs|namespaces|runs|schema_version|runs_running).*\?schema=NAME'
    with pytest.raises(StoreError, match=words) as caught:
        PostgresStore(url, schema="public").now()
    assert not caught.value.transient
    with server.admin(database) as connection, pytest.raises(psycopg.errors.DuplicateObject, match=words):
        connection.execute(schema_sql("public").encode())
    assert everything_in(server, database, "public") == before


# ---- versions --------------------------------------------------------------------------------------------------------


def install(server: PostgresServer, database: str, files: str) -> None:
    """What instances of the version before made; `0001*` is the one before that."""
    text = "\n".join(file.read_text("utf-8") for file in sorted(VERSION_2.glob(files)))
    text = text.replace("{schema_literal}", "'leaselib'").replace("{schema}", "leaselib")
    with server.admin(database) as connection:
        connection.execute(text.encode())


def test_an_upgrade_waits_for_no_handler_and_a_second_one_for_no_backup(
    server: PostgresServer, database: str, url: str
) -> None:
    """The claims of all instances would wait behind it."""
    install(server, database, "*")
    with psycopg.connect(url) as other:
        other.execute("SELECT leaselib.finish_in_2('default', 'job', 0, 'token', 'success')")
        other.execute("LOCK leaselib.runs IN ROW EXCLUSIVE MODE")  # as with a run of its own
        PostgresStore(url).create_schema()
        other.execute("SELECT FROM leaselib.jobs")
        PostgresStore(url).create_schema()


@pytest.mark.parametrize("files", ["0001*", "*", None], ids=["from 1", "from 2", "new"])
def test_old_instances_and_new_ones_work_side_by_side(
    server: PostgresServer, database: str, url: str, files: str | None
) -> None:
    """An old one works on before, during and after the upgrade, or in a new schema; each meets what the other did."""
    if files is None:
        PostgresStore(url).create_schema()
    else:
        install(server, database, files)
    start = server.sql("SELECT date_trunc('second', now())")[0][0]
    start_ms = to_ms(start)
    done, failures, lives = threading.Event(), [], [0]

    def old() -> None:
        claim = "SELECT leaselib.claim_1('default', 'shared', %s, %s, 'old', 30000, 3, 'allow', 99999, 0, 9, 'manual', "
        claim += "NULL, 5000)"
        try:
            with server.admin(database) as own:
                while not done.is_set():
                    slot, token = start_ms + lives[0], f"old{lives[0]}"
                    ((answer,),) = own.execute(claim.encode(), (slot, token)).fetchall()
                    assert answer[1] in ("won", "running", "finished"), answer
                    beat = "SELECT leaselib.heartbeat_1('default', 'shared', %s, %s, 30000, '1', 5000)"
                    end = "SELECT leaselib.finish_1('default', 'shared', %s, %s, 'success', NULL, 5000)"
                    for call in (beat, end):
                        assert own.execute(call.encode(), (slot, token)).fetchone() == ([token, answer[1] == "won"],)
                    lives[0] += 1
        except BaseException as error:
            failures.append(error)

    thread = threading.Thread(target=old)
    thread.start()
    until(lambda: failures or lives[0] > 20, "lives before the upgrade")
    with contextlib.closing(PostgresStore(url)) as new:
        outcomes = set()
        for n in range(150):
            slot = start + timedelta(milliseconds=lives[0] + n % 3)
            answer = new.claim("shared", slot, f"new{n}", "new", overlap="allow", keep=0, history_size=9)
            outcomes.add(answer.outcome)
            assert new.finish("shared", slot, f"new{n}", "success") == (answer.outcome == "won")
        before = lives[0]
        until(lambda: failures or lives[0] > before + 20, "lives after the upgrade")
        done.set()
        thread.join(20)
        assert not failures, failures
        assert "won" in outcomes
        assert outcomes <= {"won", "running", "finished"}
        runs = new.runs("shared", limit=10**6)
        assert {(run.status, run.attempt) for run in runs} == {("success", 1)}
        assert server.sql("SELECT kept FROM leaselib.jobs", database=database) == [(len(runs),)]
    (served,) = server.sql("SELECT version, serves FROM leaselib.schema_version", database=database)
    assert served == (VERSION, [*range(1, VERSION + 1)])
    upgraded = everything_in(server, database)
    server.sql("DROP SCHEMA leaselib CASCADE", database=database)
    PostgresStore(url).create_schema()
    assert everything_in(server, database) == upgraded


def test_a_newer_schema_that_no_longer_serves_this_version_is_refused(
    server: PostgresServer, database: str, url: str
) -> None:
    """With both versions in the message; nothing is written. One that serves it is used."""
    store = PostgresStore(url)
    store.create_schema()
    server.sql(f"UPDATE leaselib.schema_version SET version = 99, serves = '{{{VERSION},99}}'", database=database)
    assert win(store)
    server.sql(
        "UPDATE leaselib.schema_version SET serves = '{99}'",
        f"DROP FUNCTION leaselib.trip_{VERSION}(text, jsonb, boolean, integer)",
        database=database,
    )
    before = everything_in(server, database)
    with pytest.raises(StoreError, match=f"version 99.*up to {VERSION} only. Upgrade leaselib") as caught:
        store.now()
    assert not caught.value.transient
    assert everything_in(server, database) == before
    store.close()


# ---- rights ----------------------------------------------------------------------------------------------------------


@pytest.fixture
def roles(server: PostgresServer, database: str) -> Iterator[tuple[str, str]]:
    """An application's role and one that only looks, without any right of their own."""
    names = (f"app_{database}", f"look_{database}")
    server.sql(
        f"REVOKE ALL ON DATABASE {database} FROM PUBLIC",
        "REVOKE ALL ON SCHEMA public FROM PUBLIC",
        *(f"CREATE ROLE {name} LOGIN" for name in names),
        f"GRANT CONNECT ON DATABASE {database} TO {', '.join(names)}",
        database=database,
    )
    yield names
    for name in names:
        server.sql(f"DROP OWNED BY {name}", f"DROP ROLE {name}", database=database)


@pytest.mark.parametrize("create", ["true", "false"])
def test_a_role_that_may_not_create_gets_on_with_the_grants_alone(
    server: PostgresServer, database: str, roles: tuple[str, str], create: str
) -> None:
    """First each error names the command that the administrator runs; then all works, but for what creates."""
    store = PostgresStore(server.url(roles[0], database, create=create))
    command = f"leaselib schema postgresql://{roles[0]}@127.0.0.1:{server.port}/{database}"
    with pytest.raises(StoreError, match=command) as caught:
        store.now()
    assert not caught.value.transient
    install(server, database, "*")
    with server.admin(database) as connection:
        connection.execute(grants_sql("leaselib", roles[0]).encode())  # before the upgrade, which they cover
        with pytest.raises(StoreError, match=f"or older, and .*{command}"):
            store.now()
        connection.execute(schema_sql().encode())
    slot = store.now().replace(microsecond=0)
    assert store.claim("job", slot, "t", "r").outcome == "won"
    assert store.heartbeat("job", slot, "t", 30, "1")
    with psycopg.connect(server.url(roles[0], database)) as own:
        assert store.confirm(own, "job", slot, "t")
        assert store.finish_inside(own, "job", slot, "t")
    assert (store.jobs(), store.purge("job")) == (["job"], 1)
    for statement in ("DROP TABLE leaselib.runs", "CREATE TABLE leaselib.x ()", "ALTER TABLE leaselib.runs ADD x int"):
        with (
            psycopg.connect(server.url(roles[0], database)) as own,
            pytest.raises(psycopg.errors.InsufficientPrivilege),
        ):
            own.execute(statement.encode())
    store.close()


def test_a_role_that_only_looks_can_look_and_begins_nothing(
    server: PostgresServer, database: str, roles: tuple[str, str], capsys: pytest.CaptureFixture[str]
) -> None:
    """`read_only` grants: reading works, writing is a permanent StoreError that names the grants."""
    owner = PostgresStore(server.url(database=database))
    slot = owner.now().replace(microsecond=0)
    owner.claim("job", slot, "t", "r")
    with server.admin(database) as connection:
        connection.execute(grants_sql("leaselib", roles[1], read_only=True).encode())
    store = PostgresStore(server.url(roles[1], database))
    assert (store.runs("job"), store.jobs(), store.ping().epoch) == (owner.runs("job"), ["job"], owner.ping().epoch)
    with pytest.raises(StoreError, match=r"permission denied.*leaselib schema URL") as caught:
        store.heartbeat("job", slot, "t", 30)
    assert not caught.value.transient
    can_look_and_not_steer(owner, store, "permission denied.*Grant the role")
    for url in (server.url(roles[1], database), server.url(database=database)):
        assert main(["status", url]) == 0
        assert main(["status", f"{url}?namespace=typo"]) == 0
        assert "nobody has used this namespace yet" in capsys.readouterr().out
    assert server.sql("SELECT namespace FROM leaselib.namespaces", database=database) == [("default",)]
    store.close()
    owner.close()


def test_the_public_may_execute_no_function_and_read_no_table(server: PostgresServer, database: str, url: str) -> None:
    """Also in a schema that everybody may use."""
    PostgresStore(url, schema="public").create_schema()
    found = server.sql(
        "SELECT proname, has_function_privilege('public', oid, 'EXECUTE') FROM pg_proc "
        "WHERE pronamespace = 'public'::regnamespace UNION ALL SELECT relname, has_table_privilege('public', oid, "
        "'SELECT, INSERT, UPDATE, DELETE') FROM pg_class WHERE relkind = 'r' AND relnamespace = 'public'::regnamespace",
        database=database,
    )
    assert {"trip_7", "board"} < {name for name, _ in found}
    assert [name for name, allowed in found if allowed] == []
