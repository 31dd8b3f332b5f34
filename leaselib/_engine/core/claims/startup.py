"""Runs the jobs with `run_on_start` once for all instances that start together.

1. The first instance writes its start time to the job's metadata, with a conditional update. That time is the slot of
   the startup run, and instances that start within the next minute adopt it.
2. They all claim the same slot, so the store starts it once, however short the run is. Any of them can run it.
3. The run yields to everything else. It is claimed as a manual run once no slot is about to start and no live run is
   in the way. If the store reports a dead run instead, that run is taken over. The startup run is dropped if another
   attempt of the job starts first.

The first instance removes the slot when it stops, so a restart counts as a new start.
"""

from dataclasses import dataclass, field
from functools import partial

from leaselib._engine.core.claims.manual import ManualClaim
from leaselib._engine.core.io.outbox import Query
from leaselib._engine.core.shared_state import CoreState
from leaselib._engine.core.state.job import LoadedJob, Urgency
from leaselib._engine.core.timing import earliest, is_due
from leaselib._jobs.config.options import NOMINAL_GAP_MS
from leaselib._jobs.definitions.slots import latest_slot_ms
from leaselib._jobs.missing.settling import CATCH_UP_CUTOFF_MS
from leaselib._leases import rules
from leaselib._leases.enums import SkipReason
from leaselib._leases.records import ClaimRequest, JobState
from leaselib._leases.requests import GetJobStates, UpdateJobMetadata
from leaselib._leases.run_input import RunInput
from leaselib.errors import StoreError

TOGETHER_MS = 60_000
"""Instances that start within this time of the first one share its startup run."""
RECHECK_MS = 1_000
"""How long a job's state counts as current. A claim that finds no thread in this time expires and is reconsidered."""
MAX_JOBS_PER_CHECK = 500
_FINAL_OUTCOMES = ("won", "running", "finished", "interrupted", "superseded", "late")


@dataclass(slots=True, eq=False)
class StartupClaim(ManualClaim):
    """The claim for the slot on which the instances have agreed. `expire` withdraws it after `deadline_ms`."""

    deadline_ms: int
    outcome: str | StoreError | None = field(default=None, init=False)

    def choose_slot(self, store_ms: int) -> int:
        return self.slot_ms

    def expire(self, store_ms: int, now_ms: int) -> bool:
        if store_ms > self.deadline_ms or self.job.is_detached:
            self.core.withdraw(self, now_ms)
        return self.withdrawn

    def admit(self, store_ms: int, now_ms: int) -> bool:
        return not self.expire(store_ms, now_ms) and ManualClaim.admit(self, store_ms, now_ms)

    def build_request(self, token: str, runner: str, store_ms: int) -> ClaimRequest:
        max_late_ms = max(self.job.options.max_late_ms, self.deadline_ms - self.slot_ms)
        fields = self.job.claim_fields(is_new_run=True, origin=RunInput(is_extra=True))
        return self._request(token, runner, max_late_ms, **fields)

    def resolve(self, outcome: str | StoreError, now_ms: int) -> None:
        self.outcome = outcome


@dataclass(slots=True, eq=False)
class StartupRun:
    """A startup run that no instance is known to have started.

    Attributes:
        since_ms: The store time at which this instance started with the job.
        check_ms: When to read the job's state. None while a request is pending.
        slot_ms: The slot, once the instances have agreed on it.
        claim: The latest claim.
    """

    job: LoadedJob
    since_ms: int
    check_ms: int | None
    slot_ms: int | None = None
    claim: StartupClaim | None = None


