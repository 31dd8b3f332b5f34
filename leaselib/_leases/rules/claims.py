"""Decide a claim. `enums.Outcome` explains each possible answer.

Four lease rules apply here. The first claim for a slot wins (rule 1). A dead run can be taken over, unless a newer run
starts first (rule 3). With `overlap="skip"`, runs do not overlap (rule 5). A late claim starts no new run (rule 6).

A store handles a claim atomically in three steps: `load_claim` reads a snapshot, `decide_claim` computes a decision,
and `apply_claim` writes it. This module is the second step.

- Each attempt gets a *fence*, a number that increases with every attempt of the job. Handlers see it as `ctx.fence`.
- To *close* a dead run is to end it without another attempt.
- To *trim* is to delete a job's oldest runs. Trimming normally spares the last success, and recent failures
  (`kept_failures`).
- The *horizon* is the latest slot that may start now, just ahead of the store's clock. After the clock is set back, a
  stored time, such as that of the last skip, can be later than the horizon. Most checks ignore such a time, so that it
  does not block the job.
"""

from typing import NamedTuple, get_args

from leaselib._leases.enums import Outcome, SkipReason, StartedOutcome
from leaselib._leases.metadata import last_local_time_of, pause_of, run_requests_of, schedule_override_of
from leaselib._leases.records import ClaimRequest, ClaimResponse, JobRecord, RunRecord, first_attempt
from leaselib._leases.rules.jobs import (
    current_skip,
    kept_failures,
    may_have_run,
    record_due,
    record_end,
    record_skip,
    record_start,
    record_trimmed,
    trimmed_ranges,
)
from leaselib._leases.rules.limits import LATE_TOLERANCE_MS, MAX_RUNNING, horizon_ms
from leaselib._leases.rules.runs import close_dead_run, extended_past, has_attempts_left, lapsed_times, note_lapse

_SKIP_REASONS = frozenset(get_args(SkipReason))


class ClaimSnapshot(NamedTuple):
    """The stored state that a claim depends on. Its size does not grow with the job's history.

    Attributes:
        job: The job's own record.
        run: The run of the claimed slot, if there is one.
        running: Up to `MAX_RUNNING + 1` other unfinished runs, oldest slot first.
        newest_ms: The highest slot of any stored run up to `horizon_ms`.
        trimmable: Up to `trim_limit` slots of ended runs before `trim_before_ms`, oldest first.
        last_success_ms: The highest slot of a run for which `is_original_success` holds. That run is not
            trimmed, unless `history_size` is 0. A store needs to look it up only if `trimmable` is not empty.
    """

    job: JobRecord
    run: RunRecord | None
    running: tuple[RunRecord, ...]
    newest_ms: int | None
    trimmable: tuple[int, ...] = ()
    last_success_ms: int | None = None


class Decision(NamedTuple):
    """The response to a claim and the changes to apply with it.

    Attributes:
        response: The response to send.
        writes: The runs to insert or replace.
        job: The job's new record, or None if it is unchanged.
        trimmed: The slots whose runs must be deleted.
    """

    response: ClaimResponse
    writes: tuple[RunRecord, ...]
    job: JobRecord | None
    trimmed: tuple[int, ...]


class Verdict(NamedTuple):
    """The outcome of a claim, the run to report with it, and whether that run is a new attempt."""

    outcome: Outcome
    run: RunRecord | None = None
    started: bool = False


