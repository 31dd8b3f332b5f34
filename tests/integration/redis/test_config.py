"""Parsing and validation of Redis URLs and options."""

import socket
import subprocess
import sys
from contextlib import suppress
from datetime import timedelta
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest
from hypothesis import given, seed
from hypothesis import strategies as st

from leaselib.errors import ConfigurationError, LeaselibError
from leaselib.stores import open_store
from leaselib.stores._urls import mask_url
from leaselib.stores.redis import RedisStore
from leaselib.stores.redis._config import parse_config
from tests.support.programs import PROJECT_ROOT

CANARY = "c4n4ry"


@pytest.fixture(autouse=True)
def no_network(monkeypatch: pytest.MonkeyPatch) -> None:
    """Verify that creating a store does not use the network."""

    def refuse(*args: Any, **options: Any) -> Any:
        raise AssertionError("touched the network")

    monkeypatch.setattr(socket, "socket", refuse)
    monkeypatch.setattr(socket, "getaddrinfo", refuse)


@pytest.mark.parametrize(
    ("url", "mode", "addresses", "db", "credentials", "master"),
    [
        ("redis://localhost", "standalone", (("localhost", 6379),), 0, None, ""),
        ("redis://", "standalone", (("localhost", 6379),), 0, None, ""),
        ("redis:///1", "standalone", (("localhost", 6379),), 1, None, ""),
        ("rediss://:pw@/1", "standalone", (("localhost", 6379),), 1, (None, "pw"), ""),
        ("valkey://:7000?db=2", "standalone", (("localhost", 7000),), 2, None, ""),
        ("redis://u@h", "standalone", (("h", 6379),), 0, ("u", None), ""),
        ("redis://h:7000/3", "standalone", (("h", 7000),), 3, None, ""),
        ("redis://h/?db=4", "standalone", (("h", 6379),), 4, None, ""),
        ("valkey://u:p%40ss@h/1", "standalone", (("h", 6379),), 1, ("u", "p@ss"), ""),
        ("redis://:pw@[::1]:7000", "standalone", (("::1", 7000),), 0, (None, "pw"), ""),
        ("redis://u@h?password=pw", "standalone", (("h", 6379),), 0, ("u", "pw"), ""),
        ("rediss://h", "standalone", (("h", 6379),), 0, None, ""),
        ("valkeys://h", "standalone", (("h", 6379),), 0, None, ""),
        ("unix:///run/redis.sock", "unix", (("/run/redis.sock", 0),), 0, None, ""),
        ("redis+socket:///run/redis.sock", "unix", (("/run/redis.sock", 0),), 0, None, ""),  # Celery's form.
        ("unix://u:pw@/run/my%20redis.sock?db=2", "unix", (("/run/my redis.sock", 0),), 2, ("u", "pw"), ""),
        ("redis+sentinel://a,b:1,[::2]:3/jobs", "sentinel", (("a", 26379), ("b", 1), ("::2", 3)), 0, None, "jobs"),
        ("redis+cluster://u:p[w]@[::1]:1,[::2]:3", "cluster", (("::1", 1), ("::2", 3)), 0, ("u", "p[w]"), ""),
        ("valkey+sentinel://a/my%2Fjobs/5", "sentinel", (("a", 26379),), 5, None, "my/jobs"),
        ("redis+cluster://a:1,b:2", "cluster", (("a", 1), ("b", 2)), 0, None, ""),
        ("valkeys+cluster://a/0", "cluster", (("a", 6379),), 0, None, ""),
    ],
)
def test_url_is_parsed(url, mode, addresses, db, credentials, master):
    config = parse_config(url)
    options = config.server_options
    assert (config.mode.value, config.addresses, options["db"], config.master_name) == (mode, addresses, db, master)
    assert (options["username"], options["password"]) == (credentials or (None, None))
    assert config.tls == url.startswith(("rediss", "valkeys"))


