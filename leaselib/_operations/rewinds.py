"""Put the work in doubt that a store may repeat because it has gone back in time under running instances.

This is the hold of a restore (`_jobs.missing.doubt`), for fewer jobs, because the application goes on:

- After a brief loss, as in a failover, an instance holds only the jobs that would repeat one of its own successes. So
  a backlog goes on, however long it is.
- After a longer loss, nobody knows what has run. Every one-off is held that was due when the store was last intact.
  The recurring slots up to then are in doubt too, but their jobs go on.
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import batched, chain

from leaselib._jobs.definitions import registry
from leaselib._jobs.definitions.registry import StoredDefinition
from leaselib._jobs.fleet.marks import Rewind
from leaselib._jobs.missing import doubt
from leaselib._jobs.missing.kinds import is_one_off
from leaselib._jobs.one_offs import later_tries, run_requests
from leaselib._jobs.pauses.entries import data_loss_request, last_restore_request
from leaselib._leases.formats.restores import DataLoss, LastRestore
from leaselib._leases.metadata import Doubt, SavedCheckpoint
from leaselib._leases.records import JobState, RunRecord
from leaselib._leases.requests import Cancel, FindJobs, Release, Request
from leaselib._leases.rules import MIN_TIME_MS
from leaselib._leases.rules.jobs import with_changes
from leaselib._operations.reviews import read_review
from leaselib._operations.selection import due_jobs, names_in
from leaselib._operations.storage import JOBS_PER_QUERY, BoundStore, read_handler_pauses
from leaselib._operations.stored_jobs.put_planning import current_definition, new_version
from leaselib._operations.updates import Change, update_jobs
from leaselib._util.clock import to_ms
from leaselib.errors import StoreError

UNCHECKED_MS = 1_000
"""A run may have started this long after the store was last seen intact."""


class RewindHold:
    """Holds the work of one rewind. `apply` can be repeated after an error, and by several instances at once.

    Attributes:
        jobs: The jobs whose work this object has put in doubt.
    """

    def __init__(self, store: BoundStore, rewind: Rewind) -> None:
        self.jobs: set[str] = set()
        self._store = store
        self._rewind = rewind
        self._until_ms = rewind.intact_ms + UNCHECKED_MS
        self._ended: set[str] = set()
        self._last_success_ms = dict(sorted(rewind.successes))

    def apply(self) -> None:
        """Put the work in doubt. Raise StoreError if that must be repeated."""
        store = self._store
        self._pauses = read_handler_pauses(store)
        last = self._pauses.last_restore
        if last is not None and last.stage == "reviewed" and last.since_ms > self._rewind.intact_ms:
            return  # An operator has dealt with this rewind while this instance was away.
        has_asked_for_review = False
        for names in batched(dict.fromkeys(self._candidates()), JOBS_PER_QUERY):
            states = [state for state in self._read(names) if self._is_affected(state)]
            if not states:
                continue
            if not has_asked_for_review:  # First, so that no crash leaves a held job without a reminder.
                self._ask_for_review(last)
                has_asked_for_review = True
            self._end_runs(states)
            for name, outcome in update_jobs(store, {state.job: self._plan for state in states}).items():
                if isinstance(outcome, StoreError) and outcome.transient:
                    raise outcome
                if outcome is True:
                    self.jobs.add(name)

    def _read(self, names: Sequence[str]) -> Iterator[JobState]:
        """Yield the jobs, without malformed ones, which cannot run."""
        for state in self._store.job_states(names, 1).values():
            if isinstance(state, JobState):
                yield state
            elif state.transient:
                raise state

    def _candidates(self) -> Iterable[str]:
        if self._rewind.is_brief:
            return self._last_success_ms
        # A job with a pause in its record is not among the due ones, but may have been resumed since.
        others = [FindJobs("running"), FindJobs("code"), FindJobs("requested"), FindJobs("paused")]
        return chain(due_jobs(self._store, self._until_ms), names_in(self._store, others))

    def _ask_for_review(self, last: LastRestore | None) -> None:
        if last is None or last.has_finished:
            unknown_until_ms = max(last.unknown_until_ms if last else 0, 0 if self._rewind.is_brief else self._until_ms)
            is_automatic = last is None or last.stage == "reviewed" or last.is_automatic
            restore = LastRestore("unreviewed", to_ms(self._store.now()), unknown_until_ms, is_automatic)
            self._store.send_request(last_restore_request(restore))

    def _is_affected(self, state: JobState) -> bool:
        facts, rewind = state.facts, self._rewind
        if doubt.is_deleted(state) or (facts.is_stored and (facts.since_ms or 0) > rewind.intact_ms):
            return False  # The job is gone, or was put after the rewind.
        if state.job in self._ended or self._runs_to_end(state):
            return True
        if rewind.is_brief and not self._has_lost_success(state):
            return False
        is_due = facts.due_ms is not None and facts.due_ms <= self._until_ms
        return is_due or (not state.unfinished and bool(run_requests.slots_being_rerun(state, self._until_ms)))

    def _has_lost_success(self, state: JobState) -> bool:
        """Return whether the store has lost this instance's last success of a stored job.

        A job in code needs no hold for that, because a running instance remembers which of its slots have passed.
        """
        slot_ms, newest = self._last_success_ms[state.job], state.newest
        return state.facts.is_stored and (newest is None or newest.slot_ms < slot_ms or state.facts.due_ms == slot_ms)

    def _runs_to_end(self, state: JobState) -> list[RunRecord]:
        """Return the runs that look unfinished, but whose work a takeover could repeat.

        These are the runs that this instance has completed. After a long loss, they are also all runs of stored
        one-offs, and any run whose slot is not later than this instance's last success of that job. Any other run is
        left alone, because another instance may still be running it.
        """
        rewind = self._rewind
        runs = [run for run in state.unfinished if run.token not in rewind.own_tokens]
        if rewind.is_brief or not runs:
            return [run for run in runs if (state.job, run.slot_ms) in rewind.successes]
        if state.facts.is_stored and is_one_off(state):
            return [run for run in runs if run.started_ms <= rewind.intact_ms]
        return [run for run in runs if run.slot_ms <= self._last_success_ms.get(state.job, MIN_TIME_MS)]

    def _end_runs(self, states: list[JobState]) -> None:
        ending = {state.job: runs for state in states if (runs := self._runs_to_end(state))}
        if ending:
            update_jobs(self._store, dict.fromkeys(ending, plan_saving_checkpoint))
            self._ended.update(ending)
            self._store.send_all([request for runs in ending.values() for run in runs for request in end_requests(run)])

    def _plan(self, state: JobState, _now_ms: int) -> Change | None:
        if not self._is_affected(state):
            return None
        facts, until_ms = state.facts, self._until_ms
        handler_pause = self._pauses.own.get(facts.handler or "")
        held = doubt.hold(read_review(self._store, doubt.without_hold(state)), handler_pause, Doubt(until_ms))
        is_waiting = is_one_off(state) and facts.due_ms is not None and facts.due_ms <= until_ms
        if not is_waiting and facts.hold is None:
            held = doubt.release_job(held, handler_pause, until_ms)
        elif held.facts.held_due_ms:  # An instance may have read the old version, whose claim must be refused.
            held = with_changes(held, {"version": new_version()})
        return doubt.change_between(state, held)


def record_loss(store: BoundStore, rewind: Rewind) -> None:
    """Store that data was lost, for the screens. A loss that nobody has acknowledged yet is extended."""
    pauses = read_handler_pauses(store)
    if pauses.last_loss is not None and (pauses.last_loss.reviewed_ms or 0) > rewind.intact_ms:
        return  # An operator has acknowledged it while this instance was away.
    loss = DataLoss(rewind.kept_ms, rewind.intact_ms)
    if earlier := pauses.open_loss:
        loss = DataLoss(min(earlier.kept_ms, loss.kept_ms), max(earlier.at_ms, loss.at_ms))
    store.send_request(data_loss_request(loss))


def end_requests(run: RunRecord) -> list[Request[object]]:
    """Return the requests that end a run whose outcome is unknown, even if its lease looks live."""
    cancel = Cancel(run.job, run.slot_ms, run.cancel_request or doubt.RUN_ERROR)
    return [cancel, Release(run.job, run.slot_ms, run.token, None)]


def plan_saving_checkpoint(state: JobState, now_ms: int) -> Change | None:
    """Copy the newest checkpoint to the job's record, because the end of its run discards it."""
    for run in reversed(state.unfinished):
        checkpoint = later_tries.checkpoint_of_run(state, run)
        if checkpoint is not None and _may_continue(run, state):
            found = doubt.of_job(state) or Doubt(max(now_ms, state.facts.since_ms or 0))
            found = found._replace(checkpoint=SavedCheckpoint(run.original_ms, checkpoint))
            return Change({"doubt": found.encode()}, state.facts.expected("version", "doubt"))
    return None


def _may_continue(run: RunRecord, state: JobState) -> bool:
    if doubt.is_deleted(state) or run.cancel_request not in (None, doubt.RUN_ERROR):
        return False
    return is_same_call(registry.definition_of_run(run), current_definition(state))


def is_same_call(of_run: StoredDefinition | None, current: StoredDefinition | None) -> bool:
    """Return whether a run's checkpoint fits its job. A released run gets the job's current arguments."""
    return of_run is None or current is None or (of_run.handler, of_run.kwargs) == (current.handler, current.kwargs)
