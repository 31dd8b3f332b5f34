"""What a Redis URL says, what is wrong with one, and that no message shows a password. No server, no network."""

from __future__ import annotations

import socket
import subprocess
import sys
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

from leaselib.errors import ConfigurationError, LeaselibError
from leaselib.stores import open_store
from leaselib.stores._urls import mask_url
from leaselib.stores.redis import RedisStore

CANARY = "c4n4ry"


@pytest.fixture(autouse=True)
def no_network(monkeypatch: pytest.MonkeyPatch) -> None:
    """Making a store opens no socket and asks no resolver."""

    def refuse(*args: Any, **options: Any) -> Any:
        raise AssertionError("touched the network")

    monkeypatch.setattr(socket, "socket", refuse)
    monkeypatch.setattr(socket, "getaddrinfo", refuse)


@pytest.mark.parametrize(
    ("url", "kind", "addresses", "db", "user", "master"),
    [
        ("redis://", None, (), 0, None, ""),
        ("redis://localhost", "single", (("localhost", 6379),), 0, None, ""),
        ("redis://h:7000/3", "single", (("h", 7000),), 3, None, ""),
        ("redis://h/?db=4", "single", (("h", 6379),), 4, None, ""),
        ("valkey://u:p%40ss@h/1", "single", (("h", 6379),), 1, ("u", "p@ss"), ""),
        ("redis://:pw@[::1]:7000", "single", (("::1", 7000),), 0, (None, "pw"), ""),
        ("redis://u@h?password=pw", "single", (("h", 6379),), 0, ("u", "pw"), ""),
        ("rediss://h", "single", (("h", 6379),), 0, None, ""),
        ("valkeys://h", "single", (("h", 6379),), 0, None, ""),
        ("unix:///run/redis.sock", "unix", (("/run/redis.sock", 0),), 0, None, ""),
        ("redis+socket:///run/redis.sock", "unix", (("/run/redis.sock", 0),), 0, None, ""),  # as Celery has it
        ("unix://u:pw@/run/my%20redis.sock?db=2", "unix", (("/run/my redis.sock", 0),), 2, ("u", "pw"), ""),
        ("redis+sentinel://a,b:1,[::2]:3/jobs", "sentinel", (("a", 26379), ("b", 1), ("::2", 3)), 0, None, "jobs"),
        ("redis+cluster://u:p[w]@[::1]:1,[::2]:3", "cluster", (("::1", 1), ("::2", 3)), 0, ("u", "p[w]"), ""),
        ("valkey+sentinel://a/my%2Fjobs/5", "sentinel", (("a", 26379),), 5, None, "my/jobs"),
        ("redis+cluster://a:1,b:2", "cluster", (("a", 1), ("b", 2)), 0, None, ""),
        ("valkeys+cluster://a/0", "cluster", (("a", 6379),), 0, None, ""),
    ],
)
def test_each_form_of_url_is_understood(
    url: str, kind: str | None, addresses: tuple[Any, ...], db: int, user: tuple[str | None, str] | None, master: str
) -> None:
    """Kind, places, database, credentials and the master's name; `redis://` alone names no host."""
    if kind is None:
        with pytest.raises(ConfigurationError):
            RedisStore(url)
        return
    target = RedisStore(url).target
    assert (target.kind, target.addresses, target.options["db"], target.master) == (kind, addresses, db, master)
    assert (target.options["username"], target.options["password"]) == (user or (None, None))
    assert target.tls == url.startswith(("rediss", "valkeys"))


