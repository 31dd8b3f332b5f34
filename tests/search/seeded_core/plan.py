"""The jobs, instances and faults of one seed. Times are milliseconds since its start."""

from collections.abc import Container, Iterable
from dataclasses import dataclass, replace
from typing import Any

from tests.support.harness import JobSpec, LocalTimes, spec

STORE_FAULTS = (
    "outage",
    "freeze-store",
    "refuse-writes",
    "fail-heartbeats",
    "failover",
    "reset",
    "store-step",
    "purge",
)
"""`fail-heartbeats` fails heartbeats on every connection while claims work. `failover` loses the newest writes."""
NETWORK_FAULTS = ("cut", "cut-heartbeats", "drop-responses", "delay", "duplicate", "hold")
"""`cut-heartbeats` cuts only the heartbeat connection. `hold` delivers half of the requests very late."""
PROCESS_FAULTS = ("crash", "freeze", "freeze-after-win", "stop", "wall-step", "run-now", "remove-job")
FAULTS = STORE_FAULTS + NETWORK_FAULTS + PROCESS_FAULTS
SPLIT = "split"
"""A failover after which some instances still reach the old primary."""
REJECTION = "rejection"
"""The store answers every request with a permanent error."""
SLOW_STORE = "slow-store"
"""Each round trip takes the fault's `amount_ms`, or up to a fifth less."""
PAUSING_STORE = "pausing-store"
"""The store alternately stands still for the fault's `amount_ms`, and works for its `gap_ms`."""
SLOW_SPELLS = (SLOW_STORE, PAUSING_STORE)
OPERATOR_ACTIONS = ("pause", "timed-pause", "resume", "cancel", "reschedule", "request-run")
PERMANENT_FAULTS = ("crash-forever", "stop-forever")
_FAILING_STORE = ("outage", "freeze-store", "refuse-writes", "fail-heartbeats", REJECTION)
WINDOW_FAULTS = (*_FAILING_STORE, *NETWORK_FAULTS, SPLIT, *SLOW_SPELLS)
"""Faults that affect requests for a period."""
SLOWDOWNS = {"freeze", "freeze-after-win", "delay", "duplicate", "hold", *SLOW_SPELLS}
OUTAGES = set(WINDOW_FAULTS) - SLOWDOWNS
DISTURBANCES = {*FAULTS, SPLIT, REJECTION, *SLOW_SPELLS} - {"crash", "stop", "run-now", "purge"}
"""Faults that can delay an instance that is still running."""
RUNNER = "runner"
"""A fault target that stands for whichever instance is running an attempt."""
MAX_REQUEST_MS = 10_000
RECONNECT_MS = 2_500
"""An instance notices within this time that the store is available again."""


