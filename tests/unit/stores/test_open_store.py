"""Store URLs: parsing, error messages and password masking."""

import random
import subprocess
import sys
from pathlib import Path

import pytest
import sqlalchemy

from leaselib import Scheduler
from leaselib.errors import ConfigurationError
from leaselib.stores import MemoryStore, SQLiteStore, open_store
from leaselib.stores._urls import mask_url
from leaselib.stores.postgres import PostgresStore
from leaselib.stores.redis import RedisStore


def error_message(url: object) -> str:
    """Return the message with which `open_store` rejects a URL."""
    with pytest.raises(ConfigurationError) as caught:
        open_store(url)
    return str(caught.value)


SCHEMES = ["redis", "redis+sentinel", "unix", "postgresql", "postgresql+psycopg", "sqlite", "memory", "mysql", ""]
MISTYPED_URLS = [
    "{}://u:{}@h/db",
    "{}://u:{}@h:1/db?foo=1",
    "{}://h/db?password={}&schema=public",
    "{}://u:12?{}=x@h/db",
    "{}://u:a/{}@h",
    "{}://u:{}\n@h/db",
    '"{}://u:{}@h/db',
    "{}://u:{}@h/db\nOTHER=1",
    "URL={}://u:{}@h/db",
    "{}host=h password={} user=a:b",
]


@pytest.mark.parametrize(
    ("url", "namespace"),
    [
        ("memory://", "default"),
        ("MEMORY://", "default"),
        ("memory:", "default"),
        ("memory://?namespace=shop", "shop"),
        ("memory://?namespace=a%20b", "a b"),
        ("memory:?namespace=shop", "shop"),
    ],
)
def test_memory_url(url: str, namespace: str):
    store = open_store(url)
    assert isinstance(store, MemoryStore)
    assert store.namespace == namespace


