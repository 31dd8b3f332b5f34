"""What an instance remembers about its jobs, claims and attempts."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Any, NamedTuple

from leaselib._config.options import JobOptions
from leaselib._config.stored import BoundHandler
from leaselib._core.capacity import Reservation
from leaselib._core.timing import earliest
from leaselib._model.diagnostics import LogLine
from leaselib._model.enums import AbortReason, Reason
from leaselib._model.metadata import Progress
from leaselib._model.records import Record
from leaselib.errors import ConfigurationError, StoreError
from leaselib.schedules import Schedule

HANDLER_PREFIX = "handler:"


class ErrorScope(Enum):
    """The kind of request that is failing for one job while the store as a whole works."""

    CLAIM = auto()
    TAKEOVER = auto()
    RECOVERY = auto()
    SHARD = auto()  # The job reports the outage of its shard on behalf of all jobs there.


class StoredJobInfo(NamedTuple):
    """What distinguishes a loaded stored job from a job in code.

    Attributes:
        handler: The handler's name.
        definition: The encoded `StoredDefinition`.
        version: The definition's version, or None if the job is loaded only to take over an unfinished run.
        runs_however_late: Whether it is a one-off without a limit on its lateness.
    """

    handler: str
    definition: str
    version: str | None
    runs_however_late: bool


@dataclass(slots=True, eq=False)
class ScheduledJob:
    """A registered job and its position in its schedule."""

    name: str
    schedule: Schedule
    """The schedule in force, which an operator may have overridden."""
    options: JobOptions
    handler: Any = None
    """Opaque to the core."""
    function: str | None = None
    """The qualified name of the handler, by which instances recognize different jobs that share a name."""
    replaces_schedule: bool = False
    """Whether the job replaced one with a different schedule in this process."""
    stored: StoredJobInfo | None = None

    code_schedule: Schedule = field(init=False)
    """The schedule that the program registered."""
    schedule_text: str = field(init=False)
    """The text by which the store identifies the schedule in force."""
    definition: dict[str, Any] = field(init=False)
    """The description that is published for monitoring."""
    definition_text: str = field(init=False)

    in_group: bool = False
    """Whether the instance had the job when it first reported its presence."""
    registered: bool = False
    disagreement_reported: bool = False
    defined_ms: int | None = None
    """The store's time when the job was first loaded."""
    has_run: bool = False
    """Whether the job had ever started a run when it was last loaded."""

    started: bool = False
    """Whether the job's stored state has been loaded and its first slot chosen."""
    removed: bool = False
    next_claim: PendingClaim | None = None
    """The claim for the next slot, until the store has responded to it."""
    following_slot_ms: int | None = None
    """The slot after that of `next_claim`."""
    takeovers: dict[int, PendingClaim] = field(default_factory=dict)
    """Planned takeover claims, by slot."""
    run_requests: dict[str, PendingClaim] = field(default_factory=dict)
    """The claims for pending run requests, by request ID."""
    seen_idle_ms: int | None = None
    """When the store last reported that no other runner holds a run of this job."""
    last_manual_slot_ms: int | None = None
    store_errors: set[ErrorScope | str] = field(default_factory=set)
    """What is failing for this job: kinds of request, and the tokens of attempts."""
    retry_delay_ms: int | None = None
    """The current backoff, while the schedule keeps raising exceptions."""
    resume_from_ms: int | None = None
    """After such an exception, the store time from which slots are still to be claimed."""

    def __post_init__(self) -> None:
        self.code_schedule = self.schedule
        self.schedule_text = self.schedule.describe()
        self.definition = {"schedule": self.schedule_text, **self.options.unusual()}
        if self.function is not None:
            self.definition["function"] = self.function
        self.definition_text = json.dumps(self.definition, sort_keys=True, separators=(",", ":"))

    @property
    def is_loading(self) -> bool:
        """Whether the first query for the job's stored state has neither succeeded nor failed yet."""
        return self.defined_ms is None and not self.store_errors and not self.removed

    @property
    def hang_key(self) -> str:
        """The name under which hung handlers are counted. Stored jobs share the count of their handler."""
        return self.name if self.stored is None else HANDLER_PREFIX + self.stored.handler

    def event_fields(self) -> dict[str, Any]:
        """Return the fields that identify the job in an event."""
        return {"job": self.name} if self.stored is None else {"job": self.name, "handler": self.stored.handler}


