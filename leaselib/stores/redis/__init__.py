"""RedisStore: the lease rules as one Lua script on Redis or Valkey servers.

`_line` carries calls over what `_wire` finds; `_script` and `trip.lua` are the two ends of what travels. No driver is
imported before a store is made.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import timedelta
from typing import TYPE_CHECKING, Any

from leaselib._util.validation import check_int, duration_ms
from leaselib.errors import ConfigurationError
from leaselib.stores._base import DEFAULT_TIMEOUT_S, Store
from leaselib.stores._finding import Finding
from leaselib.stores.redis._url import Target

if TYPE_CHECKING:
    from leaselib.stores.redis._line import RedisLine


class RedisStore(Store):
    """Keeps runs on a Redis (6.2 or newer) or Valkey server, alone, behind Sentinel, or in a cluster.

    Its clock is the server's; in a cluster each job's is that of the node that holds it. It sets no TTL on its keys.

    Args:
        url: `redis://host:port/db`, `rediss://` for TLS, `unix:///path`, `redis+sentinel://host:port,host:port/master`
            or `redis+cluster://host:port,host:port`; `valkey` may stand for `redis`.
        namespace: wins over the URL's `?namespace=`, as the other arguments do; `default` if neither is given.
        wait_replicas: a win is acted on, and a finish reported, only once so many replicas have it.
        wait_timeout: how long to wait for them; seconds or a timedelta.
        max_connections: so many questions at once at most have a connection, beside the few of each instance.

    Raises:
        ConfigurationError: the URL or an argument can't work, or the driver is missing.
    """

    def __init__(
        self,
        url: str = "redis://localhost:6379/0",
        namespace: str | None = None,
        *,
        wait_replicas: int | None = None,
        wait_timeout: float | timedelta | None = None,
        max_connections: int | None = None,
    ) -> None:
        self.target = Target(url)
        self.scattered = self.target.kind == "cluster"
        arguments = {
            "namespace": namespace,
            "wait_replicas": wait_replicas,
            "wait_timeout": wait_timeout,
            "max_connections": max_connections,
        }
        given: dict[str, Any] = {"namespace": "default", "wait_replicas": 0, "wait_timeout": 1.0, "max_connections": 64}
        given |= self.target.given | {name: value for name, value in arguments.items() if value is not None}
        self.max_connections = check_int("max_connections", given["max_connections"], minimum=1, maximum=10_000)
        super().__init__(given["namespace"])
        self.wait_replicas = check_int("wait_replicas", given["wait_replicas"], minimum=0)
        self.wait_timeout = duration_ms("wait_timeout", given["wait_timeout"], min_ms=1) / 1000

    def _begin(self) -> None:
        super()._begin()
        try:
            from leaselib.stores.redis._wire import Route
        except ImportError as error:
            raise ConfigurationError(f"RedisStore needs pip install 'leaselib[redis]' ({error})") from error
        self.route = Route(self.target)
        self.epoch = ""  # in a cluster: the namespace's, as a ping met it last
        self.registered: dict[str, int] = {}  # in a cluster: the boot times before which jobs aren't listed again

    @classmethod
    def from_url(cls, url: str) -> RedisStore:
        """The store that a URL names, with all that its query says."""
        return cls(url)

    def __repr__(self) -> str:
        return f"RedisStore({self.target.shown!r}, namespace={self.namespace!r})"

    def _open_connection(self) -> RedisLine:
        from leaselib.stores.redis._line import RedisLine

        return RedisLine(self)

    def places(self, jobs: Sequence[str], timeout: float) -> list[str]:
        """See Store: in a cluster the node that each job's keys are on."""
        return self._open_connection().places(jobs, timeout) if self.scattered else super().places(jobs, timeout)

    def examine(self, *, timeout: float = DEFAULT_TIMEOUT_S) -> list[Finding]:
        """See Store. In a cluster: of every node that holds slots."""
        from leaselib.stores.redis import _settings

        return _settings.examine(self, timeout)
