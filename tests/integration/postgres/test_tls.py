"""A server that accepts only TLS. By default, libpq follows a failed TLS attempt with a plain one, which it refuses."""

import subprocess
from contextlib import contextmanager

import psycopg
import pytest

from tests.support.postgres_servers import postgres_server
from tests.support.sql_stores import raises_permanent, raises_transient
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


@contextmanager
def tls_server(**options):
    with postgres_server() as server:
        server.sql("CREATE ROLE app LOGIN PASSWORD 'secret'", "CREATE ROLE plain LOGIN PASSWORD 'secret'")
        server.stop()
        command = "openssl req -new -x509 -nodes -subj /CN=db -keyout server.key -out server.crt"
        owner = server.data.stat()
        subprocess.run(
            command.split(), cwd=server.data, user=owner.st_uid, umask=0o077, check=True, capture_output=True
        )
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
        ("stranger:secret", "", "no pg_hba"),
    ],
)
def test_real_rejection_is_permanent(server, make_store, login, query, cause):
    store = make_store(f"postgresql://{login}@127.0.0.1:{server.port}/postgres{query}")
    with raises_permanent(cause):
        store.ping()


def accepts_connections(server):
    try:
        server.admin().close()
    except psycopg.OperationalError:
        return False
    return True


def test_server_without_a_usable_cipher_is_a_permanent_error(make_store):
    cipher_for_another_key_type = "ECDHE-ECDSA-AES128-GCM-SHA256"
    with tls_server(ssl_max_protocol_version="TLSv1.2") as server:
        server.sql(f"ALTER SYSTEM SET ssl_ciphers = '{cipher_for_another_key_type}'", "SELECT pg_reload_conf()")
        until(lambda: not accepts_connections(server), "the server to reload its ciphers")
        with raises_permanent("handshake failure"):
            make_store(server.url()).ping()
