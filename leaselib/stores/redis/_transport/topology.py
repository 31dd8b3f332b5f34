"""Find the server for a key: a standalone server, the primary behind Sentinel, or a cluster node.

redis-py's Sentinel and cluster clients are not used, because they retry on their own and have no overall deadline.
All connections of a store share one topology. It needs no lock, because its attributes are only ever replaced whole.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import Any

import redis

from leaselib._util import clock
from leaselib._util.patience import work_meanwhile
from leaselib.stores._connection import Deadline
from leaselib.stores.redis._config import Address, Mode, RedisConfig
from leaselib.stores.redis._errors import DRIVER_ERRORS, is_unsupported
from leaselib.stores.redis._transport.node import Connector, NodeConnection

HASH_SLOTS = 16384
PRIMARY_CHECK_INTERVAL_NS = 100_000_000
"""How long a sentinel's reply is trusted.

After a failover, the old primary accepts writes for about 10 seconds, so only frequent checks reveal the change early.
"""
SENTINEL_RETRY_INTERVAL_NS = 2_000_000_000
"""How long the current primary is used without asking again when no sentinel replies."""

Node = Address | None
"""A cluster node, or None for the topology's default server."""


class Topology:
    """A standalone server, and the base class of the other topologies. Methods raise one of `DRIVER_ERRORS`."""

    def __init__(self, config: RedisConfig) -> None:
        self._config = config
        self._connector = Connector(config)
        self._addresses = config.addresses  # In order of preference.

    def slot_map(self, deadline: Deadline) -> Sequence[Node]:  # noqa: ARG002
        """Return the node for each hash slot. A single server has the single slot 0."""
        return (None,)

    def connect(self, node: Node, deadline: Deadline) -> NodeConnection:
        """Open a connection to a node."""
        return self._connector.connect(node or self._addresses[0], self._config.server_options, deadline)

    def is_current(self, connection: NodeConnection, deadline: Deadline) -> bool:  # noqa: ARG002
        """Return whether an open connection still leads to the right server."""
        return True

    def report_failure(self, node: Node) -> None:
        """Move a failed node's address to the end of the discovery order. If `node` is None, move the first address.

        With Sentinel, `node` is None, and the first address is the preferred sentinel. That sentinel may be cut off
        together with the failed primary, and then does not know the new primary.
        """
        suspect = node or self._addresses[0]
        others = [address for address in self._addresses if address != suspect]
        self._addresses = (*others, suspect)

    def _discover[T](
        self, query: Callable[[NodeConnection, Deadline], T], options: Mapping[str, Any], deadline: Deadline
    ) -> tuple[T, NodeConnection]:
        """Run a query on each known address until it succeeds, and prefer that address afterwards.

        Return the result and the connection that produced it, which the caller must close.
        """
        failures = []
        addresses = self._addresses
        for index, address in enumerate(addresses):
            # Divide the remaining time among the untried addresses, plus one share for the caller's own command.
            share = Deadline(deadline.left() / (len(addresses) - index + 1))
            try:
                connection = self._connector.connect(address, options, share)
                with _closing_on_error(connection):
                    result = query(connection, share)
            except DRIVER_ERRORS as error:
                failures.append(f"{address}: {type(error).__name__} {error}")
            else:
                self._addresses = tuple(dict.fromkeys([address, *addresses]))
                return result, connection
        raise redis.ConnectionError("; ".join(failures))


