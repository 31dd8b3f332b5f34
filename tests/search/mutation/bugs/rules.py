"""Deliberate bugs in the lease rules."""

import inspect
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest

from leaselib._leases import rules
from leaselib._leases.records import RunRecord
from leaselib._leases.rules import claims, jobs, limits, runs
from tests.search.mutation.detectors import SeededCore, Walks
from tests.search.mutation.plans import has_cancelled_long_runs, has_fault, has_local_times, has_restarts
from tests.search.mutation.table import bug, edit, wrapper

RULE_MODULES = (rules, claims, jobs, limits, runs)


def _replace(patch: pytest.MonkeyPatch, name: str, value: object) -> None:
    """Replace a function or constant in every rules module that defines or imports it."""
    modules = [module for module in RULE_MODULES if hasattr(module, name)]
    assert modules, name
    for module in modules:
        patch.setattr(module, name, value)


def _wrap(patch: pytest.MonkeyPatch, name: str, wrapper: Callable[..., Any]) -> None:
    """Replace a rules function with `wrapper(original, *arguments)`."""
    original = next(getattr(module, name) for module in RULE_MODULES if hasattr(module, name))
    signature = inspect.signature(original)
    _replace(patch, name, lambda *args, **named: wrapper(original, *signature.bind(*args, **named).args))


def _any_token(run: RunRecord | None, token: str) -> str:
    return token if run is None else run.token


@bug(Walks("S14"))
def no_same_token_rule(patch: pytest.MonkeyPatch) -> None:
    """Treat a resent claim like another instance's claim."""
    _wrap(
        patch,
        "decide_existing_run",
        lambda original, snapshot, run, *rest: original(snapshot, run._replace(token="?"), *rest),
    )


@bug(Walks("S5"))
def won_again_after_a_release(patch: pytest.MonkeyPatch) -> None:
    def existing(original: Any, snapshot: Any, run: RunRecord, request: Any, *rest: Any) -> Any:
        if run.token == request.token:
            run = run._replace(released=False)
        return original(snapshot, run, request, *rest)

    _wrap(patch, "decide_existing_run", existing)


@bug(Walks("S1"))
def no_overlap_check(patch: pytest.MonkeyPatch) -> None:
    _replace(patch, "find_live_run", lambda running, now_ms: None)


@bug(Walks("S1"))
def overlap_forgets_runs_near_their_lease_end(patch: pytest.MonkeyPatch) -> None:
    _wrap(patch, "find_live_run", lambda original, running, now_ms: original(running, now_ms + 1000))


@bug(Walks("S1"))
def dead_runs_are_left_running(patch: pytest.MonkeyPatch) -> None:
    _replace(patch, "supersedes", lambda *_: False)


@bug(Walks("S3"))
def takeover_while_the_lease_is_live(patch: pytest.MonkeyPatch) -> None:
    def existing(original: Any, snapshot: Any, run: RunRecord, request: Any, now_ms: int) -> Any:
        if request.takeover_of == run.attempt and run.token != request.token:
            run = run._replace(lease_end_ms=min(run.lease_end_ms, now_ms))
        return original(snapshot, run, request, now_ms)

    _wrap(patch, "decide_existing_run", existing)


@bug(Walks("S7", walks=2_000))
def no_superseded(patch: pytest.MonkeyPatch) -> None:
    """Allow slots to start out of order."""
    _replace(patch, "newer_run_started", lambda *_: False)


@bug(Walks("S8", walks=2_000))
def dead_runs_are_left_running_and_may_be_taken_over(patch: pytest.MonkeyPatch) -> None:
    _replace(patch, "supersedes", lambda *_: False)
    _replace(patch, "newer_run_started", lambda *_: False)


@bug(Walks("S10"))
def no_max_attempts(patch: pytest.MonkeyPatch) -> None:
    _wrap(
        patch,
        "decide_existing_run",
        lambda original, snapshot, run, request, *rest: original(
            snapshot, run, request._replace(max_attempts=10**6), *rest
        ),
    )


@bug(Walks("S10"))
def one_attempt_too_many(patch: pytest.MonkeyPatch) -> None:
    _wrap(
        patch,
        "decide_existing_run",
        lambda original, snapshot, run, request, *rest: original(
            snapshot, run, request._replace(max_attempts=request.max_attempts + 1), *rest
        ),
    )