def test_sqlite_url_is_parsed_without_touching_the_disk(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for url in ("sqlite:///sub/a.db", f"sqlite:///{tmp_path}/b%20c.db?namespace=shop"):
        store = open_store(url)
        assert isinstance(store, SQLiteStore)
        store.close()
    assert store.namespace == "shop"
    assert "b c.db" in repr(store)
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("template", ["{}\r\n", " {} ", "\ufeff{}", "{}\u200b", "'{}'", '"{}"\n', "\u201c{}\u201d"])
@pytest.mark.parametrize(
    "url",
    [
        "memory://?namespace=shop",
        "sqlite:///jobs.db",
        "sqlite:///jobs.db?namespace=shop",
        "redis://u:pw@h/1",
        "unix:///run/redis.sock",
        "redis+sentinel://a,b/jobs?namespace=shop",
        "redis+cluster://a,b",
        "postgresql://u:pw@h/db",
        "postgresql://u:pw@h/db?namespace=shop",
    ],
)
def test_quotes_and_whitespace_around_a_url_are_ignored(url: str, template: str):
    """A URL must name the same store whether it comes from an .env file or from a shell."""
    store = open_store(url)
    for make in (open_store, getattr(store, "from_url", open_store)):
        assert repr(make(template.format(url))) == repr(store)


@pytest.mark.parametrize(
    "url",
    ["sqlite:///jobs.db", "unix:///run/redis.sock", "redis://h/1", "redis+sentinel://h/jobs", "postgresql://h/shop"],
)
def test_whitespace_around_url_parts_is_ignored(url: str):
    assert repr(open_store(f"{url} ?namespace= shop%0A")) == repr(open_store(f"{url}?namespace=shop"))


@pytest.mark.parametrize("url", ["sqlite://jobs.db", "sqlite://localhost/jobs.db", "memory://host"])
def test_host_in_a_local_url_is_rejected(url: str):
    message = error_message(url)
    assert "takes no host" in message
    assert ":///path" in message
    assert url in message


@pytest.mark.parametrize("url", ["sqlite:///", "sqlite://", "sqlite:jobs.db", "sqlite:"])
def test_sqlite_url_without_a_path_is_rejected(url: str):
    message = error_message(url)
    assert "sqlite:///relative.db or sqlite:////absolute.db" in message


@pytest.mark.parametrize("url", ["memory://?name=x", "sqlite:///a.db?timeout=3"])
def test_unknown_parameter_is_rejected(url: str):
    assert "Unknown URL parameter" in error_message(url)
    assert "only namespace" in error_message(url)


def test_path_object_names_a_sqlite_file(tmp_path):
    path = tmp_path / "100%25 jobs?.db"
    assert open_store(path).path == Scheduler(path).store.path == str(path)


@pytest.mark.parametrize("url", ["redis://u:hunter2@h/0", "postgresql+psycopg://u:hunter2@h/db", "memory://"])
def test_url_wrapped_in_a_path_is_rejected(url: str):
    message = error_message(Path(url))
    assert "as a string" in message
    assert "hunter2" not in message


def test_home_directory_is_expanded(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    monkeypatch.chdir(tmp_path)
    for store in (open_store("sqlite:///~/a.db"), open_store(Path("~/a.db")), SQLiteStore("~/a.db")):
        assert store.path == str(tmp_path / "home" / "a.db")
    assert open_store("sqlite:///~root").path == str(tmp_path / "~root")
    assert "Cannot find the home directory" in error_message("sqlite:///~no-such-user/a.db")
    (tmp_path / "~").mkdir()
    (tmp_path / "~" / "a.db").touch()
    assert "ambiguous" in error_message("sqlite:///~/a.db")


@pytest.mark.parametrize("separator", "&;#")
def test_namespace_after_the_wrong_separator_is_rejected(separator: str):
    assert "?namespace=NAME" in error_message(f"sqlite:///a.db{separator}namespace=shop")


def test_windows_path_is_answered_with_its_url():
    assert "Use sqlite:///C:/jobs.db" in error_message("C:/jobs.db")


def test_empty_namespace_is_rejected():
    assert "namespace" in error_message("memory://?namespace=")


@pytest.mark.parametrize("url", ["mongodb://host/db", "mysql://root:hunter2@host/db", "file:jobs.db"])
def test_unknown_scheme_error_lists_the_supported_urls(url: str):
    message = error_message(url)
    assert "Unknown store type" in message
    for form in ("memory://", "sqlite:///", "redis://", "redis+sentinel://", "postgresql://"):
        assert form in message
    assert "hunter2" not in message


@pytest.mark.parametrize("url", ["sqlite://[::1/jobs.db", "memory://a]", "sqlite://[x]/jobs.db"])
def test_malformed_url_is_rejected(url: str):
    assert url in error_message(url)


@pytest.mark.parametrize("url", ["", None, 5, b"memory://", "jobs.db"])
def test_non_url_error_lists_the_supported_urls(url: object):
    message = error_message(url)
    assert message.startswith("Invalid store URL")
    assert "memory://" in message
    assert "postgresql://" in message


@pytest.mark.parametrize(
    ("url", "shown"),
    [
        ("redis://host:6379/0", "redis://host:6379/0"),
        ("redis://hunter2@host/0", "redis://***@host/0"),
        ("unix://hunter2@/run/redis.sock", "unix://***@/run/redis.sock"),
        ("redis+cluster://hunter2@a:1,hunter2@b:2", "redis+cluster://***:***@b:2"),
        ("postgresql://u@server:hunter2@h/db", "postgresql://u@server:***@h/db"),
        ("redis://:hunter2@host/0", "redis://:***@host/0"),
        ("rediss://user:hunter2@host/0?namespace=x", "rediss://user:***@host/0"),
        ("redis://user:p@hunter2@host/0", "redis://user:***@host/0"),
        ("redis://user:hun/ter2@host/0", "redis://user:***@host/0"),
        ("redis+sentinel://u:hunter2@a:1,b:2/name/0", "redis+sentinel://u:***@a:1,b:2/name/0"),
        ("postgresql://u:hunter2@/db?host=/tmp", "postgresql://u:***@/db"),
        ("postgresql://u@h/db?password=hunter2&sslmode=require", "postgresql://u@h/db"),
        ("unix:///run/redis.sock?password=hunter2&db=1", "unix:///run/redis.sock"),
        ("redis://h/0?password=a@hunter2&x=1", "redis://***@***"),
        ("sqlite:////var/jobs.db", "sqlite:////var/jobs.db"),
        ("redis://host/0;password=hunter2", "redis://host/0"),
        ("redis://host/0&password=hunter2", "redis://host/0"),
        ("jobs.db?password=hunter2", "jobs.db"),
    ],
)
def test_mask_url_hides_secrets(url: str, shown: str):
    assert mask_url(url) == shown


@pytest.mark.slow
def test_local_stores_import_no_driver():
    code = (
        "import sys; from leaselib import open_store; open_store('memory://'); open_store('sqlite:///x.db');"
        "print(sorted(m for m in ('redis', 'psycopg') if m in sys.modules))"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True, timeout=60)
    assert done.stdout.strip() == "[]"


@pytest.mark.parametrize(
    "authority",
    ["app:{}/rest@db:5432", "app:x@{}@db:5432", "app:{}#rest@db:5432", "app:a/{}@db", "app:{}/rest?x@db:5432"],
)
def test_password_with_unescaped_characters_is_not_revealed(authority: str):
    message = error_message(f"postgresql://{authority.format('Zs3cretZ')}/shop")
    assert "Zs3cretZ" not in message
    assert "%2F" in message


@pytest.mark.parametrize("number", ["987654321", "65536", "0000012345678901234567890"])
@pytest.mark.parametrize(
    "form",
    [
        "redis://bob:{}",
        "redis://bob:{}/0",
        "redis://bob:{}?db=1",
        "redis://{}",
        "rediss://:{}",
        "redis://bob:pass@{}",
        "redis://bob:pass@word:{}",
        "valkey://bob:{}",
        "redis+sentinel://a:1,bob:{}/name",
        "redis+sentinel://bob:{},a:1/name",
        "redis+cluster://[::1]:7000,bob:{}",
        "redis://a:1,bob:{}",
        "unix://bob:{}",
        "postgresql://bob:{}",
        "postgresql://bob:{}/shop",
        "postgresql://a:1,bob:{}/shop",
        "postgresql://bob:{},a:1?application_name=x",
        "postgresql://bob:pass@word:{}/shop",
        "sqlite://bob:{}",
        "memory://bob:{}/x",
    ],
)
def test_invalid_port_is_not_revealed(form: str, number: str):
    """It may be a password whose `@host` part is missing."""
    url = form.format(number)
    assert number not in mask_url(url)
    try:
        shown = repr(open_store(url))  # Redis accepts a bare number as a host name.
    except ConfigurationError as error:
        shown = str(error)
    assert number not in shown


def test_libpq_connection_string_is_not_revealed():
    for text in ("host=h password=Zs3cretZ", "host=h password=Zs3cretZ:x", "password=Zs3cretZ://x"):
        assert "Zs3cretZ" not in mask_url(text)
        assert "zs3cretz" not in error_message(text).lower()


@pytest.mark.parametrize("template", MISTYPED_URLS)
def test_mistyped_url_never_reveals_a_password(template: str):
    for scheme in SCHEMES:
        for make in (open_store, RedisStore, PostgresStore):
            try:
                shown = repr(make(template.format(scheme, "Zs3cretZ")))
            except ConfigurationError as error:
                shown = f"{error!r} {error.__cause__!r}"
            assert "zs3cretz" not in shown.lower()


@pytest.mark.parametrize("start", ["", "redis://", "redis://u:pw@h/0?", "sqlite:///", "postgresql://h/", "memory:"])
def test_oversized_url_is_rejected_before_parsing(start: str):
    for filling in ("x", "'", " x", "@", "a=b&"):
        url = (start + filling * 1_000_000)[:1_000_000]
        assert error_message(url) == "A store URL is limited to 10000 characters, got 1000000."


@pytest.mark.parametrize("create", [open_store, Scheduler, PostgresStore, RedisStore.from_url])
def test_url_object_error_names_the_conversion_that_keeps_the_password(create):
    url = sqlalchemy.URL.create("postgresql", "app", "hunter2", "localhost")
    with pytest.raises(ConfigurationError, match=r"string.*render_as_string\(hide_password=False\)") as caught:
        create(url)
    assert "hunter2" not in str(caught.value)


def test_postgres_url_error_explains_how_to_write_a_space():
    message = error_message("postgresql://app:hunter2 100%@localhost/shop")
    assert "a space as %20" in message
    assert "hunter2" not in message


def test_url_object_of_another_library_is_explained():
    class Address:
        def __str__(self):
            return "memory://"

    with pytest.raises(ConfigurationError, match=r"Address object\. Pass str\(url\)"):
        open_store(Address())


@pytest.mark.parametrize("password", ["s3cret", "s3cret/s3cret+s3cret=", "s3cret@s3cret:s3cret", "s3cret?s3cret"])
@pytest.mark.parametrize(
    "form",
    [
        "host:6380,password={},ssl=True,abortConnect=False",
        "host,ssl=True,Password={}",
        "rediss://host:6380,password={},ssl=True",
        "rediss+cluster://host:6380,password={},ssl=True",
        "redis-cli -h host -p 6380 -a {} --tls",
        "redis-cli --tls -u redis://default:{}@host:6379",
        'REDIS_URL="rediss://default:{}@host:6379"',
        "psql 'postgresql://app:{}@host/db'",
        "jdbc:postgresql://host/db?password={}",
        "redis://host/0;password={}",
        "redis://host/0&password={}",
    ],
)
def test_text_from_a_providers_console_is_refused_without_its_password(form: str, password: str):
    text = form.format(password)
    assert "s3cret" not in error_message(text) + mask_url(text)


@pytest.mark.slow
@pytest.mark.parametrize(
    "form",
    [
        "redis://user:{}@host:6379/0",
        "rediss+cluster://:{}@host",
        "redis+sentinel://user:{}@one:1,two:2/jobs",
        "rediss://host:6380,password={},ssl=True",
        "redis://host/0?password={}",
        "postgresql://user:{}@host/db?sslmode=require",
        "host:6380,password={},ssl=True",
        "redis-cli -u redis://user:{}@host",
        "redis-cli -h host -a {}",
    ],
)
def test_mask_url_shows_no_part_of_any_password(form: str):
    secrets = ["zqx", "4711"]
    pieces = [*secrets * 8, *"@:/?#&;,=%[] ", "://", ";pwd=", ",password=", "&PWD =", " -a ", " --pass "]
    rng = random.Random(0)
    for _ in range(2_000):
        url = form.format("".join(rng.choices(pieces, k=rng.randint(1, 8))))
        shown = mask_url(url)
        assert not any(secret in shown for secret in secrets), (url, shown)


@pytest.mark.parametrize(
    "form", ["redis://{}@host:6379/0", "valkeys+cluster://{}@host", "redis-cli -u redis://{}@host"]
)
def test_no_part_of_a_redis_login_without_a_colon_is_shown(form: str):
    """redis-cli reads it as a password."""
    pieces = ["zqx"] * 8 + [*"@/?#&;,=%[] ", ";pwd=", " -a "]
    rng = random.Random(0)
    for _ in range(300):
        url = form.format("".join(rng.choices(pieces, k=rng.randint(1, 8))))
        try:
            shown = repr(open_store(url))
        except ConfigurationError as error:
            shown = str(error)
        assert "zqx" not in shown + mask_url(url), url