def decide_claim(snapshot: ClaimSnapshot, request: ClaimRequest, now_ms: int, epoch: str) -> Decision:
    """Decide a claim and compute everything that the store must write."""
    snapshot, writes = clamp_leases(snapshot, now_ms)
    if snapshot.run is None:
        verdict = decide_new_run(snapshot, request, now_ms)
    else:
        verdict = decide_existing_run(snapshot, snapshot.run, request, now_ms)
    if verdict.run is not None and verdict.outcome in ("won", "interrupted"):
        writes[verdict.run.slot_ms] = verdict.run

    job, trimmed = _update_job(snapshot, verdict, request, now_ms)
    superseded = find_superseded(snapshot.running, verdict, request, now_ms)
    for run in superseded:
        writes[run.slot_ms] = close_dead_run(run, now_ms, "superseded")
        job = record_end(job, writes[run.slot_ms])
    if moves_due_time(snapshot, verdict, request, now_ms):
        job = record_due(job, request, now_ms)

    response = ClaimResponse(
        outcome=verdict.outcome,
        token=request.token,
        now_ms=now_ms,
        epoch=epoch,
        record=verdict.run,
        wait_ms=request.slot_ms - now_ms if verdict.outcome == "early" else 0,
        interrupted=tuple(run.slot_ms for run in superseded) if superseded else (),
    )
    changed_job = None if job is snapshot.job else job
    return Decision(response, tuple(writes.values()), changed_job, trimmed)


def preview_claim(job: JobRecord, run: RunRecord, now_ms: int) -> StartedOutcome | None:
    """Return the refusal that a first claim for an existing run would get, so that an instance need not send it.

    Return None if the claim might write something, and must therefore be sent.
    """
    if "due" in job.metadata and job.metadata["due"] <= run.slot_ms:
        return None  # The slot is still due, so even a refused claim may move the due time (see `moves_due_time`).
    if run.status != "running":
        return "finished"
    needs_clamping = run.live(now_ms + run.lease_ms)
    return "running" if run.live(now_ms) and not needs_clamping else None


def _update_job(
    snapshot: ClaimSnapshot, verdict: Verdict, request: ClaimRequest, now_ms: int
) -> tuple[JobRecord, tuple[int, ...]]:
    """Return the job's record after the verdict, and the slots to trim."""
    job = snapshot.job
    trimmed: tuple[int, ...] = ()
    if verdict.started:
        assert verdict.run is not None
        if snapshot.run is None:  # Only a new run makes the history longer. A takeover changes only the fence.
            if snapshot.trimmable:
                kept: list[int | None] = [*kept_failures(request, job)]
                if request.history_size > 0:
                    kept.append(snapshot.last_success_ms)
                trimmed = tuple(slot_ms for slot_ms in snapshot.trimmable if slot_ms not in kept)
                job = record_trimmed(job, trimmed)
            job = record_start(job, request, now_ms)
        job = JobRecord(verdict.run.fence, job.floor_ms, job.ended - len(trimmed), job.metadata)
    elif verdict.outcome == "interrupted":
        assert verdict.run is not None
        job = record_end(job, verdict.run)
    elif snapshot.run is None and verdict.outcome in _SKIP_REASONS and not must_wait(verdict, request, now_ms):
        job = record_skip(job, request, verdict.outcome, snapshot.newest_ms, now_ms)
    return job, trimmed


def must_wait(verdict: Verdict, request: ClaimRequest, now_ms: int) -> bool:
    """Return whether a refused slot stays due and is not recorded as skipped.

    There are two cases, and in both the claiming instance decides what becomes of the slot:

    - The slot overlaps a run whose lease had expired, and the slot came due before the runner renewed that lease. The
      job may not have been running at the time. So the slot counts as lost instead of skipped, and the instance lists
      it in its next plan.
    - The slot is a stored one-off, so no later slot would do its work. After "overlap" or "paused", the instance tries
      again. After "superseded", it moves the one-off to after the newest run. After "late", it plans the job again,
      which may list the slot as lost.
    """
    if verdict.outcome == "overlap" and verdict.run and request.slot_ms in lapsed_times(verdict.run, now_ms):
        return True
    return request.is_one_off and verdict.outcome in ("overlap", "paused", "superseded", "late")


