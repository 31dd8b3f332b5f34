"""The scheduling decisions of one instance, without I/O, clocks or threads.

The threaded runtime and the simulations drive the same objects. A slot becomes a finished run in four steps:

1. `Timetable` finds that the slot is due and queues a `PendingClaim`.
2. `Coordinator.build_batch` reserves a worker and batches the claim with all other queued requests.
3. The caller sends the batch and passes the result to `Coordinator.handle_responses`. A won claim becomes an
   `ActiveAttempt`, which reaches a worker through `Effects.start_attempt`.
4. `Coordinator.end_attempt` queues the handler's outcome. The batch that carries it also carries the next claim.

Each module imports only from the modules listed above it:

| module | responsibility |
| --- | --- |
| `timing` | internal intervals and timeouts |
| `capacity` | worker reservations |
| `state` | job, claim and attempt data |
| `ports` | the effects that the caller implements |
| `outbox` | queued requests and claims |
| `store_health` | outages, backoff, data loss and the store's clock |
| `shard` | the state that the components below share |
| `recurring` | base class for periodic requests |
| `timetable` | due and missed slots |
| `clock_sync` | reactions to clock steps and data loss |
| `leases` | lease renewal, deadlines and hung handlers |
| `attempts` | start and completion of attempts |
| `takeover` | the expired-lease scan |
| `stored_jobs` | loading and unloading stored jobs |
| `stored_rewind` | finding stored jobs again after the store's clock was set back |
| `stored_poll` | finding the stored jobs to load |
| `registration` | how a job's record must change to show this instance's definition |
| `registrar` | reading and updating those records |
| `run_requests` | claims for run requests |
| `manual_runs` | the slot and precedence of a manual claim |
| `recovery` | loading a job's stored state |
| `contention` | avoiding claims that would lose to other instances |
| `claim_outcomes` | responses to claims |
| `claims` | which claims are sent, and when |
| `startup` | runs for `run_on_start` |
| `control` | operator actions, presence and the overdue scan election |
| `coordinator` | building batches and routing responses |

Times are in milliseconds. `now_ms`, `sent_ms` and due times are on the machine's boot clock. `store_ms`, slots and the
times in a `Record` are on the store's clock. The caller must hold the instance's lock.
"""

from __future__ import annotations

from leaselib._core.capacity import WorkerCapacity
from leaselib._core.coordinator import Coordinator
from leaselib._core.outbox import Batch, Channel
from leaselib._core.ports import Effects
from leaselib._core.shard import InstanceState
from leaselib._core.state import ActiveAttempt, AttemptState, PendingClaim, ScheduledJob, TransactionState
from leaselib._core.store_health import StoreHealth
from leaselib._core.timing import Timing

__all__ = [
    "ActiveAttempt",
    "AttemptState",
    "Batch",
    "Channel",
    "Coordinator",
    "Effects",
    "InstanceState",
    "PendingClaim",
    "ScheduledJob",
    "StoreHealth",
    "Timing",
    "TransactionState",
    "WorkerCapacity",
]
