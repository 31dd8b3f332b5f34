"""Provide Redis stores with a controllable clock to the contract and model tests."""

import contextlib
import shutil
import tempfile
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path

import redis

from leaselib.stores.redis import RedisStore
from tests.support.clocks.clock_shim import SteppedClock
from tests.support.servers.redis_servers import RedisCluster, RedisServer, program
from tests.support.servers.redis_stand_ins import NULL_IS_NIL, NULL_MEMBERS_ARE_DROPPED, script_prefix
from tests.support.stores import store_registry
from tests.support.waiting import until

CLOCK_TOLERANCE = timedelta(milliseconds=2)
"""How far a server's cached time may differ from the test's clock."""
STORES_KEPT_OPEN = 8
"""Model tests create hundreds of stores, so all but the newest are closed."""
LUA_DIALECTS = {"redis-no-null": NULL_IS_NIL, "redis-no-null-members": NULL_MEMBERS_ARE_DROPPED}
"""The stores whose script runs after a prefix that changes the server's JSON library."""
_deployments: dict[str, tuple[list[RedisServer], SteppedClock, str]] = {}


def _clock_waiter(servers: list[RedisServer], clock: SteppedClock) -> Callable[[], None]:
    """Return a function that waits until the servers, which cache the time, see a clock change."""
    clients = [server.client() for server in servers]

    def is_current(client: redis.Redis) -> bool:
        before = clock.now()
        seconds, microseconds = client.time()
        server_time = datetime.fromtimestamp(seconds, UTC) + timedelta(microseconds=microseconds)
        return before - CLOCK_TOLERANCE <= server_time <= clock.now() + CLOCK_TOLERANCE

    def settle() -> None:
        for client in clients:
            for _ in range(200):  # Poll without sleeping first: this usually takes about a millisecond.
                if is_current(client):
                    break
            until(lambda client=client: is_current(client), "the server's stepped clock")

    return settle


def _deployment(name: str) -> tuple[list[RedisServer], SteppedClock, str]:
    """Return the session's servers, clock and URL for a registered store name."""
    if name not in _deployments:
        folder = Path(tempfile.mkdtemp(prefix="leaselib-redis-clock-"))
        store_registry.at_session_end.callback(shutil.rmtree, folder, ignore_errors=True)
        clock = SteppedClock(folder)
        enter = store_registry.at_session_end.enter_context
        if name == "redis-cluster":
            cluster = enter(RedisCluster(environment=clock.environment))
            _deployments[name] = cluster.nodes, clock, cluster.url()
        else:
            server = enter(
                RedisServer(program=program("redis" if name in LUA_DIALECTS else name), environment=clock.environment)
            )
            _deployments[name] = [server], clock, server.url()
        servers, clock, _ = _deployments[name]
        clock.settle = _clock_waiter(servers, clock)
    return _deployments[name]


@contextlib.contextmanager
def under_test(name: str) -> Iterator[store_registry.StoreUnderTest]:
    """Yield a store on empty servers whose clock is reset to the real time."""
    servers, clock, url = _deployment(name)
    clock.step((datetime.now(UTC) - clock.now()).total_seconds())
    for server in servers:
        server.client().flushall()
    stores: list[RedisStore] = []

    def connect(namespace: str) -> RedisStore:
        store = RedisStore(url, namespace)
        stores.append(store)
        for old in stores[:-STORES_KEPT_OPEN]:
            old.close()
        del stores[:-STORES_KEPT_OPEN]
        return store

    try:
        with script_prefix(LUA_DIALECTS[name]) if name in LUA_DIALECTS else contextlib.nullcontext():
            yield store_registry.StoreUnderTest(connect("default"), clock, connect)
    finally:
        for store in stores:
            store.close()