@dataclass(slots=True, eq=False)
class PendingClaim:
    """A run that this instance intends to start or to take over."""

    job: ScheduledJob
    slot_ms: int
    reason: Reason
    takeover_of: int | None = None
    """The number of the attempt to take over, or None for a new run."""
    token: str | None = None
    """Drawn for the first send and reused for resends, so that a claim whose response was lost wins again."""
    reservation: Reservation | None = None
    due_ms: int | None = None
    """When the claim's timer expires, if it has one."""
    unconfirmed: bool = False
    """Whether a send failed, in which case the claim may have won without this instance knowing."""
    deferred: bool = False
    """Whether the claim was delayed to let runners renew their leases first."""
    withdrawn: bool = False
    """Whether the claim is obsolete. Queues drop such claims when they reach them."""
    request_deadline_ms: int | None = None
    """For an operator's run request, the store time at which the operator stops waiting."""
    request_id: str | None = None
    """The `RunRequest` that the claim consumes. Such a claim gets a new slot for each try."""
    rerun_of_ms: int | None = None
    yielded: bool = False
    """Whether this manual claim has already let a due slot go first."""
    overlapped_ms: range = range(0)
    """For a takeover, the store times at which the run is known to have been in the way of newer slots."""
    outcome: str | StoreError | None = None
    """The result of a manual claim, once it is known."""

    @property
    def is_takeover(self) -> bool:
        """Whether the claim is for the next attempt of an existing run."""
        return self.takeover_of is not None

    @property
    def has_fixed_slot(self) -> bool:
        """Whether all instances make this manual claim for the same slot, which then identifies the request."""
        return self.request_deadline_ms is not None and self.request_id is None

    @property
    def is_one_off(self) -> bool:
        """Whether the claim is for the last slot of a stored job, which waits rather than being skipped."""
        return self.job.stored is not None and self is self.job.next_claim and self.job.following_slot_ms is None

    @property
    def error_scope(self) -> ErrorScope:
        """The scope under which a store error for this claim is tracked."""
        return ErrorScope.CLAIM if self.takeover_of is None else ErrorScope.TAKEOVER

    def retarget(self, attempt_number: int) -> None:
        """Aim the takeover at another attempt. A token is valid for one attempt only, so it is discarded."""
        self.takeover_of = attempt_number
        self.token = None
        self.unconfirmed = False
        self.deferred = False

    def release_worker(self) -> None:
        """Free the reserved worker, if there is one."""
        if self.reservation is not None:
            self.reservation.release()
            self.reservation = None


class AttemptState(Enum):
    """The life cycle of an attempt on this instance."""

    WON = auto()  # The handler has not started yet.
    RUNNING = auto()
    COMPLETING = auto()  # The store has not yet acknowledged the outcome.
    CLOSED = auto()


class TransactionState(Enum):
    """The progress of `ctx.finish`, which records success in the handler's own database transaction."""

    NONE = auto()
    STARTED = auto()  # ctx.finish was called.
    WRITTEN = auto()  # ctx.finish returned. From now on, an accepted heartbeat proves a rollback.
    UNRENEWABLE = auto()  # A heartbeat was refused: the transaction committed, or the run was taken over.


