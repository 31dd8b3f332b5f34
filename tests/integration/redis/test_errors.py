"""Classification of errors as transient or permanent."""

import pytest
import redis

from leaselib.stores.redis._errors import to_store_error
from tests.support.servers.ports import free_port
from tests.support.stores.redis_data import PUBLISHED_ACL, assert_permanent

pytestmark = pytest.mark.system


@pytest.mark.parametrize(
    "error",
    [
        redis.ResponseError("BUSY Redis is busy running a script"),
        redis.ReadOnlyError("You can't write"),
        redis.ConnectionError("Connection refused"),
        redis.TimeoutError("Timeout"),
        OSError("No route to host"),
        redis.ResponseError("ERR something new"),
        redis.ResponseError("UNBLOCKED force unblock from blocking operation, instance state changed"),
        redis.ConnectionError("Error 111 connecting to authentication-db:6379. Connection refused."),
        redis.ConnectionError("Error 2 connecting to unix:/run/password/s. No such file"),
        redis.ConnectionError("Error connecting to moved:6379: Could not resolve the host name within 5 s."),
    ],
    ids=str,
)
def test_transient_error_quotes_its_cause(error):
    translated = to_store_error(error, "redis://h:1")
    assert (translated.transient, translated.job) == (True, None)
    assert f"is unavailable ({type(error).__name__}: {error})" in str(translated)


@pytest.mark.parametrize(
    ("error", "advice"),
    [
        (redis.AuthenticationError("invalid username-password pair"), "username or password"),
        (redis.ResponseError("WRONGPASS invalid username-password"), "username or password"),
        (redis.ResponseError("NOAUTH Authentication required."), "username or password"),
        (redis.ResponseError("Protocol error: unauthenticated bulk length"), "username or password"),
        (redis.exceptions.NoPermissionError("no permissions to run 'hset'"), PUBLISHED_ACL),
        (redis.ResponseError("DENIED Redis is running in protected mode and no password is set"), "protected mode"),
        (redis.ResponseError("unknown command 'EVALSHA', with args: 'leaselib:{default:password}:runs'"), "proxy"),
        (redis.ResponseError("command eval not support for normal user"), "proxy"),
        (redis.ResponseError("Command is not available: 'WAIT'"), "proxy"),
    ],
)
def test_permanent_error_gives_advice(error, advice):
    translated = to_store_error(error, "redis://h:1")
    assert (translated.transient, translated.job) == (False, None)
    assert advice in str(translated)


def test_url_that_does_not_match_the_server_is_a_permanent_error(server, connect):
    address = f"127.0.0.1:{server.port}"
    for url, advice in {
        f"redis+cluster://{address}": "not a Redis Cluster. Use redis://",
        f"redis+cluster://127.0.0.1:{free_port()},{address}": "not a Redis Cluster. Use redis://",
        f"redis+sentinel://{address}/jobs": "not a sentinel",
        f"redis://{address}/99": "no such database",
    }.items():
        assert_permanent(connect(url).ping, advice)