@pytest.mark.parametrize(
    ("url", "says"),
    [
        ("http://h", "is no Redis URL; write"),
        ("redis:/h", "is no Redis URL"),
        ("h:6379", "is no Redis URL"),
        ("", "is no Redis URL"),
        ("redis://h:0", "h:0.* is no host or host:port"),
        ("redis://h:99999", "is no host or host:port"),
        ("redis://h:port", "host:port; write redis"),
        ("redis://h/x", "by its number"),
        ("redis://h/-1", "by its number"),
        ("redis://h/1/2", "by its number"),
        ("redis://a,b", "redis\\+sentinel"),
        ("redis://h?socket_timeout=3", "unknown parameter .'socket_timeout'.*Time-outs and retries are leaselib's own"),
        ("redis://h?family=0", "unknown parameter .'family'; leave it out, if it is another program's"),
        ("redis://h?pasword=x", "unknown parameter .'pasword'; do you mean 'password'"),
        ("rediss://h?ssl_cert_reqs=no", "must have none, optional or required for ssl_cert_reqs"),
        ("redis://h?namespace", "1 to 200"),
        ("redis://h?namespace=%00", "control character"),
        ("redis://h?namespace=", "1 to 200"),
        ("redis://h?wait_replicas=-1", "wait_replicas must be a whole number of at least 0"),
        ("redis://h?wait_replicas=one", "wait_replicas must be a whole number of at least 0"),
        ("redis://h?wait_timeout=0", "wait_timeout must be"),
        ("redis://h?wait_timeout=nan", "wait_timeout must be"),
        ("redis://h?max_connections=0", "max_connections must be a whole number of at least 1"),
        ("unix://run/redis.sock", "three slashes"),
        ("unix://", "three slashes"),
        ("redis+sentinel://h", "lacks the master's name"),
        ("redis+sentinel://h,/jobs", "is no host"),
        ("rediss://h?ssl_ca_certs=/no/such/file", "file for ssl_ca_certs that can't be read"),
        ("rediss://h?ssl_certfile=/no/such/file", "file for ssl_certfile that can't be read"),
        ("redis://[::1", "is no host"),
        ("redis://h/0#part", "an @ or # too many.*%23"),
        ("redis://u:12/34@h", "an @ or # too many.*%40"),
        ("redis://h?namespace=a@b", "an @ or # too many.*%40"),
        ("redis+cluster://:pw@a:1,:pw@b:2", "an @ or # too many.*once, before the first host"),
        ("redis+sentinel://u:pw@a,u:pw@b/jobs", "an @ or # too many"),
        ("redis://h?sentinel_password=pw", "unknown parameter.*those of sentinels redis.sentinel://"),
        ("rediss://h?ssl_ca_certs=", "names a file for ssl_ca_certs that can't be read"),
    ],
)
def test_a_url_that_can_not_work_is_a_configuration_error(url: str, says: str) -> None:
    """In the constructor, and it says what was found."""
    with pytest.raises(ConfigurationError, match=says):
        RedisStore.from_url(url)


NO_HOSTS = (
    "", " ", "my host", "h ", "\u00a0h", "h\u200b", "h%0a", "h%20", "h%00", "${HOST}", "{host}",
    "$HOST", "<h>", "h%2Fx", "h%40x", "h%3Fx", "h\\x", '"h"', "'h'", "\ud800", "[::1", "[h]", ":1",
    "[::1%0a]", "[::1]1", "[::1]x:1", "::1", "h:", "h:0", "h:65536", "h:99999", "h:-1", "h:+1", "h: 1", "h:1 ",
    "h:port", "h:1:2", "h:٣", "h:1_0", "h:" + "9" * 5_000,
)  # fmt: skip


@pytest.mark.parametrize("form", ["redis://u:pw@{}/0", "redis+sentinel://a,{}/m", "redis+cluster://{},b:1"])
def test_what_is_no_host_is_found_before_anybody_looks_it_up(form: str) -> None:
    """Behind a password, first or last in a list; the message has what was found and what to write."""
    for host in NO_HOSTS:
        with pytest.raises(ConfigurationError, match=r"is no host or host:port; write redis|is no Redis URL; write"):
            RedisStore(form.format(host))


@pytest.mark.parametrize(
    "host",
    ["h", "h.", "my_host", "a-b.example", "bücher.example", "127.0.0.1", "[::1]", "[fe80::1%25eth0]", "x" * 63],
)
def test_what_is_a_host_stays_one(host: str) -> None:
    """Names of any alphabet, and addresses."""
    for port in ("", ":1", ":65535"):
        assert RedisStore(f"redis://{host}{port}").target.addresses[0][1] == int(port[1:] or 6379)


