"""The `password` argument, with a server that checks passwords."""

import threading

import psycopg
import pytest

from leaselib import ConfigurationError, PostgresStore, StoreError
from tests.support.hosts.stack_variables import SECRET, variables_leaked_by
from tests.support.stores.sql_stores import raises_transient
from tests.support.waiting import until

pytestmark = pytest.mark.system

TOKEN = 'db.test:5432/?Action=connect&Signature=a%2F b\\"c'


@pytest.fixture(scope="module")
def url(module_server):
    module_server.sql("CREATE ROLE app LOGIN SUPERUSER")
    rules = module_server.data / "pg_hba.conf"
    rules.write_text("host all app 127.0.0.1/32 scram-sha-256\n" + rules.read_text())
    module_server.sql("SELECT pg_reload_conf()")

    def requires_password():
        try:
            module_server.admin(user="app").close()
        except psycopg.OperationalError:
            return True
        return False

    until(requires_password, "the new authentication rule")
    return module_server.url("app")


@pytest.fixture(autouse=True)
def reset_password(server, url):
    server.sql(f"ALTER ROLE app PASSWORD '{TOKEN}'")


@pytest.mark.slow
def test_each_new_connection_uses_the_current_password(server, url, make_store):
    tokens = [TOKEN]
    store = make_store(url, password=lambda: tokens[-1])
    store.ping()
    server.sql("ALTER ROLE app PASSWORD 'r0tated'")
    store.close()
    with raises_transient("authentication failed"):
        store.ping()
    tokens.append("r0tated")
    assert store.ping()
    assert store.diagnose()


def test_password_can_be_a_string(url, make_store):
    assert make_store(url, password=TOKEN).ping()
    store = make_store(url, password="s3cret")
    with pytest.raises(StoreError, match="authentication failed") as caught:
        store.ping()
    assert not caught.value.transient
    assert "s3cret" not in f"{caught.value} {store!r} {store._config!r}"


@pytest.mark.parametrize("from_function", [False, True])
def test_each_new_connection_converts_the_password_to_text(server, url, make_store, from_function):
    tokens = []

    class SecretName(str):
        def __str__(self):
            return tokens[-1]

    name = SecretName("database")
    store = make_store(url, password=(lambda: name) if from_function else name)
    tokens.append(TOKEN)
    assert store.ping()
    server.sql("ALTER ROLE app PASSWORD 'r0tated'")
    tokens.append("r0tated")
    store.close()
    assert store.ping()


@pytest.mark.parametrize(
    ("fetch", "message"),
    [
        (lambda: {}["token"], "password function raised KeyError"),
        (lambda: None, "got a value of type NoneType"),
        (lambda: "a\0b", "must return non-empty text"),
    ],
)
def test_failing_password_function_is_a_transient_error(url, make_store, fetch, message):
    with raises_transient(message):
        make_store(url, password=fetch).ping()


def test_slow_password_function_times_out(url, make_store):
    ready = threading.Event()
    store = make_store(url, password=lambda: ready.wait(30) and TOKEN)
    with raises_transient("password function did not return within"):
        store.ping(timeout=0.5)
    ready.set()
    assert store.ping()


async def fetch_asynchronously():
    return TOKEN


@pytest.mark.parametrize(
    ("location", "password"), [("u@h", 5), ("u@h", ""), ("u@h", fetch_asynchronously), ("u:s3cret@h", str)]
)
def test_invalid_password_argument_is_rejected(location, password):
    with pytest.raises(ConfigurationError, match="password") as caught:
        PostgresStore(f"postgresql://{location}/db", password=password)
    assert "s3cret" not in str(caught.value)


@pytest.mark.slow
def test_password_function_does_not_make_other_errors_transient(url, make_store):
    store = make_store(url.rpartition("/")[0] + "/missing", password=lambda: TOKEN)
    with pytest.raises(StoreError, match="does not exist") as caught:
        store.ping()
    assert not caught.value.transient


@pytest.mark.parametrize("password", [SECRET, lambda: SECRET], ids=["string", "function"])
def test_no_variable_shows_a_rejected_password(url, make_store, password):
    with pytest.raises(StoreError, match="authentication failed") as caught:
        make_store(url, password=password).ping()
    assert not variables_leaked_by(caught.value)
