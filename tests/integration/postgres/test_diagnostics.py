"""Unsafe server settings are reported on each PostgreSQL version, even to a role without privileges."""

import re
from contextlib import ExitStack, closing
from functools import partial

import pytest

from leaselib import PostgresStore
from leaselib.cli import main
from leaselib.stores.postgres import grants_sql
from tests.support.servers.postgres_servers import majors, postgres_server

pytestmark = [pytest.mark.system, pytest.mark.slow]


@pytest.fixture(scope="module", params=list(majors()))
def module_server(request):
    safe_settings = {"fsync": "on", "idle_in_transaction_session_timeout": "5min"}
    with postgres_server(options=safe_settings, binaries=majors()[request.param]) as server:
        yield server


def problems(url):
    with closing(PostgresStore(url, create=False)) as store:
        return {finding.what: finding.level for finding in store.diagnose() if finding.level != "fine"}


def test_safe_server_passes(server, store, role):
    assert problems(server.url(role)) == {}
    assert main(["check", server.url()]) == 0


def test_unused_database_passes(server, capsys):
    assert main(["check", server.url()]) == 0
    assert "store has not been used yet" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("setting", "expected"),
    [
        ("statement_timeout = '900ms'", {"time-outs": "trouble"}),
        ("idle_in_transaction_session_timeout = 0", {"open transactions": "note"}),
    ],
)
def test_unsafe_role_setting_is_reported(server, role, setting, expected):
    server.sql(f"ALTER ROLE {role} SET {setting}")
    assert problems(server.url(role)) == expected


def test_disabled_autovacuum_is_an_error(server, store, role, capsys, request):
    request.addfinalizer(partial(server.reconfigure, "autovacuum", "on"))
    server.reconfigure("autovacuum", "off")
    assert problems(server.url(role)) == {"vacuum": "trouble"}
    assert main(["check", server.url()]) == 1
    assert "Enable autovacuum." in " ".join(capsys.readouterr().out.split())


def test_connections_of_other_roles_are_counted(server, role):
    with ExitStack() as stack:
        for _ in range(55):
            stack.enter_context(server.admin())
        assert problems(server.url(role)) == {"connections": "note"}


def test_read_only_role_fails_the_write_check(server, store, role, capsys):
    server.sql(grants_sql("leaselib", role, read_only=True))
    assert main(["check", server.url(role)]) == 1
    assert re.search("error +writes", capsys.readouterr().out)


def test_missing_synchronous_standby_is_an_error(server, store, capsys, request):
    request.addfinalizer(partial(server.reconfigure, "synchronous_standby_names", ""))
    server.reconfigure("synchronous_standby_names", "absent")
    assert main(["check", "--timeout", "1", server.url()]) == 1
    output = capsys.readouterr().out
    assert re.search("error +writes", output)
    assert re.search("error +standbys", output)


def test_asynchronous_standby_is_a_warning_and_cannot_be_the_store(server, store, role):
    with server.standby("second") as standby:
        assert problems(server.url(role)) == {"standbys": "note"}
        assert main(["check", standby.url()]) == 1
