"""open_store and mask: which URL makes which store, what refusals say, and that no message holds a secret."""

from __future__ import annotations

import subprocess
import sys
import time

import pytest

from leaselib.errors import ConfigurationError
from leaselib.stores import MemoryStore, SQLiteStore, open_store
from leaselib.stores._urls import mask_url
from leaselib.stores.postgres import PostgresStore
from leaselib.stores.redis import RedisStore


def refusal(url: object) -> str:
    """The message of the refusal of that URL."""
    with pytest.raises(ConfigurationError) as caught:
        open_store(url)  # type: ignore[arg-type]
    return str(caught.value)


@pytest.mark.parametrize(
    ("url", "namespace"),
    [
        ("memory://", "default"),
        ("MEMORY://", "default"),
        ("memory:", "default"),
        ("memory://?namespace=crew", "crew"),
        ("memory://?namespace=a%20b", "a b"),
    ],
)
def test_memory(url: str, namespace: str):
    store = open_store(url)
    assert isinstance(store, MemoryStore)
    assert store.namespace == namespace


def test_sqlite_takes_a_relative_or_absolute_path_and_touches_no_disk(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for url in ("sqlite:///sub/a.db", f"sqlite:///{tmp_path}/b%20c.db?namespace=crew"):
        store = open_store(url)
        assert isinstance(store, SQLiteStore)
        store.close()
    assert store.namespace == "crew"
    assert "b c.db" in repr(store)
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("around", ["{}\r\n", " {} ", "\ufeff{}", "{}\u200b", "'{}'", '"{}"\n', "\u201c{}\u201d"])
@pytest.mark.parametrize(
    "url",
    [
        "memory://?namespace=crew",
        "sqlite:///jobs.db",
        "sqlite:///jobs.db?namespace=crew",
        "redis://u:pw@h/1",
        "unix:///run/redis.sock",
        "redis+sentinel://a,b/jobs?namespace=crew",
        "redis+cluster://a,b",
        "postgresql://u:pw@h/db",
        "postgresql://u:pw@h/db?namespace=crew",
    ],
)
def test_what_stands_around_a_url_names_no_other_place(url: str, around: str):
    """Instances that read the same URL from an .env file and from a shell would else not see each other."""
    store = open_store(url)
    for make in (open_store, getattr(store, "from_url", open_store)):
        assert repr(make(around.format(url))) == repr(store)


@pytest.mark.parametrize(
    "url",
    ["sqlite:///jobs.db", "unix:///run/redis.sock", "redis://h/1", "redis+sentinel://h/jobs", "postgresql://h/shop"],
)
def test_blanks_around_a_part_of_a_url_name_no_other_place(url: str):
    found = []
    for store in (open_store(f"{url}?namespace=crew"), open_store(f"{url} ?namespace= crew%0A")):
        target = getattr(store, "target", None)  # Redis's; its repr shows the URL as it was written
        place = (target.addresses, target.options["db"], target.master) if target else repr(store)
        found.append((store.namespace, place))
    assert found[0] == found[1]


@pytest.mark.parametrize("url", ["sqlite://jobs.db", "sqlite://localhost/jobs.db", "memory://host"])
def test_a_host_where_there_is_none_is_refused_with_the_number_of_slashes(url: str):
    message = refusal(url)
    assert "takes no host" in message
    assert ":///path" in message
    assert url in message


@pytest.mark.parametrize("url", ["sqlite:///", "sqlite://", "sqlite:jobs.db", "sqlite:"])
def test_sqlite_without_a_path_is_refused_with_both_forms(url: str):
    message = refusal(url)
    assert "sqlite:///relative.db or sqlite:////absolute.db" in message


@pytest.mark.parametrize("url", ["memory://?name=x", "sqlite:///a.db?timeout=3"])
def test_an_unknown_parameter_is_refused_with_the_known_one(url: str):
    assert "knows no parameter" in refusal(url)
    assert "only namespace" in refusal(url)


def test_a_namespace_that_is_no_name_is_refused():
    assert "namespace" in refusal("memory://?namespace=")


@pytest.mark.parametrize("url", ["mongodb://host/db", "mysql://root:hunter2@host/db", "C:/jobs.db", "file:jobs.db"])
def test_an_unknown_store_is_refused_with_every_form(url: str):
    message = refusal(url)
    assert "knows no store" in message
    for form in ("memory://", "sqlite:///", "redis://", "redis+sentinel://", "postgresql://"):
        assert form in message
    assert "hunter2" not in message


@pytest.mark.parametrize("url", ["sqlite://[::1/jobs.db", "memory://a]", "sqlite://[x]/jobs.db"])
def test_what_cant_be_taken_apart_is_refused(url: str):
    assert url in refusal(url)


@pytest.mark.parametrize("url", ["", None, 5, b"memory://", "jobs.db"])
def test_what_is_no_url_is_refused_with_every_form(url: object):
    message = refusal(url)
    assert message.startswith("a store's URL is one of memory://")
    assert "postgresql://" in message


@pytest.mark.parametrize(
    ("url", "shown"),
    [
        ("redis://host:6379/0", "redis://host:6379/0"),
        ("redis://user@host/0", "redis://user@host/0"),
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
        ("jobs.db?password=hunter2", "jobs.db"),
    ],
)
def test_a_masked_url_shows_where_but_no_secret(url: str, shown: str):
    assert mask_url(url) == shown


def test_opening_a_store_without_driver_imports_none():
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
def test_no_part_of_a_password_that_ends_too_early_is_shown(authority: str):
    """What a URL's rules take for a host or a port is then a part of the password."""
    message = refusal(f"postgresql://{authority.format('Zs3cretZ')}/shop")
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
def test_a_number_that_is_no_port_is_not_shown(form: str, number: str):
    """It is a password whose `@host` was forgotten."""
    url = form.format(number)
    assert number not in mask_url(url)
    try:
        shown = repr(open_store(url))  # Redis may take a lone number for a host's name
    except ConfigurationError as error:
        shown = str(error)
    assert number not in shown


def test_parameters_in_place_of_a_url_are_not_shown():
    """libpq takes such a text, and it may hold a password."""
    for text in ("host=h password=Zs3cretZ", "host=h password=Zs3cretZ:x", "password=Zs3cretZ://x"):
        assert "Zs3cretZ" not in mask_url(text)
        assert "zs3cretz" not in refusal(text).lower()


SCHEMES = ["redis", "redis+sentinel", "unix", "postgresql", "postgresql+psycopg", "sqlite", "memory", "mysql", ""]
SLIPS = [
    "{}://u:{}@h/db", "{}://u:{}@h:1/db?foo=1", "{}://h/db?password={}&schema=public", "{}://u:12?{}=x@h/db",
    "{}://u:a/{}@h", "{}://u:{}\n@h/db", '"{}://u:{}@h/db', "{}://u:{}@h/db\nOTHER=1", "URL={}://u:{}@h/db",
    "{}host=h password={} user=a:b",
]  # fmt: skip


@pytest.mark.parametrize("slip", SLIPS)
def test_no_slip_shows_a_password(slip: str):
    """Whatever store it is, and whoever reads the URL."""
    for scheme in SCHEMES:
        for make in (open_store, RedisStore, PostgresStore):
            try:
                shown = repr(make(slip.format(scheme, "Zs3cretZ")))
            except ConfigurationError as error:
                shown = f"{error!r} {error.__cause__!r}"
            assert "zs3cretz" not in shown.lower()


@pytest.mark.parametrize("start", ["", "redis://", "redis://u:pw@h/0?", "sqlite:///", "postgresql://h/", "memory:"])
def test_a_url_of_any_size_makes_a_short_message_at_once(start: str):
    for filling in ("x", "'", " x", "@", "a=b&"):
        url, started = (start + filling * 1_000_000)[:1_000_000], time.thread_time()
        assert refusal(url) == "a store's URL may have 10000 characters; this has 1000000"
        assert time.thread_time() - started < 0.5