def moves_due_time(snapshot: ClaimSnapshot, verdict: Verdict, request: ClaimRequest, now_ms: int) -> bool:
    """Return whether the claim moves the job's due time to the next slot.

    The claim must have `sets_due`, as claims for scheduled slots do. It must also carry the job's current `version`,
    which identifies a stored job's definition.

    Such a claim moves the due time if it starts a new run. It also does so if the slot was started or skipped, but is
    still due in the record. A late slot stays due, because it was missed and has yet to be listed as lost.
    """
    metadata = snapshot.job.metadata
    if not request.sets_due or request.version != metadata.get("version"):
        return False
    if verdict.started and snapshot.run is None:
        return True
    if verdict.outcome in ("early", "late", "gone", "rescheduled") or must_wait(verdict, request, now_ms):
        return False
    return "due" in metadata and metadata["due"] <= request.slot_ms


def clamp_leases(snapshot: ClaimSnapshot, now_ms: int) -> tuple[ClaimSnapshot, dict[int, RunRecord]]:
    """Shorten leases that end more than one lease from now, which happens when the store's clock is set back.

    Returns:
        The updated snapshot, and the changed runs by slot.
    """
    clamped = {}
    for run in (*snapshot.running, snapshot.run):
        if run is not None and run.live(now_ms + run.lease_ms):
            clamped[run.slot_ms] = run._replace(lease_end_ms=now_ms + run.lease_ms)
    if clamped:
        snapshot = snapshot._replace(
            run=None if snapshot.run is None else clamped.get(snapshot.run.slot_ms, snapshot.run),
            running=tuple(clamped.get(other.slot_ms, other) for other in snapshot.running),
        )
    return snapshot, clamped


def decide_new_run(snapshot: ClaimSnapshot, request: ClaimRequest, now_ms: int) -> Verdict:
    """Decide a claim for a slot that has no stored run."""
    exclusive = request.overlap == "skip"
    # Some refusals report an unfinished run, so that the claimant becomes its backup.
    newest_unfinished = snapshot.running[-1] if snapshot.running else None

    if request.takeover_of is not None:
        return Verdict("gone")
    if request.slot_ms > horizon_ms(now_ms):
        return Verdict("early")
    if refusal := find_outdated(snapshot.job, request, now_ms) or blocked_by_operator(snapshot.job, request, now_ms):
        return Verdict(refusal)
    if may_have_run(snapshot.job, request.slot_ms, now_ms):
        # The slot may have had a run that was deleted, so it must not start. With `overlap="allow"`, newer runs do not
        # supersede a slot, so that refusal is named `late` instead.
        return Verdict("superseded" if exclusive else "late")
    if now_ms - request.slot_ms > request.max_late_ms + LATE_TOLERANCE_MS:  # Rule 6
        return Verdict("late")
    if blocking_run := find_blocking_run(snapshot.running, request, now_ms):
        return Verdict("overlap", blocking_run)
    if was_refused_as_overlap(snapshot.job, request, now_ms):
        return Verdict("overlap", newest_unfinished)
    if repeats_local_time(snapshot.job, request):
        return Verdict("repeated", newest_unfinished)
    if exclusive and newer_run_started(snapshot, request.slot_ms, now_ms):
        return Verdict("superseded")
    return Verdict("won", start_attempt(snapshot, request, now_ms), started=True)  # Rule 1


def decide_existing_run(snapshot: ClaimSnapshot, run: RunRecord, request: ClaimRequest, now_ms: int) -> Verdict:
    """Decide a claim for a slot that has a stored run."""
    if run.status != "running":
        return Verdict("finished", run)
    if run.token == request.token:
        if run.released:  # A delayed copy of the claim must not renew a released lease (rule 2).
            return Verdict("running", run)
        # This claim has already won, but its response was lost. Its write may not have reached the store's replicas.
        # So renew the lease, which is a new write. Before it responds, a store with synchronous replicas waits until
        # they have this write, and thus the earlier one too.
        return Verdict("won", note_lapse(run, now_ms)._replace(lease_end_ms=now_ms + run.lease_ms))
    if run.live(now_ms):
        return Verdict("running", run)
    if run.cancel_request is not None:
        return Verdict("interrupted", close_dead_run(run, now_ms, "cancelled"))
    if request.takeover_of is not None and request.takeover_of != run.attempt:
        return Verdict("gone", run)
    if newer_run_started(snapshot, run.slot_ms, now_ms):
        return Verdict("interrupted", close_dead_run(run, now_ms, "superseded"))
    if not has_attempts_left(run, request.max_attempts):
        return Verdict("interrupted", close_dead_run(run, now_ms, "max_attempts"))
    if request.takeover_of is None and run.attempt > 1:
        # Refuse this claim, because it may be a delayed copy of one that won an earlier attempt, and a token must not
        # win twice. The check above misses such a copy, as it compares only the latest attempt's token.
        # If the claim is new after all, its instance becomes a backup and claims again with `takeover_of`.
        return Verdict("running", run)
    if request.overlap == "skip" and (live_run := find_live_run(snapshot.running, now_ms)):  # Rule 5
        return Verdict("overlap", live_run)
    return Verdict("won", start_attempt(snapshot, request, now_ms), started=True)  # Rule 3


