"""A Redis server with a replica, and a sentinel that has the replica take over when it is told to.

The old primary goes on beside the new one, and takes writes for ten seconds yet, from whoever doesn't ask the sentinel
again. Used by the test's thread.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator
from typing import Any

import redis

from tests.support.redis_servers import RedisServer, knows_replica, replica_of, sentinel
from tests.support.waiting import until
from tests.system.cluster import LEASE_S, SLACK_S


class Pair:
    """See the module's text.

    Attributes:
        port: the sentinel's.
        unquiet: of each failover, from when to when leases can't be relied on, since it may have lost some.
    """

    def __init__(self, watch: RedisServer) -> None:
        self._watch, self.port = watch, watch.port
        self.unquiet: list[tuple[float, float]] = []

    def fail_over(self) -> None:
        """The replica takes over, unless the old primary hasn't become one since the last time."""
        sentinel, since = self._watch.client(), time.monotonic()
        before: Any = sentinel.sentinel_get_master_addr_by_name("jobs")
        with contextlib.suppress(redis.ResponseError):
            sentinel.execute_command("SENTINEL", "FAILOVER", "jobs")
            until(lambda: "failover_in_progress" not in sentinel.sentinel_master("jobs")["flags"], "the failover's end")
        if sentinel.sentinel_get_master_addr_by_name("jobs") != before:  # else it has refused, or given up
            self.unquiet.append((since, time.monotonic() + LEASE_S + SLACK_S))


@contextlib.contextmanager
def pair() -> Iterator[Pair]:
    """Such servers, of which the sentinel knows."""
    with RedisServer() as primary, replica_of(primary), sentinel(primary) as watch:
        knows_replica(watch)
        yield Pair(watch)
