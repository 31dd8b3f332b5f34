"""`leaselib check` on real PostgreSQL servers: what is wrong with them shows, also to a role without rights."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from leaselib.cli import main
from leaselib.stores.postgres import PostgresStore
from leaselib.stores.postgres._schema import grants_sql
from tests.support.postgres_servers import Binaries, PostgresServer, majors, postgres_server, server_folder
from tests.support.waiting import until

pytestmark = pytest.mark.system
SOUND = {
    "fsync": "on",
    "idle_in_transaction_session_timeout": "5min",
}


@pytest.fixture(scope="module", params=[*majors()] or ["none"])
def server(request: pytest.FixtureRequest) -> Iterator[PostgresServer]:
    """A server of each major version that is found, with settings that nothing is to be said about."""
    binaries: Binaries | None = majors().get(request.param)
    with postgres_server(options=SOUND, binaries=binaries) as own:
        own.sql("CREATE ROLE app LOGIN")
        PostgresStore(own.url()).create_schema()
        yield own


def levels(url: str) -> dict[str, str]:
    """What was looked at, and how it was found."""
    store = PostgresStore(url, create=False)
    try:
        return {finding.what: finding.level for finding in store.examine()}
    finally:
        store.close()


def reset(server: PostgresServer) -> None:
    """Every setting is as at first."""
    server.sql("ALTER SYSTEM RESET ALL", "SELECT pg_reload_conf()")
    until(lambda: set(levels(server.url()).values()) == {"fine"}, "the server reads its settings again")


def test_each_setting_that_endangers_leases_is_seen_by_any_role(
    server: PostgresServer, capsys: pytest.CaptureFixture[str]
) -> None:
    assert set(levels(server.url("app")).values()) == {"fine"}
    assert main(["check", server.url()]) == 0
    for setting, what, level in (
        ("statement_timeout = '100ms'", "time-outs", "trouble"),
        ("idle_in_transaction_session_timeout = 0", "open transactions", "note"),
    ):
        server.sql(f"ALTER ROLE app SET {setting}")
        assert {key: level for key, level in levels(server.url("app")).items() if level != "fine"} == {what: level}
        server.sql("ALTER ROLE app RESET ALL")
    server.sql("ALTER SYSTEM SET autovacuum = off", "SELECT pg_reload_conf()")
    until(lambda: levels(server.url("app"))["vacuum"] == "trouble", "the server reads its settings again")
    assert main(["check", server.url()]) == 1
    assert "Turn it on." in capsys.readouterr().out
    reset(server)


def test_a_database_that_no_program_has_used_yet_is_no_trouble(
    server: PostgresServer, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["check", server.url(schema="later")]) == 0
    assert "nobody has used this store yet" in capsys.readouterr().out


def test_what_other_roles_use_up_is_seen_by_any_role(server: PostgresServer) -> None:
    with ExitStack() as stack:
        for _ in range(55):
            stack.enter_context(server.admin())
        assert levels(server.url("app"))["connections"] == "note"


def test_a_role_that_may_only_read_and_a_standby_that_nobody_named_keep_jobs_from_starting(
    server: PostgresServer, capsys: pytest.CaptureFixture[str]
) -> None:
    PostgresStore(server.url()).ping()
    server.sql(*grants_sql("leaselib", "app", read_only=True).split(";\n"))
    assert main(["check", server.url("app")]) == 1
    assert capsys.readouterr().out.splitlines()[1].startswith("trouble  writes")
    server.sql("ALTER SYSTEM SET synchronous_standby_names = 'nobody'", "SELECT pg_reload_conf()")
    until(lambda: levels(server.url())["standbys"] == "trouble", "the server reads its settings again")
    assert main(["check", "--timeout", "1", server.url()]) == 1
    said = capsys.readouterr().out
    assert "trouble  writes" in said
    assert "trouble  standbys" in said
    reset(server)


def test_a_standby_is_trouble_and_its_primary_has_a_note(server: PostgresServer) -> None:
    with server_folder() as folder:
        standby = server.base_backup(folder, "second")
        standby.start()
        try:
            until(lambda: levels(server.url("app"))["standbys"] == "note", "the standby is connected")
            assert main(["check", standby.url()]) == 1
        finally:
            standby.kill()
