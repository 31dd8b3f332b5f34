"""The state that the core's components share.

A shard is a part of the store that can fail on its own, such as a Redis Cluster node. Most stores have a single shard,
whose name is empty.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any

from leaselib._config.stored import StoredHandler, bind_handler
from leaselib._core.capacity import WorkerCapacity
from leaselib._core.outbox import Outbox
from leaselib._core.ports import Effects
from leaselib._core.state import HANDLER_PREFIX, ActiveAttempt, PendingClaim, ScheduledJob
from leaselib._core.store_health import StoreHealth
from leaselib._core.timing import Timing
from leaselib._model.enums import SkipReason
from leaselib._model.metadata import PRESENCE_INTERVAL_MS, InstanceInfo
from leaselib._model.records import Record
from leaselib._model.run_input import RunInput
from leaselib._util.randomness import RandomSource

MAX_HUNG_HANDLERS = 3
"""An instance stops claiming a job while this many of the job's handlers are hung."""


@dataclass(slots=True, eq=False)
class InstanceState:
    """The state that all shards of an instance share."""

    runner: str
    capacity: WorkerCapacity
    timing: Timing = field(default_factory=Timing)
    info: dict[str, Any] = field(default_factory=dict)
    """What the instance publishes about itself: `version` and `since`."""
    can_preview_claims: bool = True
    """Whether the store executes `PreviewClaims`."""
    shards: list[Shard] = field(default_factory=list)
    handlers: dict[str, StoredHandler] = field(default_factory=dict)
    """The handlers for stored jobs, by name."""
    group: str | None = None
    """The digest of the jobs that the instance had when it first reported its presence."""
    related_groups: set[str] = field(default_factory=set)
    announced: bool = False
    """Whether the store has a presence report of this instance."""
    report_outdated: bool = False
    stored_jobs_changed: bool = False
    """Whether this process has changed a stored job since the last poll."""
    clock_was_set_back: bool = False
    """Whether the store's clock was set back by so much since the last poll that stored jobs must be revisited."""
    stored_runs_settled: bool = False
    """Whether a claim for a stored job has succeeded on any instance since the last pass over the due jobs."""
    hung_handlers: Counter[str] = field(default_factory=Counter)
    """The number of hung handlers, by `ScheduledJob.hang_key`."""
    last_claim_late_s: float | None = None
    """The time between the most recently claimed slot and the store's decision."""
    zone_mismatch_reported: bool = False

    def is_blocked(self, job: ScheduledJob) -> bool:
        """Return whether a job has too many hung handlers to be claimed."""
        return self.hung_handlers.get(job.hang_key, 0) >= MAX_HUNG_HANDLERS

    def is_handler_blocked(self, handler: str) -> bool:
        """Return whether `is_blocked` applies to all stored jobs of a handler."""
        return self.hung_handlers.get(HANDLER_PREFIX + handler, 0) >= MAX_HUNG_HANDLERS

    def find_job(self, name: str) -> ScheduledJob | None:
        """Return a job of any shard."""
        for shard in self.shards:
            if name in shard.jobs:
                return shard.jobs[name]
        return None

    def add_handler(self, handler: StoredHandler) -> None:
        """Start looking for the stored jobs of a handler."""
        self.handlers[handler.name] = handler
        self.report_outdated = True
        self.stored_jobs_changed = True

    def can_run(self, record: Record) -> bool:
        """Return whether this instance has the handler with which a run of a stored job was started."""
        definition = RunInput.decode(record.run_input).definition
        return definition is None or bind_handler(self.handlers, definition) is not None

    def report(self, *, stopped: bool = False) -> InstanceInfo:
        """Return the instance's presence report."""
        return InstanceInfo(
            name=self.runner,
            version=self.info.get("version", ""),
            workers=self.capacity.size,
            since_ms=self.info.get("since", 0),
            stopped=stopped,
            group=self.group,
            related_groups=tuple(sorted(self.related_groups)),
            job_count=sum(len(shard.jobs) - len(shard.stored_jobs) for shard in self.shards),
            handlers=tuple(sorted(self.handlers)),
            interval_ms=self.timing.presence_interval_ms or PRESENCE_INTERVAL_MS,
            registering=any(shard.new_jobs for shard in self.shards),
        )


