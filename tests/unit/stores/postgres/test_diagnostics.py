"""The checks of a PostgreSQL server's settings."""

import pytest

from leaselib.stores._finding import ERROR, OK, WARNING
from leaselib.stores.postgres._config import parse_config
from leaselib.stores.postgres._diagnostics import check_network, check_schema, check_server

SAFE_SETTINGS = {
    "server_version": "16.2 (Debian)",
    "fsync": "on",
    "full_page_writes": "on",
    "autovacuum": "on",
    "role": "app",
    "idle_in_transaction_session_timeout": "300000",
    "synchronous_standby_names": "",
    "standbys": "0",
    "oldest_transaction_s": "0",
    "statement_timeout": "0",
    "max_connections": "100",
    "clients": "3",
}


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, {}),
        ({"fsync": "off"}, {"durability": ERROR}),
        ({"full_page_writes": "off"}, {"durability": ERROR}),
        ({"neon": "on", "fsync": "off", "synchronous_standby_names": "walproposer"}, {}),
        ({"standbys": "1"}, {"standbys": WARNING}),
        ({"standbys": "1", "synchronous_standby_names": "b"}, {}),
        ({"synchronous_standby_names": "b"}, {"standbys": ERROR}),
        ({"statement_timeout": "200"}, {"time-outs": ERROR}),
        ({"statement_timeout": "30000"}, {}),
        ({"transaction_timeout": "300"}, {"time-outs": ERROR}),
        ({"alembic": "on"}, {"migrations": WARNING}),
        ({"clients": "95"}, {"connections": WARNING}),
        ({"max_connections": "25", "clients": "19"}, {}),
        ({"max_connections": "25", "clients": "19", "superuser_reserved_connections": "5"}, {"connections": WARNING}),
        ({"max_connections": "25", "clients": "19", "reserved_connections": "5"}, {"connections": WARNING}),
        ({"autovacuum": "off"}, {"vacuum": ERROR}),
        ({"oldest_transaction_s": "7300"}, {"vacuum": WARNING}),
        ({"oldest_transaction_s": "7300", "autovacuum": "off"}, {"vacuum": ERROR}),
        ({"idle_in_transaction_session_timeout": "0"}, {"open transactions": WARNING}),
    ],
)
def test_unsafe_setting_is_reported_with_advice(changes, expected):
    findings = check_server(SAFE_SETTINGS | changes)
    assert {finding.what: finding.level for finding in findings if finding.level != OK} == expected
    assert all(finding.advice.endswith(".") == (finding.level != OK) for finding in findings)


@pytest.mark.parametrize(
    ("location", "level"),
    [
        ("db/b", WARNING),
        ("db/b?sslmode=require", WARNING),
        ("db/b?sslmode=verify-full", OK),
        ("/b", OK),
        ("localhost/b", OK),
        ("%2Frun%2Fpostgresql/b", OK),
        ("localhost,db/b", WARNING),
        ("localhost/b?hostaddr=192.0.2.2", WARNING),
    ],
)
def test_unverified_remote_connection_is_a_warning(location, level):
    config = parse_config(f"postgresql://{location}")
    assert check_network(config.hosts, config.parameters.get("sslmode", "prefer")).level == level


@pytest.mark.parametrize(
    ("location", "variable", "hosts"),
    [("/b", "PGHOST", ["db"]), ("localhost/b", "PGHOST", ["localhost"]), ("localhost/b", "PGHOSTADDR", ["db"])],
)
def test_environment_supplies_the_host_or_address_that_the_url_lacks(monkeypatch, location, variable, hosts):
    monkeypatch.setenv(variable, "db")
    assert parse_config(f"postgresql://{location}").hosts == hosts


def test_public_schema_gets_a_warning():
    assert [finding.level for finding in check_schema("public")] == [WARNING]
    assert check_schema("leaselib") == []