@bug(Walks("S10", walks=2_000))
def a_release_counts_twice(patch: pytest.MonkeyPatch) -> None:
    def release(original: Any, run: RunRecord | None, *rest: Any) -> Any:
        accepted, record = original(run, *rest)
        return accepted, None if record is None else record._replace(handovers=record.handovers + 1)

    _wrap(patch, "release", release)


@bug(Walks("S9", walks=2_000))
def no_floor(patch: pytest.MonkeyPatch) -> None:
    """Ignore the trim watermark."""
    _replace(patch, "may_have_run", lambda *_: False)


@bug(Walks("S9", walks=2_000))
def purge_forgets_its_floor(patch: pytest.MonkeyPatch) -> None:
    _replace(patch, "purge", lambda job, *_: job._replace(ended=0))


@bug(Walks("S11"))
def no_lateness(patch: pytest.MonkeyPatch) -> None:
    """Accept claims however late they are."""
    _replace(patch, "LATE_TOLERANCE_MS", 10**9)


@bug(Walks("S11", walks=2_000))
def a_millisecond_too_late(patch: pytest.MonkeyPatch) -> None:
    _replace(patch, "LATE_TOLERANCE_MS", rules.LATE_TOLERANCE_MS + 1)


@bug(Walks("S12"))
def no_early(patch: pytest.MonkeyPatch) -> None:
    """Accept claims for slots that are not due."""
    _replace(patch, "EARLY_MS", 10**9)


@bug(Walks("S13"))
def live_runs_are_interrupted(patch: pytest.MonkeyPatch) -> None:
    _wrap(
        patch,
        "supersedes",
        lambda original, started, other, *rest: original(started, other._replace(lease_end_ms=0), *rest),
    )


@bug(Walks("S13"))
def interrupted_with_an_attempt_left(patch: pytest.MonkeyPatch) -> None:
    _wrap(
        patch,
        "decide_existing_run",
        lambda original, snapshot, run, request, *rest: original(
            snapshot, run, request._replace(max_attempts=request.max_attempts - 1), *rest
        ),
    )


@bug(Walks("S20"))
def fence_is_the_clock(patch: pytest.MonkeyPatch) -> None:
    _wrap(
        patch,
        "start_attempt",
        lambda original, snapshot, *rest: original(snapshot._replace(job=snapshot.job._replace(fence=-(10**9))), *rest),
    )


@bug(Walks("S20", walks=2_000))
def purge_forgets_the_fence(patch: pytest.MonkeyPatch) -> None:
    _wrap(patch, "purge", lambda original, *args: original(*args) and original(*args)._replace(fence=0))


@bug(Walks("S21"))
def checkpoint_is_lost_at_a_takeover(patch: pytest.MonkeyPatch) -> None:
    _wrap(patch, "start_attempt", lambda original, *arguments: original(*arguments)._replace(checkpoint=None))


@bug(Walks("S2"))
def attempts_are_not_numbered_on(patch: pytest.MonkeyPatch) -> None:
    """Reuse the attempt number after a hand-over."""

    def start(original: Any, snapshot: Any, *rest: Any) -> Any:
        if snapshot.run is not None and snapshot.run.released:
            snapshot = snapshot._replace(run=snapshot.run._replace(attempt=snapshot.run.attempt - 1))
        return original(snapshot, *rest)

    _wrap(patch, "start_attempt", start)


@bug(Walks("S28"))
def response_belongs_to_another_claim(patch: pytest.MonkeyPatch) -> None:
    """Respond with the runner's token instead of the claimant's."""

    def claim(original: Any, *arguments: Any) -> Any:
        decision = original(*arguments)
        response = decision.response
        if response.outcome == "running":
            response = replace(response, token=response.record.token)
        return decision._replace(response=response)

    _wrap(patch, "decide_claim", claim)


@bug(Walks("S22"))
def trims_too_young(patch: pytest.MonkeyPatch) -> None:
    """Trim runs that a late claim can still request."""
    _replace(patch, "trim_before_ms", lambda request, now_ms: now_ms)


@bug(Walks("S22", walks=2_000))
def trims_one_too_many(patch: pytest.MonkeyPatch) -> None:
    _wrap(
        patch,
        "trim_limit",
        lambda original, request, job: original(request._replace(history_size=request.history_size - 1), job),
    )


