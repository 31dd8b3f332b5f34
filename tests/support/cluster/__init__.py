"""Run schedulers as real processes, inject faults, and check what they did.

Each process runs `tests.support.instance_program` and appends facts to a shared journal. A fact is a dict with its kind
under `fact`, the writer's `pid`, and the time `t`. Tests wait for facts instead of sleeping.

Times are seconds on the monotonic clock, which all processes of a machine share. Slots are Unix milliseconds.
"""

from tests.support.cluster.checks import assert_all_started, assert_invariants, assert_started_once
from tests.support.cluster.controller import Cluster
from tests.support.cluster.instance import Instance
from tests.support.cluster.journal import Fact
from tests.support.cluster.recorder import Recorder
from tests.support.cluster.stores import CLUSTER_STORES, all_runs, intercept_requests, start_audit
from tests.support.cluster.timing import (
    HEARTBEAT_S,
    LEASE_S,
    LONG_LEASE_S,
    OPTIONS,
    SLACK_S,
    STOP_FLUSH_S,
    TAKEOVER_S,
    due_at,
    due_in,
    once_in,
    slots_between,
    wall_ms,
)
from tests.support.processes import has_exited

__all__ = [
    "CLUSTER_STORES",
    "HEARTBEAT_S",
    "LEASE_S",
    "LONG_LEASE_S",
    "OPTIONS",
    "SLACK_S",
    "STOP_FLUSH_S",
    "TAKEOVER_S",
    "Cluster",
    "Fact",
    "Instance",
    "Recorder",
    "all_runs",
    "assert_all_started",
    "assert_invariants",
    "assert_started_once",
    "due_at",
    "due_in",
    "has_exited",
    "intercept_requests",
    "once_in",
    "slots_between",
    "start_audit",
    "wall_ms",
]
