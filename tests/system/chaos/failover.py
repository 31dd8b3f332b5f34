"""A Redis primary, a replica and a sentinel that fails over on request.

After a failover the old primary accepts writes for about ten seconds from clients that have not asked the sentinel.
"""

import contextlib
import time
from collections.abc import Iterator
from typing import Any

import redis

from tests.support.cluster import LEASE_S, SLACK_S
from tests.support.servers.redis_servers import RedisServer, knows_replica, replica_of, sentinel
from tests.support.waiting import until


class SentinelDeployment:
    """Trigger failovers.

    Attributes:
        port: The sentinel's port.
        unstable_periods: The (start, end) times during which a failover may have lost leases.
    """

    def __init__(self, sentinel_server: RedisServer) -> None:
        self._sentinel_server = sentinel_server
        self.port = sentinel_server.port
        self.unstable_periods: list[tuple[float, float]] = []

    def fail_over(self) -> None:
        """Promote the replica. The sentinel refuses while the previous primary has not yet become a replica."""
        sentinel = self._sentinel_server.client()
        since = time.monotonic()
        before: Any = sentinel.sentinel_get_master_addr_by_name("jobs")
        with contextlib.suppress(redis.ResponseError):
            sentinel.execute_command("SENTINEL", "FAILOVER", "jobs")
            until(lambda: "failover_in_progress" not in sentinel.sentinel_master("jobs")["flags"], "the failover's end")
        if sentinel.sentinel_get_master_addr_by_name("jobs") != before:
            self.unstable_periods.append((since, time.monotonic() + LEASE_S + SLACK_S))


@contextlib.contextmanager
def sentinel_deployment() -> Iterator[SentinelDeployment]:
    """Start the servers and wait until the sentinel has discovered the replica."""
    with RedisServer() as primary, replica_of(primary), sentinel(primary) as sentinel_server:
        knows_replica(sentinel_server)
        yield SentinelDeployment(sentinel_server)