@pytest.mark.parametrize("character", ["\0", "\t", "\n", "\r", "\x7f", "\x85", "\u2028"])
def test_a_control_character_is_allowed_nowhere_inside(character: str) -> None:
    """Python's own parser of URLs would drop some of them without a word: a password would be another one."""
    url = f"redis+sentinel://user:{CANARY}@host:1,other/jobs/0?namespace=name&sentinel_password={CANARY}"
    RedisStore(url)
    for place in range(1, len(url)):
        with pytest.raises(ConfigurationError) as caught:
            RedisStore(url[:place] + character + url[place:])
        assert str(caught.value).isprintable()
        assert CANARY[:3] not in str(caught.value)


@pytest.mark.parametrize("name", ["ssl_ca_certs", "ssl_certfile", "ssl_keyfile", "ssl_cert_reqs", "ssl_check_hostname"])
def test_options_of_tls_without_tls_are_refused(name: str) -> None:
    """Rather than to let somebody believe that the connection is encrypted."""
    for form in ("redis://h", "valkey://h", "unix:///s", "redis+sentinel://h/m", "redis+cluster://h"):
        with pytest.raises(ConfigurationError, match=r"unknown parameter.*Those of TLS need rediss://"):
            RedisStore(f"{form}?{name}=none")


@pytest.mark.parametrize(("written", "asked"), [("CERT_NONE", "none"), ("CERT_REQUIRED", "required"), ("none", "none")])
def test_how_certificates_are_checked_may_be_said_in_celerys_words(written: str, asked: str) -> None:
    options = RedisStore(f"rediss://h?ssl_cert_reqs={written}").target.options
    assert (options["ssl_cert_reqs"], options["ssl_check_hostname"]) == (asked, asked == "required")


@pytest.mark.parametrize("value", [None, 3, b"redis://h"])
def test_what_is_no_text_is_no_url(value: Any) -> None:
    """Of whatever type."""
    with pytest.raises(ConfigurationError):
        RedisStore(value)


@pytest.mark.parametrize(
    "options",
    [
        {"wait_replicas": True},
        {"wait_replicas": 1.0},
        {"wait_timeout": timedelta(0)},
        {"wait_timeout": True},
        {"wait_timeout": "soon"},
        {"max_connections": 0},
        {"namespace": ""},
        {"namespace": "a\nb"},
    ],
)
def test_an_argument_that_can_not_work_is_a_configuration_error(options: dict[str, Any]) -> None:
    """As in the URL."""
    with pytest.raises(ConfigurationError):
        RedisStore("redis://h", **options)


def test_options_come_from_the_url_and_arguments_win() -> None:
    """Namespace, replicas and time-out."""
    url = "redis://h?namespace=shop%20%C3%A9&wait_replicas=2&wait_timeout=0.5&max_connections=9"
    store = RedisStore(url)
    assert (store.namespace, store.wait_replicas, store.wait_timeout) == ("shop é", 2, 0.5)
    store = RedisStore(url, "other", wait_replicas=0, wait_timeout=timedelta(seconds=2))
    assert (store.namespace, store.wait_replicas, store.wait_timeout) == ("other", 0, 2.0)
    store = RedisStore("redis://h")
    assert (store.namespace, store.wait_replicas) == ("default", 0)


def test_open_store_makes_one_from_each_scheme() -> None:
    """The URL schemes that the stores' page lists."""
    for url in ("redis://h", "valkey://h", "unix:///s", "redis+sentinel://h/m", "redis+cluster://h", "rediss://h"):
        assert isinstance(open_store(f"{url}?namespace=n"), RedisStore)