@bug(Walks("S4"))
def heartbeat_ignores_the_token(patch: pytest.MonkeyPatch) -> None:
    _wrap(patch, "heartbeat", lambda original, run, token, *rest: original(run, _any_token(run, token), *rest))


@bug(Walks("S5", "S4"))
def heartbeat_ignores_the_release(patch: pytest.MonkeyPatch) -> None:
    _wrap(patch, "heartbeat", lambda original, run, *rest: original(run and run._replace(released=False), *rest))


@bug(Walks("S6"))
def heartbeat_revives_an_ended_run(patch: pytest.MonkeyPatch) -> None:
    _wrap(patch, "heartbeat", lambda original, run, *rest: original(run and run._replace(status="running"), *rest))


@bug(Walks("S21"))
def heartbeat_drops_the_checkpoint(patch: pytest.MonkeyPatch) -> None:
    def heartbeat(original: Any, run: Any, token: str, lease_ms: int, checkpoint: str | None, now_ms: int) -> Any:
        record = original(run, token, lease_ms, checkpoint, now_ms)
        return record and record._replace(checkpoint=checkpoint)

    _wrap(patch, "heartbeat", heartbeat)


@bug(Walks("S4"))
def finish_ignores_the_token(patch: pytest.MonkeyPatch) -> None:
    _wrap(patch, "finish", lambda original, run, token, *rest: original(run, _any_token(run, token), *rest))


@bug(Walks("S4"))
def finish_ignores_the_release(patch: pytest.MonkeyPatch) -> None:
    _wrap(patch, "finish", lambda original, run, *rest: original(run and run._replace(released=False), *rest))


@bug(Walks("S6"))
def the_last_finish_counts(patch: pytest.MonkeyPatch) -> None:
    """Let a second finish overwrite the outcome."""
    _wrap(patch, "finish", lambda original, run, *rest: original(run and run._replace(status="running"), *rest))


@bug(Walks("S4"))
def release_ignores_the_token(patch: pytest.MonkeyPatch) -> None:
    _wrap(patch, "release", lambda original, run, token, *rest: original(run, _any_token(run, token), *rest))


@bug(Walks("S4"))
def a_repeated_release_counts_again(patch: pytest.MonkeyPatch) -> None:
    _wrap(patch, "release", lambda original, run, *rest: original(run and run._replace(released=False), *rest))


@bug(Walks("S24"))
def a_heartbeat_is_written_to_another_job(patch: pytest.MonkeyPatch) -> None:
    def heartbeat(original: Any, *arguments: Any) -> Any:
        record = original(*arguments)
        return record and record._replace(job=record.job + "*")

    _wrap(patch, "heartbeat", heartbeat)


@bug(Walks("S36"))
def version_is_not_checked(patch: pytest.MonkeyPatch) -> None:
    _wrap(
        patch,
        "find_outdated",
        lambda original, job, request, now_ms: original(
            job, request._replace(version=job.metadata.get("version")), now_ms
        ),
    )


@bug(Walks("S36"))
def takeover_replaces_the_input(patch: pytest.MonkeyPatch) -> None:
    def start(original: Any, snapshot: Any, request: Any, now_ms: int) -> Any:
        return original(snapshot, request, now_ms)._replace(run_input=request.run_input)

    _wrap(patch, "start_attempt", start)


@bug(Walks("S35", walks=2_000))
def run_request_is_not_consumed(patch: pytest.MonkeyPatch) -> None:
    _wrap(
        patch,
        "record_start",
        lambda original, job, request, now_ms: original(job, request._replace(request_id=None), now_ms),
    )


@bug(Walks("S37", walks=2_000))
def manual_run_supersedes_a_dead_run(patch: pytest.MonkeyPatch) -> None:
    _wrap(
        patch,
        "find_blocking_run",
        lambda original, running, request, now_ms: original(running, request._replace(reason="scheduled"), now_ms),
    )


@bug(Walks("S39", walks=2_000))
def one_off_supersedes_a_dead_run(patch: pytest.MonkeyPatch) -> None:
    _wrap(
        patch,
        "find_blocking_run",
        lambda original, running, request, now_ms: original(running, request._replace(sets_due=False), now_ms),
    )


@bug(Walks("S38"))
def one_off_does_not_wait(patch: pytest.MonkeyPatch) -> None:
    _replace(patch, "must_wait", lambda *_: False)