@pytest.mark.parametrize(
    ("url", "message"),
    [
        ("http://h", "is not a Redis URL. Use"),
        ("redis+cluster://", "invalid host"),
        ("redis+cluster://:7000", "invalid host"),
        ("redis+sentinel:///jobs", "invalid host"),
        ("redis:/h", "is not a Redis URL"),
        ("h:6379", "is not a Redis URL"),
        ("", "is not a Redis URL"),
        ("redis://h:0", "h:0.* invalid host or port"),
        ("redis://h:99999", "invalid host or port"),
        ("redis://h:port", "invalid host or port. Use redis"),
        ("redis://h/x", "invalid database"),
        ("redis://h/-1", "invalid database"),
        ("redis://h/1/2", "invalid database"),
        ("redis://a,b", "redis\\+sentinel"),
        ("redis://h?socket_timeout=soon", "invalid socket_timeout. Use a number of seconds"),
        ("redis://h?socket_timeout=0", "invalid socket_timeout. Use a positive"),
        ("redis://h?socket_connect_timeout=nan", "invalid socket_connect_timeout"),
        ("redis://h?health_check_interval=-1", "invalid health_check_interval"),
        ("redis://h?socket_read_size=0", "invalid socket_read_size"),
        ("redis://h?client_name=my%20app", "invalid client_name.*without spaces"),
        ("redis://h?socket_timout=3", "unknown parameter: 'socket_timout'.*you mean 'socket_timeout'"),
        ("rediss://h?ssl_min_version=1.2", "invalid ssl_min_version. Use 771"),
        ("rediss://h?ssl_include_verify_flags=STRICT", "invalid ssl_include_verify_flags"),
        ("rediss://h?ssl_ca_path=/no/such/folder", "ssl_ca_path to a file that cannot be read"),
        ("redis://h?db=1&db=2", "parameter db different values"),
        ("redis://h?db=1&db=1&namespace=a&namespace=b", "parameter namespace different values"),
        ("redis://h?family=0", "unknown parameter: 'family'"),
        ("redis://h?pasword=x", "unknown parameter: 'pasword'.*you mean 'password'"),
        ("rediss://h?ssl_cert_reqs=no", "ssl_cert_reqs. Use none, optional or required"),
        ("redis://h?namespace", "1 to 200"),
        ("redis://h?namespace=%00", "control character"),
        ("redis://h?namespace=", "1 to 200"),
        ("redis://h?wait_replicas=-1", "wait_replicas must be .*at least 0"),
        ("redis://h?wait_replicas=one", "wait_replicas must be .*at least 0"),
        ("redis://h?wait_timeout=0", "wait_timeout must be"),
        ("redis://h?wait_timeout=nan", "wait_timeout must be"),
        ("redis://h?max_connections=0", "max_connections must be .*at least 1"),
        ("unix://run/redis.sock", "three slashes"),
        ("unix://", "three slashes"),
        ("redis+sentinel://h", "no master name"),
        ("redis+sentinel://h,/jobs", "invalid host"),
        ("rediss://h?ssl_ca_certs=/no/such/file", "ssl_ca_certs to a file that cannot be read"),
        ("rediss://h?ssl_certfile=/no/such/file", "ssl_certfile to a file that cannot be read"),
        ("redis://[::1", "invalid host"),
        ("redis://h/0#part", "unexpected @ or #.*%23"),
        ("redis://u:12/34@h", "unexpected @ or #.*%40"),
        ("redis://h?namespace=a@b", "unexpected @ or #.*%40"),
        ("redis+cluster://:pw@a:1,:pw@b:2", "unexpected @ or #.*once, before the first host"),
        ("redis+sentinel://u:pw@a,u:pw@b/jobs", "unexpected @ or #"),
        ("redis://h?sentinel_password=pw", "unknown parameter.*Sentinel parameters need redis.sentinel://"),
        ("rediss://h?ssl_ca_certs=", "ssl_ca_certs to a file that cannot be read"),
    ],
)
def test_invalid_url_is_rejected_with_its_cause(url: str, message: str) -> None:
    with pytest.raises(ConfigurationError, match=message):
        RedisStore.from_url(url)


INVALID_HOSTS = (
    "", " ", "my host", "h ", "\u00a0h", "h\u200b", "h%0a", "h%20", "h%00", "${HOST}", "{host}",
    "$HOST", "<h>", "h%2Fx", "h%40x", "h%3Fx", "h\\x", '"h"', "'h'", "\ud800", "[::1", "[h]", ":1",
    "[::1%0a]", "[::1]1", "[::1]x:1", "::1", "h:", "h:0", "h:65536", "h:99999", "h:-1", "h:+1", "h: 1", "h:1 ",
    "h:port", "h:1:2", "h:٣", "h:1_0", "h:" + "9" * 5_000,
)  # fmt: skip


@pytest.mark.parametrize("form", ["redis://u:pw@{}/0", "redis+sentinel://a,{}/m", "redis+cluster://{},b:1"])
def test_invalid_host_is_rejected_in_every_position(form: str) -> None:
    has_default_host = form.startswith("redis://")
    for host in INVALID_HOSTS:
        if has_default_host and host in ("", ":1"):
            continue
        with pytest.raises(ConfigurationError, match=r"invalid host or port. Use redis|is not a Redis URL. Use"):
            RedisStore(form.format(host))


@pytest.mark.parametrize(
    "host",
    ["h", "h.", "my_host", "a-b.example", "bücher.example", "127.0.0.1", "[::1]", "[fe80::1%25eth0]", "x" * 63],
)
def test_valid_host_is_accepted(host: str) -> None:
    for port in ("", ":1", ":65535"):
        assert parse_config(f"redis://{host}{port}").addresses[0].port == int(port[1:] or 6379)