class SentinelTopology(Topology):
    """A primary whose address comes from sentinels."""

    def connect(self, node: Node, deadline: Deadline) -> NodeConnection:  # noqa: ARG002
        """Open a connection to the current primary."""
        asked_ns = clock.SYSTEM.boot_ns()
        primary, sentinel = self._discover(self._query_primary, self._config.sentinel_options, deadline)
        with _closing_on_error(sentinel):
            connection = super().connect(primary, deadline)
        connection.sentinel = sentinel
        connection.verify_after_ns = asked_ns + PRIMARY_CHECK_INTERVAL_NS
        with _closing_on_error(connection):
            role = connection.call("ROLE", deadline=deadline)
            if isinstance(role, list) and role[0] != b"master":  # An error is ignored: ROLE may not be permitted.
                raise redis.ConnectionError(
                    "the primary reported by the sentinels is a replica and may have stale data"
                )
        return connection

    def is_current(self, connection: NodeConnection, deadline: Deadline) -> bool:
        """Return False if the sentinels report another primary."""
        now_ns = clock.SYSTEM.boot_ns()
        if now_ns < connection.verify_after_ns:
            return True
        work_meanwhile()
        try:
            primary = self._find_primary(connection, Deadline(deadline.left() / 4))
        except DRIVER_ERRORS:
            connection.verify_after_ns = clock.SYSTEM.boot_ns() + SENTINEL_RETRY_INTERVAL_NS
            return True
        connection.verify_after_ns = now_ns + PRIMARY_CHECK_INTERVAL_NS
        return primary == connection.address

    def _find_primary(self, connection: NodeConnection, deadline: Deadline) -> Address:
        """Ask the connection's own sentinel, and replace it if it fails or another sentinel is now preferred."""
        sentinel = connection.sentinel
        if sentinel is not None:
            if sentinel.address == self._addresses[0]:
                with suppress(*DRIVER_ERRORS):
                    return self._query_primary(sentinel, Deadline(deadline.left() / (len(self._addresses) + 1)))
            sentinel.close()
            connection.sentinel = None
        primary, connection.sentinel = self._discover(self._query_primary, self._config.sentinel_options, deadline)
        return primary

    def _query_primary(self, sentinel: NodeConnection, deadline: Deadline) -> Address:
        name = self._config.master_name
        reply = sentinel.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", name, deadline=deadline)
        host, port = _require_list(reply, f"no master named {name!r}")
        return Address(host=host.decode(), port=int(port))


class ClusterTopology(Topology):
    """A Redis Cluster, or a service that splits its keys in the same way behind one endpoint."""

    def __init__(self, config: RedisConfig) -> None:
        super().__init__(config)
        self._slot_map: Sequence[Node] | None = None

    def slot_map(self, deadline: Deadline) -> Sequence[Node]:
        """Return the cached slot map, loading it if necessary. Unassigned slots map to None."""
        slot_map = self._slot_map
        if slot_map is None:
            slot_map = self._load_slot_map(deadline)
            nodes = filter(None, slot_map)
            self._addresses = tuple(dict.fromkeys([self._addresses[0], *nodes, *self._config.addresses]))
            self._slot_map = slot_map
        return slot_map

    def report_failure(self, node: Node) -> None:
        """Discard the slot map, and prefer other nodes when reloading it."""
        super().report_failure(node)
        self._slot_map = None

    def _load_slot_map(self, deadline: Deadline) -> Sequence[Node]:
        slot_map, connection = self._discover(_query_slot_map, self._config.server_options, deadline)
        connection.close()
        return slot_map


def create_topology(config: RedisConfig) -> Topology:
    """Return the topology for a configuration, without connecting."""
    if config.mode is Mode.SENTINEL:
        return SentinelTopology(config)
    if config.mode is Mode.CLUSTER:
        return ClusterTopology(config)
    return Topology(config)


def announced_address(host: str, port: int, announcer: Address) -> Address:
    """Complete an address announced by a cluster node. An unknown host means the announcer's own."""
    return Address(host=announcer.host if host in ("", "?") else host, port=port)


@contextmanager
def _closing_on_error(connection: NodeConnection) -> Iterator[None]:
    try:
        yield
    except BaseException:
        connection.close()
        raise


def _query_slot_map(connection: NodeConnection, deadline: Deadline) -> Sequence[Node]:
    reply = connection.call("CLUSTER", "SLOTS", deadline=deadline)
    if is_unsupported(reply):
        # A proxy hides the nodes and routes each command itself.
        return [connection.address] * HASH_SLOTS
    slot_map: list[Node] = [None] * HASH_SLOTS
    for first, last, primary, *_replicas in _require_list(reply, "no hash slots are assigned"):
        host, port, *_ = primary
        node = announced_address((host or b"").decode(), port, connection.address)
        slot_map[first : last + 1] = [node] * (last + 1 - first)
    return slot_map


def _require_list(reply: object, message_if_empty: str) -> list[Any]:
    if isinstance(reply, Exception):
        raise reply
    if not isinstance(reply, list) or not reply:
        raise redis.ResponseError(message_if_empty)
    return reply