@pytest.mark.parametrize(
    "url",
    [
        f"redis://user:{CANARY}@h:1/0",
        f"redis://:{CANARY}@h",
        f"redis://user:x{CANARY}/y?z#@h",
        f"redis://user:12/{CANARY}@h",
        f"redis://user:12/{CANARY}@h/0?db=1",
        f"redis://user:12?{CANARY}@h",
        f"redis://user:12?{CANARY}=et@h",
        f"redis://user:12?namespace={CANARY}@h",
        f"redis://user:12#{CANARY}@h",
        f"redis://user:12#{CANARY}/0?db=x@h",
        f"redis+sentinel://user:12/{CANARY}@h/0",
        f"redis+sentinel://user:12/{CANARY}@h/jobs/0",
        f"redis+cluster://user:12/{CANARY}@h",
        f"redis://user:{CANARY}@h:bad",
        f"redis://:{CANARY}:h:6379",
        f"redis://user:{CANARY}:h",
        f"redis://user:{CANARY}",
        f"redis://user:{CANARY}/0",
        f"redis+cluster://a:1,user:{CANARY}",
        f"redis://h/0?password=12&{CANARY}",
        f"redis://h:6379;password={CANARY}",
        f"redis+cluster://a:1,user:{CANARY}:b",
        f"redis+cluster://:{CANARY}@a:1,:{CANARY}@b:2",
        f"redis+sentinel://u:{CANARY}@a:1,u:{CANARY}@b:2/jobs",
        f"redis://user:{CANARY}@h?unknown=1",
        f"redis://h?password={CANARY}",
        f"redis://h?password=ab@{CANARY}&x",
        f"redis://h?password=ab@c/{CANARY}&x",
        f"redis://h?p%61ssword={CANARY}&x=1",
        f"redis://h?sentinel_password={CANARY}&namespace=%00",
        f"redis://h?pasword={CANARY}",
        f"redis://h?PASSWORD={CANARY}&db=x",
        f"redis+sentinel://h?sentinel_pwd={CANARY}",
        f"http://user:{CANARY}@h",
        f"user:{CANARY}@h",
        f"unix://user:{CANARY}@/s?password={CANARY}",
        f"redis+sentinel://user:{CANARY}@a,b",
        f"redis+cluster://user:{CANARY}@a,b/7",
        f"redis://user:{CANARY}@a,b",
        f"rediss://user:{CANARY}@h?ssl_ca_certs=/no/file",
    ],
)
def test_no_password_is_shown(url: str) -> None:
    """Neither by repr nor by an error, and not by the errors behind an error."""
    try:
        shown = repr(RedisStore.from_url(url))
    except LeaselibError as error:
        shown = ""
        cause: BaseException | None = error
        while cause is not None:
            shown += f"{cause!r} {cause} "
            cause = cause.__cause__
    assert shown
    assert CANARY not in shown
    assert CANARY not in mask_url(url)


def test_without_the_driver_a_store_names_the_extra_to_install(tmp_path: Path) -> None:
    """And the module itself can be imported: only making a store needs the driver."""
    (tmp_path / "redis.py").write_text("raise ImportError('No module named redis')")
    code = (
        "from leaselib.errors import ConfigurationError\n"
        "from leaselib.stores.redis import RedisStore\n"
        "try: RedisStore('redis://h')\n"
        "except ConfigurationError as error: print(error)\n"
    )
    done = subprocess.run(
        [sys.executable, "-c", code],
        capture_output=True,
        text=True,
        check=False,
        env={"PYTHONPATH": f"{tmp_path}:{Path(__file__).parents[2]}"},
    )
    assert "pip install 'leaselib[redis]'" in done.stdout, done.stderr


@pytest.mark.parametrize("secret", ["12/34", "12?34", "12#34", "a?b=c", "1/2#3?4"])
def test_a_password_that_ends_too_early_is_never_taken_for_something_else(secret: str) -> None:
    """No host, database or master's name is made of it: the URL is refused, whatever its kind."""
    for form in ("redis://u:{}@h", "rediss://u:{}@h/0", "redis+sentinel://u:{}@h/jobs", "redis+cluster://u:{}@a,b"):
        with pytest.raises(ConfigurationError):
            RedisStore(form.format(secret))
