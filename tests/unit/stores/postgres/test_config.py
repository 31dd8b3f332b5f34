"""Parsing a PostgreSQL URL."""

import math
import random
import socket
import sys
from urllib.parse import quote

import pytest

from leaselib import ConfigurationError, PostgresStore
from leaselib.stores import open_store
from leaselib.stores.postgres._config import parse_config


@pytest.mark.parametrize(
    "url",
    [
        "postgresql://u:s3cret@h:port/db",
        "postgresql://u:s3cret@h/db?nonsense=1",
        "postgresql://u:s3cret@h/db?create=maybe",
        "postgresql://u:s3cret@h/db?schema=a%20b",
        "postgresql://u:s3cret@h/db?namespace=",
        "postgresql://u:s3cret@h/db?namespace=a%09b",
        "postgresql://u:s3cret@h/db?connect_timeout=soon",
        "postgresql://u:s3cret@h/db?max_connections=0",
        "postgresql://u:s3cret@h:99999/db",
        "postgresql://u:pass/s3cret@h/db",
        "postgresql://u:pw@h/d?s3cret2=1",
        "postgresql://h/db;password=s3cret",
        "postgresql://h/db&user=u&password=s3cret",
        "postgresql://h,password=s3cret,ssl=True",
        "postgresql://app@shop.iam:s3cret@h/db",
        "postgresql://u:s3cret@h/db?sslmode=require?namespace=shop",
        "postgres://u:s3cret@h/db?sslmode=require&supa=base-pooler.x",
        "mysql://u:s3cret@h/db",
        "host=h password=s3cret",
    ],
)
def test_invalid_url_is_rejected_without_showing_the_password(url):
    with pytest.raises(ConfigurationError) as caught:
        PostgresStore(url)
    assert "s3cret" not in f"{caught.value!r} {caught.value.__cause__!r} {caught.value.__context__!r}"


def test_random_passwords_round_trip_when_escaped_and_are_never_shown():
    generator = random.Random(1)
    for _ in range(300):
        password = "s3cret" + "".join(generator.choices("ab1 :/?#@%&=,'\\é", k=5)) + "s3cret"
        config = parse_config(f"postgresql://user:{quote(password, safe='')}@host/db")
        assert config.parameters["password"] == password
        assert "s3cret" not in repr(config)
        try:
            unescaped = repr(PostgresStore(f"postgresql://user:{password}@host/db"))
        except ConfigurationError as error:
            unescaped = str(error)
        assert "s3cret" not in unescaped


@pytest.mark.parametrize(
    ("name", "hint"),
    [
        ("connect_timout", "did you mean 'connect_timeout'"),
        ("namespce", "did you mean 'namespace'"),
        ("ApplicationName", "did you mean 'application_name'"),
        ("pgbouncer", "remove it"),
        ("connection_limit", "remove it"),
        ("currentSchema", "remove it"),
        ("ssl", ""),
    ],
)
def test_unknown_parameter_is_named(name, hint):
    with pytest.raises(ConfigurationError, match=f"unknown parameter '{name}'.*{hint}"):
        PostgresStore(f"postgresql://u:pw@h/d?sslmode=require&{name}=0")


@pytest.mark.parametrize(("ssl", "mode"), [("true", "require"), ("require", "require"), ("verify-full", "verify-full")])
def test_ssl_is_an_alias_of_sslmode(ssl, mode):
    assert parse_config(f"postgresql://h/db?namespace=a&ssl={ssl}").parameters["sslmode"] == mode


def test_store_options_are_separated_from_libpq_parameters():
    url = "postgresql://u:p%40ss@a:5433,[::1]:5434/db?namespace=n%20m&schema=S-1&create=no&max_connections=7"
    config = parse_config(url, namespace="overridden")
    assert (config.namespace, config.schema, config.create, config.max_connections) == ("n m", "S-1", False, 7)
    assert config.parameters.items() >= {"host": "a,::1", "port": "5433,5434", "password": "p@ss"}.items()
    assert config.parameters.keys().isdisjoint({"namespace", "schema", "create", "max_connections"})
    assert (
        repr(PostgresStore(url))
        == "PostgresStore('postgresql://u@a:5433,[::1]:5434/db', namespace='n m', schema='S-1')"
    )