class Shard:
    """The jobs, attempts and queues that an instance has for one shard.

    Attributes:
        jobs: The jobs in code and the loaded stored jobs, by name.
        stored_jobs: The loaded stored jobs, by name.
        attempts: The attempts that are not closed, by token.
        stale_jobs: An ordered set of the names of jobs whose stored state must be loaded.
        unregistered_jobs: An ordered set of the names of jobs in code whose records may not show this instance's
            definition, or may still show it after a removal.
        new_jobs: The jobs in code that await their first registration. The presence report says whether there are
            any, so that the overdue scan does not mistake them for jobs that a deploy has dropped.
    """

    def __init__(self, name: str, instance: InstanceState, effects: Effects, random: RandomSource) -> None:
        self.name = name
        self.instance = instance
        self.timing = instance.timing
        self.effects = effects
        self.random = random
        self.health = StoreHealth(effects, random, self.timing)
        self.outbox = Outbox(self.health.main, self.timing)
        self.jobs: dict[str, ScheduledJob] = {}
        self.attempts: dict[str, ActiveAttempt] = {}
        self.stored_jobs: dict[str, ScheduledJob] = {}
        self.stale_jobs: dict[str, None] = {}
        self.unregistered_jobs: dict[str, None] = {}
        self.new_jobs: set[ScheduledJob] = set()

    @property
    def is_one_of_many(self) -> bool:
        """Whether the store is sharded."""
        return self.name != ""

    @property
    def stopping(self) -> bool:
        """Whether the instance is stopping."""
        return self.outbox.draining

    def store_ms(self, now_ms: int) -> int:
        """Return the store's time. The result is meaningful only after the store's first response."""
        return now_ms + (self.health.clock.offset_ms or 0)

    def mark_stale(self, job_names: Iterable[str]) -> None:
        """Request that the stored state of these jobs be loaded."""
        self.stale_jobs.update(dict.fromkeys(job_names))

    def mark_unregistered(self, job_names: Iterable[str]) -> None:
        """Request that the records of these jobs be compared with this instance's definitions."""
        if self.timing.presence_interval_ms is not None:
            self.unregistered_jobs.update(dict.fromkeys(name for name in job_names if name not in self.stored_jobs))

    def stop_awaiting_registration(self, job: ScheduledJob | None) -> None:
        """Record that a job has been registered or removed, or that it cannot be registered."""
        if job in self.new_jobs:
            self.new_jobs.remove(job)
            if not self.new_jobs:
                self.instance.report_outdated = True

    def load_job(self, name: str) -> None:
        """Request the state of a job of any shard. A job that this instance does not have may be a stored one."""
        for shard in self.instance.shards:
            if name in shard.jobs:
                shard.mark_stale([name])
                return
        if not self.instance.handlers or self.stopping:
            return
        if self.is_one_of_many:
            self.effects.route_stored_job(name)
        else:
            self.mark_stale([name])

    def is_runner_of(self, record: Record) -> bool:
        """Return whether a run is executing on this instance, which therefore must not take it over.

        A hung run that was cancelled is the exception, because claiming it only records its failure.
        """
        attempt = self.attempts.get(record.token)
        if attempt is None:
            return False
        return not attempt.hung or record.cancel_request is None

    def backup_delay_ms(self, heartbeat_ms: int) -> int:
        """Return a random time between one and two heartbeats, within which a healthy runner renews its lease."""
        return max(1, round(self.random.uniform(heartbeat_ms, 2 * heartbeat_ms)))

    def jittered_ms(self, interval_ms: int) -> int:
        """Vary an interval by up to 25%, so that instances do not act in lockstep."""
        return round(self.random.uniform(0.75, 1.25) * interval_ms)

    def claim_after_backup_delay(self, claim: PendingClaim, now_ms: int) -> None:
        """Make a claim ready in one to two heartbeats."""
        self.outbox.claim_at(claim, now_ms + self.backup_delay_ms(claim.job.options.heartbeat_ms))

    def emit_skip(self, claim: PendingClaim, reason: SkipReason, error: str | None = None, count: int = 1) -> None:
        """Report that a slot will not run on this instance."""
        self.effects.emit(
            "skip", **claim.job.event_fields(), slot_ms=claim.slot_ms, reason=reason, error=error, count=count
        )
