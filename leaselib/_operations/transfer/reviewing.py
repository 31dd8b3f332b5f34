"""List the work that a restore has left in doubt, and release or drop it. See `_jobs.missing.doubt`."""

from collections.abc import Callable, Iterator
from typing import NamedTuple

from leaselib._jobs.missing import doubt
from leaselib._jobs.missing.kinds import is_one_off
from leaselib._jobs.one_offs.run_requests import after_caller_left
from leaselib._jobs.pauses.entries import PausesByHandler
from leaselib._leases.metadata import CANCELLED, FAILED, UNFINISHED, MissingRange, SavedCheckpoint, request_change
from leaselib._leases.records import IMPORT_RUNNER, ClaimResponse, JobState, RunRecord
from leaselib._leases.requests import ListRuns, Release
from leaselib._leases.rules.jobs import with_changes
from leaselib._operations.bulk import BulkActions, BulkResult
from leaselib._operations.reviews import SEARCHED_RUNS
from leaselib._operations.selection import Selection
from leaselib._operations.storage import BoundStore, read_handler_pauses
from leaselib._operations.stored_jobs.put_planning import current_definition, plan_delete
from leaselib._operations.transfer.items import JobItem, RunItem
from leaselib._operations.transfer.job_import import run_requests
from leaselib._operations.transfer.restoring import all_jobs
from leaselib._operations.updates import Change, Plan, Result, update_job
from leaselib.errors import StoreError


class Work(NamedTuple):
    """Consecutive slots in doubt, or the due time of a held job.

    Attributes:
        status: What the backup says of it. That of a due time is `waiting` for a one-off whose time had come by the
            restore, and otherwise `upcoming`.
        is_gone: Whether a rewound store had the job, but the newer export lacked it.
    """

    state: JobState
    slots: MissingRange
    status: str
    is_gone: bool

    @property
    def is_upcoming(self) -> bool:
        return self.status == "upcoming"

    @property
    def is_held_job(self) -> bool:
        """Whether this is the job itself, so that a drop deletes it."""
        return self.status in ("waiting", "upcoming")


def read_work(store: BoundStore, selection: Selection, job: str | None) -> Iterator[Work]:
    """Yield the work in doubt of one job, or else of the selected ones. Raise the error of an unreadable job."""
    for states in all_jobs(store) if job is None else [store.job_states([job], 1)]:
        for state in states.values():
            if isinstance(state, StoreError):
                raise state
            if selection.matches(state):
                yield from _work_of(state)


def _work_of(state: JobState) -> Iterator[Work]:
    found = doubt.of_job(state)
    if found is None:
        return
    for entry in found.slots:
        status = entry.reason if entry.reason in (FAILED, CANCELLED, UNFINISHED) else "not started"
        yield Work(state, entry, status, found.is_gone)
    if found.due_ms is not None:
        status = "waiting" if is_one_off(state) and found.due_ms <= found.since_ms else "upcoming"
        yield Work(state, MissingRange(found.due_ms, found.due_ms, "", 1), status, found.is_gone)


class ReviewDecision(NamedTuple):
    """Whether to release or drop work, and which work of each job. `slot_ms` narrows that to one slot."""

    releases: bool
    covers: Callable[[Work], bool]
    slot_ms: int | None


class Decisions(BulkActions):
    """Releases or drops work on behalf of one actor."""

    def decide(self, selection: Selection, decision: ReviewDecision) -> BulkResult:
        """Apply a decision to the jobs that the selection names."""
        pauses = read_handler_pauses(self._store)

        def plan(state: JobState, now_ms: int) -> Change | None:
            covered = list(filter(decision.covers, _work_of(state)))
            new = state
            if any(not work.is_held_job for work in covered):
                runs = self._send(ListRuns(state.job, SEARCHED_RUNS)) if decision.releases else []
                new = doubt.decide_slots(new, decision.slot_ms, runs, now_ms, release=decision.releases)
                new = _with_request_of_continued_run(new, state, runs)
            if any(work.is_held_job and decision.slot_ms in (None, work.slots.first_ms) for work in covered):
                if not decision.releases:
                    deletion = plan_delete(state, now_ms)
                    return deletion and Change(deletion.changes, deletion.expected | state.facts.expected("doubt"))
                new = doubt.release_job(new, pauses.own.get(state.facts.handler or ""), now_ms)
            return doubt.change_between(state, new)

        def write(plans: dict[str, Plan]) -> dict[str, Result]:
            if decision.releases:
                for state in self._store.job_states(plans, 1).values():
                    if isinstance(state, JobState):
                        self._continue_from_checkpoint(state, decision, pauses)
            return self._write(plans)

        if selection.names:
            entry = self._entry("release" if decision.releases else "drop", selection)
            self._audit(entry._replace(slot_ms=decision.slot_ms))
        return self._apply(selection, selection.names or (), plan, write)

    def _continue_from_checkpoint(self, state: JobState, decision: ReviewDecision, pauses: PausesByHandler) -> None:
        """Record a rerun that was handed over with the saved checkpoint, so that an instance takes it over.

        The slot leaves the doubt only afterwards. If the release is interrupted and repeated, it finds this rerun.
        """
        checkpoint = _covered_checkpoint(state, decision)
        if checkpoint is None:
            return
        runs = self._send(ListRuns(state.job, SEARCHED_RUNS))
        latest = next((run for run in runs if run.original_ms == checkpoint.slot_ms), None)
        if latest is not None and latest.runner == IMPORT_RUNNER and latest.status == "running":
            self._send(Release(state.job, latest.slot_ms, latest.token, checkpoint.text))
            return
        if latest is not None and latest.error != doubt.RUN_ERROR:
            return  # The slot has been rerun since the restore.

        def settle(state: JobState, now_ms: int) -> Change | None:
            handler_pause = pauses.own.get(state.facts.handler or "")
            return doubt.change_between(state, doubt.settled(state, handler_pause, now_ms))

        update_job(self._store, state.job, settle)  # The rerun supersedes the due slots.
        slot_ms = max(self._now_ms(), state.newest.slot_ms + 1 if state.newest else 0)
        run = RunItem(slot_ms, "unfinished", None, checkpoint.slot_ms, checkpoint.text, current_definition(state))
        claim, release = run_requests(JobItem(state.job, runs=(run,)), state.facts.version)
        response, _ = self._store.send_all([claim, release])
        assert isinstance(response, ClaimResponse)
        if response.outcome != "won":
            raise StoreError(
                f"Job {state.job!r} cannot continue from its checkpoint now, because another of its runs is in the "
                "way. Repeat the command when that run has ended."
            )


def _covered_checkpoint(state: JobState, decision: ReviewDecision) -> SavedCheckpoint | None:
    found = doubt.of_job(state)
    if found is None or found.checkpoint is None or decision.slot_ms not in (None, found.checkpoint.slot_ms):
        return None
    covers_slots = any(decision.covers(work) and not work.is_held_job for work in _work_of(state))
    return found.checkpoint if covers_slots else None


def _with_request_of_continued_run(new: JobState, old: JobState, runs: list[RunRecord]) -> JobState:
    """Give a rerun that continues the checkpoint a request, so that its success takes the slot off the missing work."""
    before, after = doubt.of_job(old), doubt.of_job(new)
    if before is None or before.checkpoint is None or (after is not None and after.checkpoint is not None):
        return new
    for run in runs:
        if run.rerun_of_ms == before.checkpoint.slot_ms and run.status == "running":
            request = after_caller_left(run.slot_ms, run.rerun_of_ms)
            new = with_changes(new, request_change(f"import-{run.slot_ms}", request))
    return new