@pytest.mark.parametrize(("text", "seconds"), [("3", 3), ("0", math.inf), ("-1", math.inf)])
def test_connect_timeout_comes_from_the_url_or_the_environment(text, seconds, monkeypatch):
    assert parse_config(f"postgresql://h/db?connect_timeout={text}").connect_timeout_s == seconds
    monkeypatch.setenv("PGCONNECT_TIMEOUT", text)
    assert parse_config("postgresql://h/db").connect_timeout_s == seconds


@pytest.mark.parametrize(
    ("location", "expected"),
    [("a,b/db", "read-write"), ("a,b/db?target_session_attrs=any", "read-write"), ("a/db", None)],
)
def test_writable_server_is_selected_among_several_hosts(location, expected):
    assert parse_config(f"postgresql://{location}").parameters.get("target_session_attrs") == expected


@pytest.mark.parametrize(
    ("location", "expected"),
    [
        ("a/db", None),
        ("/db?host=/run/postgresql", None),
        ("a/db?target_session_attrs=standby", "standby"),
        ("a,b/db", "read-write"),
        ("a/db?service=shop", "read-write"),
        ("/db", "read-write"),
        ("/db?port=5433", "read-write"),
        ("/db?hostaddr=127.0.0.1", "read-write"),
    ],
)
def test_pghost_is_ignored_if_the_url_has_a_host(monkeypatch, location, expected):
    monkeypatch.setenv("PGHOST", "other")
    assert parse_config(f"postgresql://{location}").parameters.get("target_session_attrs") == expected


@pytest.mark.parametrize("scheme", ["postgresql+psycopg", "postgresql+asyncpg", "postgres+psycopg2", "Postgres"])
def test_schemes_of_other_libraries_are_accepted(scheme):
    assert repr(open_store(f"{scheme}://u:pw@h/db")) == repr(PostgresStore("postgresql://u:pw@h/db"))


@pytest.mark.parametrize("location", ["u:pw@h", "u@h", "u:pw@[::1]:5432", "u:pw@a,b:5433", "u:pw@%2Frun", "h/db", "h"])
def test_parameter_may_contain_an_at_sign(location):
    config = parse_config(f"postgresql://{location}?application_name=a@b&namespace=n@m")
    assert (config.parameters["application_name"], config.namespace) == ("a@b", "n@m")


def test_prisma_style_public_schema_requires_confirmation():
    with pytest.raises(ConfigurationError, match=r"Prisma.*schema=public&create=1"):
        PostgresStore("postgresql://h/db?schema=public")
    assert PostgresStore("postgresql://h/db?schema=public&create=1").schema == "public"
    assert PostgresStore("postgresql://h/db", schema="public").schema == "public"


def test_creating_and_closing_a_store_does_not_connect():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        store = open_store(f"postgresql://127.0.0.1:{listener.getsockname()[1]}/db")
        repr(store)
        store.close()
        listener.setblocking(False)
        with pytest.raises(BlockingIOError):
            listener.accept()


def test_missing_driver_error_names_the_package(monkeypatch):
    # Import the package again without psycopg. monkeypatch restores the original modules afterwards.
    monkeypatch.delattr("leaselib.stores.postgres")
    for name in list(sys.modules):
        if name.startswith("leaselib.stores.postgres"):
            monkeypatch.delitem(sys.modules, name)
    monkeypatch.setitem(sys.modules, "psycopg", None)
    with pytest.raises(ConfigurationError, match=r"psycopg\[binary\]"):
        open_store("postgresql://h/db")


def test_environment_variables_of_libpq_are_taken_into_account(monkeypatch):
    monkeypatch.setenv("PGSERVICE", "shop")
    config = parse_config("postgresql://h/db")
    assert config.parameters["target_session_attrs"] == "read-write"


def test_url_and_schema_must_be_strings():
    with pytest.raises(ConfigurationError, match="requires a URL"):
        PostgresStore(None)
    with pytest.raises(ConfigurationError, match=r"schema must consist of .* got 5"):
        PostgresStore("postgresql://h/db", schema=5)