@bug(Walks("S22", walks=2_000))
def successes_evict_failures(patch: pytest.MonkeyPatch) -> None:
    _replace(patch, "kept_failures", lambda *_: [])


@bug(Walks("S22", walks=2_000))
def job_expires_with_an_unfinished_run(patch: pytest.MonkeyPatch) -> None:
    _wrap(patch, "has_expired", lambda original, job, unfinished, now_ms: original(job, (), now_ms))


@bug(Walks("S22", walks=2_000))
def job_expires_before_its_late_claims(patch: pytest.MonkeyPatch) -> None:
    def has_expired(original, job, unfinished, now_ms):
        return original(job._replace(fence=0, floor_ms=None), unfinished, now_ms)

    _wrap(patch, "has_expired", has_expired)


@wrapper("_leases.rules.claims:find_live_run", SeededCore("S1"))
def overlap_is_not_checked(original, *args):
    return None


@wrapper("_leases.rules:decide_claim", SeededCore("L1"))
def live_run_is_reported_as_finished(original, *args):
    decision = original(*args)
    if decision.response.outcome != "running":
        return decision
    return decision._replace(response=replace(decision.response, outcome="finished"))


@wrapper("_leases.rules.claims:repeats_local_time", SeededCore("S30", has_local_times))
def local_time_is_not_checked(original, *args):
    return False


@wrapper("_leases.rules.claims:repeats_local_time", SeededCore("L1", seeds=[1_447]))
def new_local_time_counts_as_repeated(original, job, *args):
    return "local" in job.metadata


@wrapper("_leases.rules.claims:record_skip", SeededCore("S31", has_restarts))
def refused_slots_are_forgotten(original, job, *args, **kwargs):
    return job


@wrapper("_leases.rules.claims:may_have_run", SeededCore("L16", has_fault("store-step")))
def future_trim_watermark_blocks_the_job(original, job, slot_ms, now_ms):
    return job.floor_ms is not None and slot_ms <= job.floor_ms


@wrapper("_leases.rules.runs:end_run", SeededCore("S27"))
def end_time_is_not_stored(original, *args, **kwargs):
    return original(*args, **kwargs)._replace(ended_ms=None)


@wrapper("_leases.rules.claims:blocked_by_operator", SeededCore("S32", has_fault("pause")))
def pause_is_ignored(original, *args):
    outcome = original(*args)
    return None if outcome == "paused" else outcome


@wrapper("_leases.rules.claims:blocked_by_operator", SeededCore("S33", has_fault("reschedule")))
def schedule_override_is_ignored(original, *args):
    outcome = original(*args)
    return None if outcome == "rescheduled" else outcome


@wrapper("_leases.rules.claims:blocked_by_operator", SeededCore("L1", has_fault("pause")))
def pause_never_ends(original, job, *args):
    return "paused" if "paused" in job.metadata else original(job, *args)


@wrapper("_leases.rules.claims:decide_existing_run", SeededCore("S34", has_cancelled_long_runs))
def cancelled_run_is_taken_over(original, snapshot, run, *args):
    return original(snapshot, run._replace(error=None), *args)


for function in ("runs:heartbeat", "runs:release", "claims:decide_existing_run"):
    name = f"{function.partition(':')[2]}_hides_a_lapse"
    edit(name, f"_leases.rules.{function}", "note_lapse(run, now_ms)", "run", Walks("S27"))
edit("live_lease_counts_as_lapsed", "_leases.rules.runs:note_lapse", "run.live(now_ms)", "False", Walks("S27"))
edit("every_lapse_is_kept", "_leases.rules.runs:note_lapse", "run.has_lapsed", "False", Walks("S27"))
edit(
    "closed_lease_covers_its_lapse",
    "_leases.rules.runs:note_lapse",
    "extended_past(run)",
    "extended_past(run._replace(lease_end_ms=now_ms))",
    Walks("S27"),
)
edit(
    "takeover_lists_a_lease_twice",
    "_leases.rules.claims:start_attempt",
    "extended_past(run)",
    "extended_past(note_lapse(run, now_ms))",
    Walks("S27"),
)


@wrapper("_leases.rules.claims:lapsed_times", Walks("S38", walks=2_000))
def refusal_settles_a_slot_of_a_lapse(original, *args):
    return range(0)