@pytest.mark.parametrize("character", ["\0", "\t", "\n", "\r", "\x7f", "\x85", "\u2028"])
def test_control_character_is_rejected_in_every_position(character: str) -> None:
    url = f"redis+sentinel://user:{CANARY}@host:1,other/jobs/0?namespace=name&sentinel_password={CANARY}"
    RedisStore(url)
    for position in range(1, len(url)):
        with pytest.raises(ConfigurationError) as caught:
            RedisStore(url[:position] + character + url[position:])
        assert str(caught.value).isprintable()
        assert CANARY[:3] not in str(caught.value)


@pytest.mark.parametrize("name", ["ssl_ca_certs", "ssl_certfile", "ssl_keyfile", "ssl_cert_reqs", "ssl_check_hostname"])
def test_tls_option_requires_a_tls_scheme(name: str) -> None:
    for form in ("redis://h", "valkey://h", "unix:///s", "redis+sentinel://h/m", "redis+cluster://h"):
        with pytest.raises(ConfigurationError, match=r"unknown parameter.*TLS parameters need rediss://"):
            RedisStore(f"{form}?{name}=none")


@pytest.mark.parametrize(
    ("written", "expected"), [("CERT_NONE", "none"), ("CERT_REQUIRED", "required"), ("none", "none")]
)
def test_cert_reqs_accepts_celery_spelling(written: str, expected: str) -> None:
    options = parse_config(f"rediss://h?ssl_cert_reqs={written}").server_options
    assert (options["ssl_cert_reqs"], options["ssl_check_hostname"]) == (expected, expected == "required")


@pytest.mark.parametrize("value", [None, 3, b"redis://h"])
def test_url_must_be_a_string(value: Any) -> None:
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
def test_invalid_argument_is_rejected(options: dict[str, Any]) -> None:
    with pytest.raises(ConfigurationError):
        RedisStore("redis://h", **options)


def test_arguments_override_query_parameters() -> None:
    url = "redis://h?namespace=shop%20%C3%A9&wait_replicas=2&wait_timeout=0.5&max_connections=9"
    store = RedisStore(url)
    assert (store.namespace, store.wait_replicas, store.wait_timeout) == ("shop é", 2, 0.5)
    store = RedisStore(url, "other", wait_replicas=0, wait_timeout=timedelta(seconds=2))
    assert (store.namespace, store.wait_replicas, store.wait_timeout) == ("other", 0, 2.0)
    store = RedisStore("redis://h")
    assert (store.namespace, store.wait_replicas) == ("default", 0)


def test_open_store_supports_every_scheme() -> None:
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
def test_password_is_absent_from_repr_and_errors(url: str) -> None:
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


@pytest.mark.slow
def test_missing_driver_error_names_the_extra(tmp_path: Path) -> None:
    (tmp_path / "redis.py").write_text("raise ImportError('No module named redis')")
    code = (
        "from leaselib.errors import ConfigurationError\n"
        "from leaselib.stores.redis import RedisStore\n"
        "try: RedisStore('redis://h')\n"
        "except ConfigurationError as error: print(error)\n"
    )
    result = subprocess.run(
        [sys.executable, "-c", code],
        capture_output=True,
        text=True,
        check=False,
        env={"PYTHONPATH": f"{tmp_path}:{PROJECT_ROOT}"},
    )
    assert "pip install redis" in result.stdout, result.stderr


@pytest.mark.parametrize("secret", ["12/34", "12?34", "12#34", "a?b=c", "1/2#3?4"])
def test_unescaped_password_is_not_parsed_as_another_component(secret: str) -> None:
    for form in ("redis://u:{}@h", "rediss://u:{}@h/0", "redis+sentinel://u:{}@h/jobs", "redis+cluster://u:{}@a,b"):
        with pytest.raises(ConfigurationError):
            RedisStore(form.format(secret))


@pytest.mark.slow
@seed(1)
@given(username=st.text(min_size=1), password=st.text(min_size=1))
def test_percent_encoded_credentials_round_trip(username, password):
    options = parse_config(f"redis://{quote(username, safe='')}:{quote(password, safe='')}@h").server_options
    assert (options["username"], options["password"]) == (username, password)


@pytest.mark.slow
@seed(1)
@given(
    scheme=st.sampled_from(["redis", "rediss", "unix", "redis+sentinel", "redis+cluster"]),
    parts=st.lists(
        st.sampled_from(
            [
                *"h1:/?&=@#%,[]é",
                "%00",
                "?db=",
                "?ssl_ca_certs=",
                "?wait_timeout=",
                "?socket_timeout=",
                "?ssl_min_version=",
            ]
        )
    ),
)
def test_parser_raises_only_configuration_errors(scheme, parts):
    with suppress(ConfigurationError):
        parse_config(f"{scheme}://{''.join(parts)}")
