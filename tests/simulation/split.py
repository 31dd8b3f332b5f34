"""A failover that leaves the old primary reachable by some: what a Redis line with `wait_replicas` hands them.

The old primary goes on with a copy of the data, and the same epoch. At first it decides all that it is asked, and no
replica confirms it; later (`min-replicas-to-write`) it refuses each trip that writes, and answers the others. What it
decides is in no history: it forgets that when it becomes a replica. One thread.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from leaselib.errors import StoreError
from leaselib.stores.redis import _line
from tests.simulation.plan import Fault
from tests.support.harness import Trip

if TYPE_CHECKING:
    from tests.simulation.cluster import Cluster

WAIT_MS = 1_000
"""The default of `wait_timeout`."""


class OldPrimary:
    """See the module's text.

    Attributes:
        places: the instances that reach it and not its successor: half of all, beginning with the fault's.
        refuses_ms: from when on it takes no writes, in the world's time.
    """

    def __init__(self, cluster: Cluster, fault: Fault) -> None:
        self._cluster, self._store = cluster, cluster.store.twin()
        names = sorted(cluster.plan.instances, key=lambda name: name != fault.who)
        self.places = names[: len(names) // 2]
        self.refuses_ms = cluster.now_ms + fault.amount

    def answer(self, trip: Trip) -> tuple[list[Any], int]:
        """The line's answers to a trip that isn't refused, and how long it has waited for replicas."""
        cluster, waited_ms = self._cluster, 0
        answers = self._store.execute([call.body for call in trip.calls], 1)
        for number, call in enumerate(trip.calls):
            if _line._matters(call.body, answers[number]):
                error = StoreError("no replica had it", transient=True, job=call.job if cluster.plan.place else None)
                error.unreplicated = True
                answers[number], waited_ms = error, min(WAIT_MS, trip.timeout_ms * 6 // 10)
                cluster.counts[f"unconfirmed {call.kind}"] += 1
                continue
            cluster.counts[f"stale {call.kind}"] += 1
            if call.kind in ("heartbeat", "release") and answers[number]:
                cluster.misled.add(call.body.token)
        return answers, waited_ms