class StartupRuns:
    """Agrees on the slots of startup runs, and queues their claims."""

    def __init__(self, core: CoreState) -> None:
        self._core = core
        self._added: list[LoadedJob] = []
        self._waiting: dict[LoadedJob, StartupRun] = {}
        self._proposed_slots: dict[str, int] = {}
        self._next_check_ms = 0

    def job_added(self, job: LoadedJob) -> None:
        """Plan a startup run if the job asks for one."""
        if job.options.run_on_start:
            self._added.append(job)

    def due_ms(self, now_ms: int) -> int | None:
        """Return when `tick` must be called."""
        if self._added:
            return now_ms
        due_ms = earliest(*(run.check_ms for run in self._waiting.values()))
        return None if due_ms is None else max(due_ms, self._next_check_ms)

    def tick(self, now_ms: int) -> None:
        """Read the state of the jobs whose checks are due.

        If the instances have agreed on a job's slot, the read can lead to a claim, which needs a thread. So read at
        most `max_workers` of those jobs at a time.
        """
        core = self._core
        for job in self._added:
            self._waiting[job] = StartupRun(job=job, since_ms=core.store_ms(now_ms), check_ms=now_ms)
        self._added.clear()
        if not self._waiting or now_ms < self._next_check_ms:
            return

        due = self._collect_due_runs(now_ms)
        with_slot = [run for run in due if run.slot_ms is not None]
        without_slot = [run for run in due if run.slot_ms is None]
        capacity = core.capacity
        if with_slot and not capacity.free:
            # No thread is free, so the claims from this check may wait until they expire. Postpone the next check.
            self._next_check_ms = now_ms + RECHECK_MS
        runs = (with_slot[: capacity.size] + without_slot)[:MAX_JOBS_PER_CHECK]
        if not runs:
            return
        for run in runs:
            run.check_ms = None
        request = GetJobStates(jobs=tuple(run.job.name for run in runs), counted=1)  # 1 includes the newest run.
        core.outbox.send(Query(request, partial(self._on_states, runs), partial(self._on_error, runs)))

    def _collect_due_runs(self, now_ms: int) -> list[StartupRun]:
        """Act on the outcomes of earlier claims, and return the remaining runs whose state is due to be read."""
        due = []
        for run in list(self._waiting.values()):
            outcome = None if run.claim is None else run.claim.outcome
            if run.job.is_detached or outcome in _FINAL_OUTCOMES:
                del self._waiting[run.job]
            elif isinstance(outcome, StoreError):
                run.claim = None
                self._on_error([run], outcome, now_ms)
            elif is_due(run.check_ms, now_ms):
                due.append(run)
        return due

    def stop(self, now_ms: int) -> None:
        """Drop the waiting runs, and withdraw the slots that other instances could still adopt."""
        self._added.clear()
        self._waiting.clear()
        for name, slot_ms in self._proposed_slots.items():
            if self._core.store_ms(now_ms) - slot_ms <= TOGETHER_MS:
                # This is not retried, because the slot soon becomes too old anyway.
                self._core.outbox.send(Query(UpdateJobMetadata.of(name, {"startup": None}, {"startup": slot_ms})))
        self._proposed_slots.clear()

    def _is_waiting(self, run: StartupRun) -> bool:
        return run.job in self._waiting and not run.job.is_detached

    def _on_states(self, runs: list[StartupRun], states: list[JobState | StoreError], now_ms: int) -> None:
        for run, state in zip(runs, states, strict=True):
            if isinstance(state, StoreError):
                self._on_error([run], state, now_ms)
            elif self._is_waiting(run):
                self._apply(run, state, now_ms)

    def _apply(self, run: StartupRun, state: JobState, now_ms: int) -> None:
        """Decide on a run's next step, given its job's stored state."""
        store_ms = self._core.store_ms(now_ms)
        stored_ms = state.metadata.get("startup")
        if type(stored_ms) is not int:
            stored_ms = None
        run.since_ms = min(run.since_ms, store_ms)  # The store's clock may have been set back.
        run.slot_ms = agreed_slot_ms(run, stored_ms, store_ms)
        if run.slot_ms is None:
            self._proposed_slots[run.job.name] = run.since_ms
            is_malformed = stored_ms != state.metadata.get("startup")
            # Overwrite a malformed value unconditionally, because the condition would never match it.
            expected = None if is_malformed else {"startup": stored_ms}
            proposal = UpdateJobMetadata.of(run.job.name, {"startup": run.since_ms}, expected)
            self._core.outbox.send(Query(proposal, partial(self._on_proposed, run), partial(self._on_error, [run])))
            return

        run.check_ms = now_ms + RECHECK_MS + 1  # By then, a claim that is still queued has expired.
        since_ms = min(run.since_ms, run.slot_ms)
        if _has_attempt_since(state, since_ms):  # That attempt replaces the startup run.
            del self._waiting[run.job]
        elif state.facts.active_pause(store_ms):  # Check here, as the store would allow a manual run during a pause.
            self._skip(run, "paused")
        elif not self._must_yield(run.job, state, store_ms):
            run.claim = StartupClaim(run.job, run.slot_ms, "manual", Urgency.NORMAL, self._core, store_ms + RECHECK_MS)
            self._core.make_ready(run.claim)

    def _on_proposed(self, run: StartupRun, was_stored: bool, now_ms: int) -> None:
        """Use this instance's start time as the slot, unless another instance has just stored its own."""
        if was_stored:
            run.slot_ms = run.since_ms
        run.check_ms = now_ms

    def _must_yield(self, job: LoadedJob, state: JobState, store_ms: int) -> bool:
        """Return whether the startup run must wait, because it could overlap or replace another run or a due slot."""
        if job.planning.is_needed:
            return True  # The job's next slot is not known yet.
        for run in state.unfinished:
            if run.live(store_ms):
                if job.options.overlap == "skip":
                    return True
            elif run.slot_ms in job.takeovers:
                return True  # The dead run is about to be continued.
        if job.next_claim is not None and job.next_claim.slot_ms < store_ms + CATCH_UP_CUTOFF_MS:
            return True

        # Also yield to a slot from just before this instance's start, which another instance may be about to claim.
        latest_ms = latest_slot_ms(job.schedule, store_ms)
        if latest_ms is None:
            return False
        if state.newest is not None and state.newest.slot_ms >= latest_ms:
            return False  # That slot, or a later one, has already started.
        gap_ms = NOMINAL_GAP_MS if job.next_claim is None else job.next_claim.slot_ms - latest_ms
        # Yield while that instance may still be waiting out the slot's jitter, plus a margin.
        return 0 < store_ms - latest_ms <= job.options.jitter(gap_ms) + RECHECK_MS

    def _on_error(self, runs: list[StartupRun], error: StoreError, now_ms: int) -> None:
        """Retry after a transient error or an outage. Otherwise report the runs as missed."""
        for run in runs:
            if error.transient or self._core.health.main.is_down:
                run.check_ms = now_ms + RECHECK_MS
            elif self._is_waiting(run):
                self._skip(run, "missed", str(error))

    def _skip(self, run: StartupRun, reason: SkipReason, error: str | None = None) -> None:
        del self._waiting[run.job]
        slot_ms = run.since_ms if run.slot_ms is None else run.slot_ms
        self._core.effects.emit("skip", job=run.job.name, slot_ms=slot_ms, reason=reason, error=error, count=1)


def _has_attempt_since(state: JobState, since_ms: int) -> bool:
    """Return whether an attempt of the job has started at or after a time."""
    for run in (state.newest, *state.unfinished):
        if run is not None and run.start_of_attempt_ms(run.attempt) >= since_ms:
            return True
    return False


def agreed_slot_ms(run: StartupRun, stored_ms: int | None, store_ms: int) -> int | None:
    """Return the slot in the job's metadata if it is recent, or else the one agreed earlier, if any."""
    for slot_ms in (stored_ms, run.slot_ms):
        if slot_ms is not None and run.since_ms - TOGETHER_MS <= slot_ms <= rules.horizon_ms(store_ms):
            return slot_ms
    return None