@dataclass(slots=True, eq=False)
class ActiveAttempt:
    """One execution of a run on this instance, from the won claim until the store knows the outcome."""

    job: ScheduledJob
    record: Record
    shard: str = ""
    won_ms: int = 0
    reservation: Reservation | None = None
    bound_handler: BoundHandler | None = None
    """For a run of a stored job, the handler and arguments with which the run was first started."""
    state: AttemptState = AttemptState.WON
    started_ms: int = 0
    duration_ms: int = 0

    abort_reason: AbortReason | None = None
    cancel_message: str | None = None
    """Who cancelled the run, and why."""
    lost: bool = False
    """Whether `lost` has been emitted."""
    hung: bool = False
    """Whether the handler ignored a timeout or cancellation for a whole lease."""
    released: bool = False
    """Whether the store has accepted a release."""
    silent: bool = False
    """Whether events are suppressed, because the slot was reported as skipped."""

    deadline_ms: int = 0
    """The local lease deadline. It precedes the lease's end, so that the handler stops before any takeover."""
    deadline_check_ms: int | None = None
    """When to act on the deadline. None unless the handler runs, and None again once it has been acted on."""
    heartbeat_due_ms: int | None = None
    """None while a heartbeat is pending, and after one was refused."""
    timeout_ms: int | None = None
    """When `max_runtime` is exceeded."""
    grace_end_ms: int | None = None
    """When a handler that timed out or was cancelled counts as hung."""
    heartbeat_failed: bool = False
    """Whether a heartbeat has failed since the last renewal."""
    stalled: bool = False
    """Whether this process, rather than the store, has held up heartbeats since the last renewal."""

    checkpoint: str | None = None
    checkpoint_serial: int = 0
    saved_serial: int = 0
    """The serial number of the latest checkpoint that the store has."""
    heartbeat_requested: bool = False
    progress: Progress | None = None
    published_progress: Progress | None = None

    transaction: TransactionState = TransactionState.NONE
    transaction_serial: int = 0
    """The number of calls to `ctx.finish`."""

    result: str | None = None
    """The handler's return value as JSON."""
    error: str | None = None
    trace: object = None
    """The runtime's description of the handler's exception. Its string form is the traceback."""
    logs: Sequence[LogLine] = ()

    @property
    def in_transaction(self) -> bool:
        """Whether `ctx.finish` was called and is not known to have been rolled back."""
        return self.transaction is not TransactionState.NONE

    def renew(self, sent_ms: int) -> None:
        """Record an accepted claim or heartbeat. The deadline counts from sending, as the response may be old."""
        options = self.job.options
        self.deadline_ms = max(self.deadline_ms, sent_ms + self.record.lease_ms - options.margin_ms)
        self.heartbeat_due_ms = sent_ms + options.heartbeat_ms
        if not self.lost:
            self.heartbeat_failed = False
            self.stalled = False
        if self.state is AttemptState.RUNNING and not self.hung:
            self.deadline_check_ms = self.deadline_ms

    def is_expired(self, now_ms: int) -> bool:
        """Return whether the handler must stop because the local deadline has passed. Safe without the lock."""
        return (
            now_ms >= self.deadline_ms
            and self.job.options.on_store_loss == "abort"
            and self.transaction is not TransactionState.UNRENEWABLE
        )

    def due_ms(self) -> int | None:
        """Return when the attempt next needs a heartbeat or reaches a time limit."""
        return earliest(self.heartbeat_due_ms, self.deadline_check_ms, self.timeout_ms, self.grace_end_ms)

    def request_heartbeat(self, now_ms: int) -> None:
        """Make a heartbeat due now. If one is in flight, another follows it immediately."""
        self.heartbeat_requested = True
        if self.heartbeat_due_ms is not None:
            self.heartbeat_due_ms = min(self.heartbeat_due_ms, now_ms)

    def unsaved_checkpoint(self) -> str | None:
        """Return the latest checkpoint, unless the store already has it."""
        return self.checkpoint if self.checkpoint_serial > self.saved_serial else None

    def set_checkpoint(self, text: str, now_ms: int, *, flush: bool) -> int:
        """Keep a checkpoint for the next heartbeat and return its serial number. `flush` makes that heartbeat due now.

        Raises:
            ConfigurationError: `ctx.finish` has already been called.
        """
        if self.in_transaction:
            raise ConfigurationError("ctx.finish has already ended this run. Call ctx.checkpoint before ctx.finish.")
        self.checkpoint = text
        self.checkpoint_serial += 1
        if flush:
            self.request_heartbeat(now_ms)
        return self.checkpoint_serial

    def begin_transaction(self) -> None:
        """Record a call to `ctx.finish`.

        The handler's transaction locks the run, which blocks takeovers and heartbeats alike. The next heartbeat is
        therefore postponed until shortly before the deadline.
        """
        self.transaction = TransactionState.STARTED
        self.transaction_serial += 1
        if self.heartbeat_due_ms is not None:
            reserve_ms = max(self.job.options.heartbeat_ms, self.record.lease_ms // 4)
            self.heartbeat_due_ms = max(self.heartbeat_due_ms, self.deadline_ms - reserve_ms)

    def transaction_written(self) -> None:
        """Record that `ctx.finish` has returned."""
        self.transaction = TransactionState.WRITTEN

    def transaction_rolled_back(self, now_ms: int) -> None:
        """Resume heartbeats after `ctx.finish` failed or was rolled back."""
        self.transaction = TransactionState.NONE
        self.request_heartbeat(now_ms)
