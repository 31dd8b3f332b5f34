"""A Redis Cluster whose faults hit the node that holds a namespace, wherever that namespace has moved."""

import contextlib
from collections.abc import Iterator
from itertools import islice

from tests.support.servers.proxy import Proxy
from tests.support.servers.redis_servers import RedisCluster, node_proxies
from tests.support.waiting import until


class ClusterDeployment:
    """Kill, freeze, migrate and replace the namespace's node. Only one of these faults may be active at a time."""

    def __init__(self, cluster: RedisCluster, namespace: str, *, with_replica: bool) -> None:
        self._cluster = cluster
        self._hash_slot = cluster.slot_of(namespace)
        self._node = cluster.node_of(namespace)
        self._replicas = [cluster.add_replica(self._node)] if with_replica else []
        self._migration: Iterator[None] = iter(())
        for node in (*cluster.nodes, *self._replicas):  # No node may be declared dead unless the plan says so.
            node.client().config_set("cluster-node-timeout", 60_000)

    @property
    def port(self) -> int:
        """The port of the namespace's node. During a migration, that is the importing node."""
        return self._node.port

    def proxies(self) -> contextlib.AbstractContextManager[dict[int, Proxy]]:
        return node_proxies(node.port for node in (*self._cluster.nodes, *self._replicas))

    def kill(self) -> None:
        self._node.kill()

    def start(self) -> None:
        self._node.start()
        until(self._cluster.is_healthy, "the cluster to recover")

    def freeze(self) -> None:
        self._node.freeze()

    def thaw(self) -> None:
        self._node.thaw()

    def begin_migration(self) -> None:
        """Move half of the namespace's keys to another node."""
        source = self._node
        self._node = self._cluster.other_node(source)
        key_count = source.client().execute_command("CLUSTER", "COUNTKEYSINSLOT", self._hash_slot)
        self._migration = self._cluster.migration_steps(self._hash_slot, source, self._node)
        list(islice(self._migration, 1 + key_count // 2))

    def finish_migration(self) -> None:
        list(self._migration)

    def fail_over(self) -> None:
        """Let the node and its replica change places, as a provider does for maintenance."""
        (replica,) = self._replicas
        self._cluster.wait_for_replica(self._node, replica)
        self._cluster.promote(replica, self._node)
        self._node, self._replicas = replica, [self._node]


@contextlib.contextmanager
def cluster_deployment(namespace: str, *, with_replica: bool) -> Iterator[ClusterDeployment]:
    """Start a cluster whose nodes lose no write if they are killed."""
    with RedisCluster(options={"appendonly": "yes", "appendfsync": "always"}) as cluster:
        yield ClusterDeployment(cluster, namespace, with_replica=with_replica)