def start_attempt(snapshot: ClaimSnapshot, request: ClaimRequest, now_ms: int) -> RunRecord:
    """Return the run with its first or next attempt started."""
    # Using the time as a lower bound keeps fences increasing even if the store loses its data.
    fence = max(snapshot.job.fence + 1, now_ms)
    run = snapshot.run
    if run is None:
        return first_attempt(request, now_ms, fence)
    return run._replace(
        attempt=run.attempt + 1,
        token=request.token,
        runner=request.runner,
        fence=fence,
        lease_ms=request.lease_ms,
        lease_end_ms=now_ms + request.lease_ms,
        released=False,
        reason="hand-over" if run.released else "takeover",
        started_ms=now_ms,
        past=extended_past(run),
    )


def find_superseded(
    running: tuple[RunRecord, ...], verdict: Verdict, request: ClaimRequest, now_ms: int
) -> list[RunRecord]:
    """Return the dead runs that this claim closes."""
    if not running:
        return []
    inspected = running[:MAX_RUNNING]
    superseded = []
    if verdict.started:
        assert verdict.run is not None
        superseded = [other for other in inspected if supersedes(verdict.run, other, request, now_ms)]
    if not superseded and len(running) > MAX_RUNNING:
        # A claim inspects at most `MAX_RUNNING` unfinished runs, and assumes that any others are live. That could block
        # the job permanently. To bring their number down, even a refused claim closes all the dead runs that it has
        # inspected, although they might still have been taken over.
        return [other for other in inspected if not other.live(now_ms)]
    return superseded


def supersedes(started: RunRecord, other: RunRecord, request: ClaimRequest, now_ms: int) -> bool:
    """Return whether the start of an attempt closes another unfinished run (rule 3)."""
    if other.live(now_ms):
        return False
    if request.overlap == "skip":
        # Close any dead run, or its runner could renew the lease and overlap the new attempt. Unlike most checks, make
        # no exception for a slot that is beyond the horizon because the clock was set back.
        return True
    # With `overlap="allow"`, a takeover closes no other run, and a new run closes only older ones.
    return started.attempt == 1 and other.slot_ms < started.slot_ms


def find_blocking_run(running: tuple[RunRecord, ...], request: ClaimRequest, now_ms: int) -> RunRecord | None:
    """Return the unfinished run that keeps a new run from starting, if any."""
    if not running:
        return None
    exclusive = request.overlap == "skip" or request.is_one_off
    if exclusive and (live_run := find_live_run(running, now_ms)):  # Rule 5
        return live_run
    if request.reason == "manual" or request.is_one_off:
        # A manual run or a one-off also waits for a dead run. Starting now would close that run before its takeover.
        for run in reversed(running[:MAX_RUNNING]):
            if not run.live(now_ms):
                return run
    return None


def find_live_run(running: tuple[RunRecord, ...], now_ms: int) -> RunRecord | None:
    """Return the newest run that has a live lease or, beyond `MAX_RUNNING`, is assumed to have one."""
    if len(running) > MAX_RUNNING:
        return running[-1]
    for run in reversed(running):
        if run.live(now_ms):
            return run
    return None


