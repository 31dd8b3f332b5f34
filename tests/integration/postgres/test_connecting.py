"""Name resolution, multiple addresses and connection errors."""

import socket
import sys

import pytest

from leaselib import StoreError
from leaselib._util import threads
from tests.support.servers.resolver import fake_resolver
from tests.support.stores.sql_stores import (
    raises_transient,
)

pytestmark = pytest.mark.system


@pytest.fixture
def resolver(store):
    with fake_resolver() as resolver:
        yield resolver


@pytest.fixture
def named_store(server, resolver, make_store):
    return make_store(f"postgresql://postgres@db.test:{server.port}/postgres")


@pytest.fixture
def closed_port():
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield reserved.getsockname()[1]


@pytest.mark.slow
def test_slow_lookup_times_out_and_its_result_serves_the_retry(named_store, resolver):
    resolver.responding.clear()
    for operation in (named_store.ping, named_store.create_schema, named_store.diagnose):
        with raises_transient("Could not resolve the host name within"):
            operation(timeout=0.05)
    resolver.responding.set()
    named_store.ping()
    assert resolver.lookups == 1


def test_each_new_connection_resolves_the_name_again(named_store, resolver):
    named_store.ping()
    named_store.close()
    addresses = resolver.addresses.pop("db.test")
    with raises_transient("not known"):
        named_store.ping()
    resolver.addresses["db.test"] = addresses
    named_store.ping()


@pytest.mark.skipif(sys.platform != "linux", reason="needs a second loopback address")
@pytest.mark.parametrize("fault", ["refuses", "hangs"])
def test_second_address_is_used_and_then_preferred(server, named_store, resolver, fault):
    resolver.addresses["db.test"] = ["127.0.0.2", "127.0.0.1"]
    with socket.socket() as first:
        first.bind(("127.0.0.2", server.port))
        if fault == "hangs":
            first.listen()
        named_store.ping(timeout=1.9)
    named_store.close()

    with socket.create_server(("127.0.0.2", server.port)) as first:
        named_store.ping()
        first.setblocking(False)
        with pytest.raises(BlockingIOError):
            first.accept()


def test_unresolvable_host_is_skipped(server, resolver, make_store):
    make_store(f"postgresql://postgres@gone.test:{server.port},db.test:{server.port}/postgres").ping()


def test_host_from_the_environment_is_resolved_in_python(server, resolver, make_store, monkeypatch):
    monkeypatch.setenv("PGHOST", "db.test")
    make_store(f"postgresql:///postgres?user=postgres&port={server.port}").ping()
    assert resolver.lookups == 1


@pytest.mark.parametrize(
    ("query", "variables", "service", "expected"),
    [
        ("", {"PGHOST": "db.test"}, "", "sslmode=prefer"),
        ("", {"PGHOST": "127.0.0.1,db.test"}, "", "sslmode=prefer"),
        ("", {"PGHOST": "{folder}"}, "", "local connection"),
        ("host=localhost", {"PGHOST": "db.test"}, "", "local connection"),
        ("", {"PGHOST": "db.test", "PGHOSTADDR": "127.0.0.1"}, "", "local connection"),
        ("service=jobs", {}, "host=127.0.0.1", "local connection"),
        # The first host answers, so libpq never looks up the second. It uses no TLS on a socket.
        ("service=jobs", {}, "host=127.0.0.1,db.test", "sslmode=prefer"),
        ("", {"PGSERVICE": "jobs"}, "host={folder},db.test\nsslmode=verify-full", "TLS, verified"),
        ("", {"PGHOST": "{folder},db.test", "PGSSLMODE": "verify-full"}, "", "TLS, verified"),
    ],
)
def test_network_check_judges_the_hosts_that_libpq_uses(
    server, resolver, make_store, tmp_path, monkeypatch, query, variables, service, expected
):
    services = tmp_path / "services"
    services.write_text(f"[jobs]\n{service.format(folder=server.folder)}\n")
    for name, value in {"PGSERVICEFILE": str(services), "PGPORT": str(server.port), **variables}.items():
        monkeypatch.setenv(name, value.format(folder=server.folder))
    findings = make_store(f"postgresql://postgres@/postgres?{query}").diagnose()
    assert [finding.found for finding in findings if finding.what == "network"] == [expected]


def test_overridden_pghost_does_not_lock_out_a_read_only_role(server, store, role, make_store, monkeypatch):
    server.sql(f"GRANT postgres TO {role}", f"ALTER ROLE {role} SET default_transaction_read_only = on")
    monkeypatch.setenv("PGHOST", "127.0.0.1")
    with make_store(f"postgresql://{role}@127.0.0.1:{server.port}/postgres").read_only() as reader:
        assert not reader.jobs()


def test_connects_when_no_thread_can_be_started(named_store, monkeypatch):
    def refuse(name, target):
        raise RuntimeError("can't create new thread at interpreter shutdown")

    monkeypatch.setattr(threads, "spawn", refuse)
    named_store.ping()


def test_connects_through_a_unix_socket(server, make_store):
    make_store(f"postgresql:///postgres?user=postgres&host={server.folder}&port={server.port}").ping()


def test_service_file_can_list_several_hosts(server, closed_port, make_store, tmp_path, monkeypatch):
    services = tmp_path / "services"
    services.write_text(f"[jobs]\nuser=postgres\nport={closed_port},{server.port}\nhost=127.0.0.1,127.0.0.1\n")
    monkeypatch.setenv("PGSERVICEFILE", str(services))
    make_store("postgresql:///?service=jobs").ping()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("location", "message", "transient"),
    [
        ("unknown_role:s3cret@127.0.0.1:{port}/postgres", "unknown_role.*user name", False),
        ("postgres:s3cret@127.0.0.1:{port}/missing", "does not exist.*CREATE DATABASE", False),
        ("postgres:s3cret@127.0.0.1:{port}/postgres?sslmode=require", "does not support SSL", False),
        ("postgres:s3cret@127.0.0.1:{silent}/postgres?connect_timeout=0.2", "within 0.2 s", True),
        ("postgres:s3cret@127.0.0.1:{closed}/postgres", "refused", True),
        ("postgres:s3cret@127.0.0.1:{port},127.0.0.1:{closed}/missing", "does not exist.*refused", True),
        ("postgres@127.0.0.1:{port}/postgres?password=s3cret&create=false&schema=x", "leaselib schema", False),
    ],
)
def test_connection_error_names_the_cause_but_not_the_password(
    server, closed_port, make_store, location, message, transient
):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        ports = {"port": server.port, "closed": closed_port, "silent": silent.getsockname()[1]}
        store = make_store("postgresql://" + location.format(**ports))
        with pytest.raises(StoreError, match=message) as caught:
            store.ping()
    assert caught.value.transient is transient
    assert "s3cret" not in f"{caught.value} {caught.value!r} {store!r}"
