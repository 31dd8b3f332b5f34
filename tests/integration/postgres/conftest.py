"""Each test module has its own server, and each test starts without leaselib's schema."""

import uuid
from contextlib import ExitStack, closing

import psycopg
import pytest

from leaselib import PostgresStore
from tests.support.servers.postgres_servers import postgres_server
from tests.support.servers.proxy import Proxy


@pytest.fixture(scope="module")
def module_server():
    with postgres_server() as server:
        yield server


@pytest.fixture
def server(module_server):
    """The module's server. A test that stops or reconfigures it must restore it."""
    module_server.sql("DROP SCHEMA IF EXISTS leaselib, public CASCADE", "CREATE SCHEMA public")
    return module_server


@pytest.fixture
def admin(server):
    """A superuser connection in autocommit mode."""
    with server.admin() as connection:
        yield connection


@pytest.fixture
def app_connection(server):
    """A connection like a handler's, whose first statement opens a transaction."""
    with closing(psycopg.connect(server.url())) as connection:
        yield connection


@pytest.fixture
def make_store():
    """A factory for stores that are closed after the test."""
    with ExitStack() as stack:
        yield lambda url, **options: stack.enter_context(closing(PostgresStore(url, **options)))


@pytest.fixture
def store(server, make_store):
    """A store that has created its schema and has an idle connection."""
    store = make_store(server.url())
    store.ping()
    return store


@pytest.fixture
def role(server):
    """The name of a new role without privileges."""
    name = f"role_{uuid.uuid4().hex}"
    server.sql(f"CREATE ROLE {name} LOGIN")
    return name


@pytest.fixture
def effects(server):
    """Create a table for handlers to write to, and return a function that lists its committed values."""
    server.sql("CREATE TABLE effects (value text)")
    return lambda: [value for (value,) in server.sql("SELECT value FROM effects")]


@pytest.fixture
def proxy(server):
    with Proxy(("127.0.0.1", server.port)) as proxy:
        yield proxy


@pytest.fixture
def proxied_store(proxy, make_store):
    return make_store(f"postgresql://postgres@127.0.0.1:{proxy.port}/postgres")
