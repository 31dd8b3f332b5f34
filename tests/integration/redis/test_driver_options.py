"""redis-py's URL parameters and credential providers."""

import inspect
import socket
import threading
from functools import partial

import pytest
import redis
from redis.connection import URL_QUERY_ARGUMENT_PARSERS

from leaselib import ConfigurationError, RedisStore
from leaselib.stores.redis import _driver_options
from leaselib.stores.redis._config import parse_config
from tests.support.servers.proxy import Proxy
from tests.support.servers.redis_servers import sentinel
from tests.support.stores.claims import assert_transient
from tests.support.stores.redis_data import assert_permanent, create_user, exercise_store

pytestmark = pytest.mark.system


class Provider(redis.CredentialProvider):
    def __init__(self, fetch):
        self.fetch = fetch

    def get_credentials(self):
        return self.fetch()


def test_every_parameter_that_the_driver_parses_is_known():
    known = {"db", "max_connections", *_driver_options.PARAMETERS, *_driver_options.TLS_PARAMETERS}
    assert set(URL_QUERY_ARGUMENT_PARSERS) <= known


@pytest.mark.parametrize("text", ["0", "f", "False", "N", "no", "1", "true", "yes"])
def test_flags_are_read_as_the_driver_reads_them(text):
    options = parse_config(f"rediss://h?ssl_check_hostname={text}").server_options
    assert options["ssl_check_hostname"] is URL_QUERY_ARGUMENT_PARSERS["ssl_check_hostname"](text)


@pytest.mark.parametrize("parameter", ["ssl_min_version=772", "ssl_exclude_verify_flags=[VERIFY_X509_STRICT]"])
def test_tls_parameter_reaches_the_driver(parameter):
    name = parameter.partition("=")[0]
    assert name in inspect.signature(redis.SSLConnection).parameters
    assert RedisStore(f"rediss://h?{parameter}")._config.server_options[name]


def test_url_of_an_application_client_works(primary, connect):
    url = (
        f"{primary.url()}?client_name=shop&health_check_interval=30&socket_timeout=20&socket_connect_timeout=20"
        "&socket_keepalive=false&socket_read_size=64&retry_on_timeout=true&decode_responses=True&protocol=3"
    )
    exercise_store(connect(url))
    assert "shop" in [client["name"] for client in primary.client().client_list()]


def test_refused_client_name_names_the_permission(server, connect):
    assert_permanent(connect(f"{create_user(server)}?client_name=shop").ping, r"\+client\|setname")


def test_socket_timeout_shortens_the_wait_for_a_reply(connect):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        store = connect(f"redis://127.0.0.1:{silent.getsockname()[1]}?socket_timeout=0.05")
        assert_transient(partial(store.ping, timeout=3600), "Timeout")


def test_health_check_replaces_a_connection_that_died_unnoticed(primary, connect):
    create_user(primary)  # The published ACL does not grant PING.
    with Proxy(("127.0.0.1", primary.port)) as proxy:
        store = connect(f"redis://limited:s3cret@127.0.0.1:{proxy.port}?health_check_interval=1e-9")
        epoch = store.ping().epoch
        admin = primary.client()
        before = admin.info()["total_connections_received"]
        store.ping()
        assert admin.info()["total_connections_received"] == before
        proxy.drop_answer()
        assert store.ping().epoch == epoch
        assert admin.info()["total_connections_received"] == before + 1


@pytest.mark.parametrize("topology", ["standalone", "sentinel"])
def test_each_new_connection_uses_the_current_credentials(primary, connect, topology):
    create_user(primary)
    tokens = ["s3cret"]
    provider = Provider(lambda: ("limited", tokens[-1]))
    with sentinel(primary) as monitor:
        url = primary.url() if topology == "standalone" else f"redis+sentinel://127.0.0.1:{monitor.port}/jobs"
        store = connect(url, credential_provider=provider)
        exercise_store(store)
        admin = primary.client()
        admin.execute_command("ACL", "SETUSER", "limited", "resetpass", ">r0tated")
        assert admin.execute_command("CLIENT", "KILL", "USER", "limited")
        assert_transient(store.ping, "credential_provider failed: the server rejected its credentials")
        tokens.append("r0tated")
        assert store.ping()
        assert store.read_only().diagnose()


def test_provider_may_return_only_a_password(primary, connect):
    primary.client().config_set("requirepass", "s3cret")
    assert connect(primary.url(), credential_provider=Provider(lambda: ("s3cret",))).ping()


@pytest.mark.slow
@pytest.mark.parametrize("scheme", ["redis", "redis+cluster"])
@pytest.mark.parametrize(
    ("fetch", "message"),
    [
        (lambda: {}["password"], "it raised KeyError"),
        (lambda: "s3cret", r"must return \(username, password\)"),
        (lambda: ("user", None), r"must return \(username, password\)"),
    ],
)
def test_provider_failure_is_a_transient_error(primary, connect, scheme, fetch, message):
    store = connect(f"{scheme}://127.0.0.1:{primary.port}", credential_provider=Provider(fetch))
    assert_transient(store.ping, message)


def test_slow_provider_times_out_and_its_result_serves_the_retry(primary, connect):
    create_user(primary)
    ready = threading.Event()
    calls = []

    def fetch():
        calls.append(None)
        assert ready.wait(30)
        return ("limited", "s3cret")

    store = connect(primary.url(), credential_provider=Provider(fetch))
    for _ in range(2):
        assert_transient(partial(store.ping, timeout=0.05), "did not return within")
    ready.set()
    assert store.ping()
    assert len(calls) == 1


@pytest.mark.parametrize(
    ("url", "provider", "message"),
    [
        ("redis://h", "s3cret", "get_credentials"),
        ("redis://h", Provider, "get_credentials"),
        ("redis://:s3cret@h", Provider(tuple), "contains a username or password"),
        ("redis://h?username=app", Provider(tuple), "contains a username or password"),
    ],
)
def test_invalid_provider_argument_is_rejected(url, provider, message):
    with pytest.raises(ConfigurationError, match=message) as caught:
        RedisStore(url, credential_provider=provider)
    assert "s3cret" not in str(caught.value)


def test_empty_list_of_verification_flags_is_rejected():
    with pytest.raises(ConfigurationError, match="VerifyFlags"):
        parse_config("rediss://h?ssl_exclude_verify_flags=[]")


def test_tls_path_with_a_nul_character_is_rejected():
    with pytest.raises(ConfigurationError, match="cannot be read"):
        parse_config("rediss://h?ssl_ca_certs=a%00b")
