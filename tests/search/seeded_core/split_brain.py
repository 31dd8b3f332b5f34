"""A Redis primary that some instances still reach after a failover, seen through a store with `wait_replicas`.

The old primary has a copy of the data and the same epoch. At first it executes everything, but no replica confirms its
writes. Later it refuses writes, as with `min-replicas-to-write`. Its decisions are discarded when it becomes a replica.
"""

from leaselib.errors import StoreError
from leaselib.stores.redis._connection import _needs_replication as needs_replication

WAIT_TIMEOUT_MS = 1_000


class OldPrimary:
    """The old primary. Half of the hosts reach it, including the fault's target."""

    def __init__(self, cluster, fault):
        self._cluster = cluster
        self._store = cluster.store.unrecorded_copy()
        target_first = sorted(cluster.plan.hosts, key=lambda host: host.name != fault.target)
        self.hosts = target_first[: len(target_first) // 2]
        self.read_only_from_ms = cluster.now_ms + fault.amount_ms

    def execute(self, batch):
        """Return the responses to a batch, and how long the connection waited for replicas."""
        cluster = self._cluster
        wait_ms = 0
        responses = self._store.execute([request.body for request in batch.requests], 1)
        for index, request in enumerate(batch.requests):
            if needs_replication(request.body, responses[index]):
                responses[index] = StoreError("not replicated", transient=True, unreplicated=True)
                wait_ms = min(WAIT_TIMEOUT_MS, batch.timeout_ms * 6 // 10)
                cluster.counts[f"unconfirmed {request.kind}"] += 1
            else:
                cluster.counts[f"stale {request.kind}"] += 1
                if request.kind in ("heartbeat", "release") and responses[index]:
                    cluster.stale_tokens.add(request.token)
        return responses, wait_ms
