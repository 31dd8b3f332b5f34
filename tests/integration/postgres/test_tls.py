"""A server that accepts only TLS. By default, libpq follows a failed TLS attempt with a plain one, which it refuses."""

import shutil
import subprocess
from contextlib import contextmanager

import pytest

from leaselib.stores.postgres._errors import connect_error, store_error
from tests.support.servers.postgres_servers import postgres_server
from tests.support.stores.sql_stores import raises_permanent, raises_transient
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.slow]

ACCESS_RULES = """
hostssl all postgres 127.0.0.1/32 trust
hostssl all app 127.0.0.1/32 scram-sha-256
hostssl all banned 127.0.0.1/32 reject
hostnossl all plain 127.0.0.1/32 scram-sha-256
"""
HANDSHAKE_PIECE = 2
"""The server's first piece accepts the request for TLS."""


def create_certificate(server, name):
    """Write a self-signed NAME.crt and NAME.key into the server's data folder."""
    command = f"openssl req -new -x509 -nodes -subj /CN={name} -keyout {name}.key -out {name}.crt"
    owner = server.data.stat()
    subprocess.run(command.split(), cwd=server.data, user=owner.st_uid, umask=0o077, check=True, capture_output=True)


@contextmanager
def tls_server(**options):
    with postgres_server() as server:
        server.sql("CREATE ROLE app LOGIN PASSWORD 'secret'", "CREATE ROLE plain LOGIN PASSWORD 'secret'")
        server.stop()
        create_certificate(server, "server")
        (server.data / "pg_hba.conf").write_text(ACCESS_RULES)
        server.options |= {"ssl": "on", **options}
        server.start()
        yield server


@pytest.fixture(scope="module")
def module_server():
    with tls_server(ssl_min_protocol_version="TLSv1.3") as server:
        yield server


@pytest.mark.parametrize("query", ["", "?sslmode=prefer", "?sslmode=require"])
def test_cut_handshake_is_an_outage(proxy, make_store, query):
    store = make_store(f"postgresql://postgres@127.0.0.1:{proxy.port}/postgres{query}")
    proxy.drop_answer(HANDSHAKE_PIECE)
    with raises_transient("SSL|closed"):
        store.ping()
    store.ping()


@pytest.mark.parametrize(
    ("login", "query", "cause"),
    [
        ("app:wrong", "", "authentication failed"),
        ("app:wrong", "?sslmode=require", "authentication failed"),
        ("app:wrong", "?sslmode=allow", "authentication failed"),
        ("app:secret", "?sslmode=disable", "no pg_hba"),
        ("plain:wrong", "", "authentication failed"),
        ("plain:wrong", "?sslmode=disable", "authentication failed"),
        ("plain:secret", "?sslmode=require", "no pg_hba"),
        ("banned:secret", "", "pg_hba.conf rejects"),
        ("app:secret", "?ssl_max_protocol_version=TLSv1.2", "protocol version"),
        ("app:secret", "?ssl_min_protocol_version=TLSv1&ssl_max_protocol_version=TLSv1.1", "protocol"),
        ("stranger:secret", "", "no pg_hba"),
    ],
)
def test_real_rejection_is_permanent(server, make_store, login, query, cause):
    store = make_store(f"postgresql://{login}@127.0.0.1:{server.port}/postgres{query}")
    with raises_permanent(cause):
        store.ping()


def test_server_without_a_usable_cipher_is_a_permanent_error(make_store):
    cipher_for_another_key_type = "ECDHE-ECDSA-AES128-GCM-SHA256"
    with tls_server(ssl_max_protocol_version="TLSv1.2") as server:
        server.sql(f"ALTER SYSTEM SET ssl_ciphers = '{cipher_for_another_key_type}'", "SELECT pg_reload_conf()")
        until(lambda: not server.is_ready(), "the server to reload its ciphers")
        with raises_permanent("handshake failure"):
            make_store(server.url()).ping()


def test_client_certificate_of_an_unknown_authority_is_a_permanent_error(make_store, tmp_path):
    with tls_server(ssl_max_protocol_version="TLSv1.2", ssl_ca_file="server.crt") as server:
        create_certificate(server, "stranger")
        key = shutil.copy(server.data / "stranger.key", tmp_path)  # libpq refuses a key that another user owns.
        with raises_permanent("unknown ca"):
            make_store(f"{server.url()}?sslcert={server.data}/stranger.crt&sslkey={key}").ping()


@pytest.mark.parametrize(
    ("cause", "is_transient"),
    [
        ("tlsv1 alert unknown ca", False),
        ("tlsv1 alert access denied", False),
        ("tlsv1 alert insufficient security", False),
        ("no protocols available", False),
        ("tlsv1 alert internal error", True),
        ("sslv3 alert bad record mac", True),
    ],
)
def test_only_a_tls_failure_that_can_pass_by_itself_is_an_outage(cause, is_transient):
    plain_attempt = 'FATAL:  no pg_hba.conf entry for host "127.0.0.1", user "app", database "shop", no encryption'
    error = connect_error(f"connection failed: SSL error: {cause}\nconnection failed: {plain_attempt}\n")
    assert store_error(error, "postgresql://db").transient == is_transient