def newer_run_started(snapshot: ClaimSnapshot, slot_ms: int, now_ms: int) -> bool:
    """Return whether a later slot up to the horizon has started, even if its run has been deleted since."""
    if snapshot.newest_ms is not None and snapshot.newest_ms > slot_ms:
        return True
    return any(slot_ms < trimmed_ms <= horizon_ms(now_ms) for trimmed_ms in trimmed_ranges(snapshot.job))


def was_refused_as_overlap(job: JobRecord, request: ClaimRequest, now_ms: int) -> bool:
    """Return whether a catch-up claim is for a slot that was skipped as an overlap, and so was not missed."""
    # A one-off is exempt. It stays due after an overlap, so this check would refuse it for ever.
    if request.reason != "catch-up" or request.is_one_off:
        return False
    skip = current_skip(job, now_ms)
    return skip is not None and skip.reason == "overlap" and request.slot_ms <= skip.slot_ms


def repeats_local_time(job: JobRecord, request: ClaimRequest) -> bool:
    """Return whether the job has already run for this local time at a different slot.

    This happens when instances have different time zone data. With the same data, slots and their local times are
    always in the same order.
    """
    if request.local is None:
        return False
    previous = last_local_time_of(job.metadata)
    if previous is None or previous.slot_ms == request.slot_ms:
        return False
    local_time, _, zone = request.local.partition(" ")
    previous_time, _, previous_zone = previous.local.partition(" ")
    if zone != previous_zone:
        return False
    if request.slot_ms > previous.slot_ms:
        return local_time <= previous_time
    return local_time >= previous_time


def find_outdated(job: JobRecord, request: ClaimRequest, now_ms: int) -> Outcome | None:
    """Return the refusal for a claim whose definition, slot or run request is no longer valid, if any."""
    if request.version != job.metadata.get("version"):
        return "rescheduled"
    if request.reason != "manual" and was_lost(job, request.slot_ms, now_ms):
        return "rescheduled"  # This outcome makes the claimant plan the job again, which finds the slot settled.
    if request.request_id is not None:
        run_request = run_requests_of(job.metadata).get(request.request_id)
        if run_request is None or not run_request.is_pending(now_ms):
            return "gone"
    return None


def was_lost(job: JobRecord, slot_ms: int, now_ms: int) -> bool:
    """Return whether a slot is on record as lost and has not become due again. Another instance must not run it."""
    metadata = job.metadata
    if "lost" not in metadata or ("due" in metadata and metadata["due"] <= slot_ms):
        return False
    return any(first_ms <= slot_ms <= last_ms <= horizon_ms(now_ms) for first_ms, last_ms, *_ in metadata["lost"])


def blocked_by_operator(job: JobRecord, request: ClaimRequest, now_ms: int) -> Outcome | None:
    """Return the refusal that a pause or a schedule override causes, if any. Manual runs are exempt.

    A slot that was due before a resume or a schedule change stays refused afterwards, unless it is a one-off.
    """
    if request.reason == "manual":
        return None
    pause = pause_of(job.metadata)
    if pause is not None and pause.covers(now_ms if request.is_one_off else request.slot_ms):
        # A resume is stored as a pause that ends at the time of the resume. If the clock has been set back since, that
        # time is in the future. Ignore such a resume, or it would pause the job until the clock has caught up.
        resumed_beyond_horizon = pause.is_resume and pause.since_ms > horizon_ms(now_ms)
        if not resumed_beyond_horizon:
            return "paused"
    override = schedule_override_of(job.metadata)
    if override is not None and request.slot_ms < override.since_ms <= horizon_ms(now_ms):
        return "rescheduled"  # The slot precedes the change.
    # The claimant must have the schedule that is in effect: the override if there is one, or else that in its code.
    if override is None or override.schedule is None:
        return "rescheduled" if request.overridden else None
    return None if override.schedule == request.schedule else "rescheduled"