@dataclass(frozen=True)
class JobPlan:
    """A job and the behaviour of its handlers. Each `*_rate` is a fraction of the attempts.

    Attributes:
        options: The job options in the original version of the application.
        abortable_rate: Handlers that react to their abort signal.
        transaction_rate: Handlers that call `ctx.finish`.
        upgrade_flips_overlap: Whether the upgraded application uses the opposite `overlap`.
        is_stored: Whether the job is defined in the store, with a handler of the same name.
    """

    name: str
    interval_ms: int
    options: dict[str, Any]
    max_duration_ms: int
    min_duration_ms: int = 1
    failure_rate: float = 0
    abortable_rate: float = 1
    checkpoint_rate: float = 0.3
    transaction_rate: float = 0
    upgrade_flips_overlap: bool = False
    uses_local_time: bool = False
    is_stored: bool = False

    def option_ms(self, name: str) -> int:
        return round(self.options[name] * 1_000)

    @property
    def catch_up_until_ms(self) -> int:
        """How long after a slot the next one is too close for a catch-up."""
        return self.interval_ms - min(1_000, self.interval_ms // 2)

    @property
    def takeover_ms(self) -> int:
        return self.option_ms("lease") + 2 * self.option_ms("heartbeat")

    @property
    def recovery_ms(self) -> int:
        """How long after the last fault the job must run normally again."""
        request_timeout_ms = self.option_ms("lease") // 3
        return self.takeover_ms + self.interval_ms + RECONNECT_MS + request_timeout_ms

    def slots(self, first_ms: int, last_ms: int) -> range:
        """Return the slots between two store times, inclusive."""
        until_next_ms = -first_ms % self.interval_ms
        return range(first_ms + until_next_ms, last_ms + 1, self.interval_ms)

    def spec(self, *, upgraded: bool, outdated_zones: bool = False) -> JobSpec:
        """Return the job as an instance registers it. Outdated time zone data is one interval behind."""
        options = dict(self.options)
        if upgraded:
            options |= {"lease": options["lease"] / 2, "heartbeat": options["heartbeat"] / 2}
            options |= {"max_attempts": 2, "history_size": 1, "max_late": 3, "catch_up": 5}
            if self.upgrade_flips_overlap:
                options["overlap"] = "allow" if options["overlap"] == "skip" else "skip"
        job = spec(self.name, self.interval_ms / 1_000, **options)
        if not self.uses_local_time:
            return job
        return job._replace(schedule=LocalTimes(self.interval_ms / 1_000, self.interval_ms if outdated_zones else 0))


@dataclass(frozen=True)
class Fault:
    """A fault or an operator action.

    Attributes:
        target: A host name, RUNNER, or None for the store.
        duration_ms: How long the fault lasts. For `crash` and `stop`, the time until the restart.
        amount_ms: The size of a clock step or delay, the writes lost by a `failover`, the time for which the old
            primary of a `split` accepts writes, or the interval of a `reschedule` (0 removes the override).
        job: The job, for kinds that affect only one. A `crash` of RUNNER then hits that job's runner.
        upgrade: Whether the restarted application has different job options.
    """

    kind: str
    at_ms: int
    target: str | None = None
    duration_ms: int = 0
    amount_ms: int = 0
    job: str | None = None
    upgrade: bool = False
    gap_ms: int = 0

    @property
    def end_ms(self) -> int:
        return self.at_ms + self.duration_ms

    def __str__(self) -> str:
        details = [f"{name}={value}" for name, value in vars(self).items() if value and name != "kind"]
        return " ".join([self.kind, *details])


@dataclass(frozen=True)
class Host:
    """A machine on which one instance runs at a time."""

    name: str
    drift_ppm: int = 0
    wall_offset_ms: int = 0
    outdated_zones: bool = False


@dataclass(frozen=True)
class Plan:
    """Everything that determines a history, apart from the code under test.

    Attributes:
        faults_end_ms: After this time there are only operator actions and at most one permanent fault.
        settled_ms: From this time on, all liveness bounds must hold.
        tolerates_slowness: Whether the leases are long enough, and the other faults few enough, for work to go on
            during a slow spell.
        tolerates_rejections: Whether the only faults are rejections that the leases must outlast.
        overlaps: Whether instances split even a few threads between two batches. See `_engine.core.overlap`.
    """

    seed: int
    jobs: tuple[JobPlan, ...]
    hosts: tuple[Host, ...]
    workers: int
    stop_timeout_ms: int
    faults_end_ms: int
    settled_ms: int
    end_ms: int
    faults: tuple[Fault, ...] = ()
    tolerates_slowness: bool = False
    tolerates_rejections: bool = False
    overlaps: bool = False

    @property
    def has_operator(self) -> bool:
        return any(fault.kind in OPERATOR_ACTIONS for fault in self.faults)

    @property
    def slot_count(self) -> int:
        return sum(self.end_ms // job.interval_ms for job in self.jobs)

    @property
    def max_lease_ms(self) -> int:
        return max(job.option_ms("lease") for job in self.jobs)

    def job(self, name: str) -> JobPlan:
        return next(job for job in self.jobs if job.name == name)

    def keeping(self, indexes: Iterable[int]) -> Plan:
        """Return a copy with only the faults at these indexes."""
        return replace(self, faults=tuple(self.faults[index] for index in indexes))

    def adding(self, faults: Iterable[Fault]) -> Plan:
        return replace(self, faults=tuple(sorted((*self.faults, *faults), key=lambda fault: fault.at_ms)))

    def without(self, kinds: Container[str]) -> Plan:
        return replace(self, faults=tuple(fault for fault in self.faults if fault.kind not in kinds))
