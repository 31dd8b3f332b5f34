"""Deliberate defects in the rules and the core, each with the invariant under which the simulation must report it.

A mutant replaces one function. It receives the original function, followed by the original arguments.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace

from leaselib._core import ActiveAttempt, Coordinator, StoreHealth, WorkerCapacity, attempts, control, stored_jobs
from leaselib._core import claims as core_claims
from leaselib._core.attempts import AttemptLifecycle, Completion
from leaselib._core.claim_outcomes import ClaimOutcomes
from leaselib._core.claims import Claims
from leaselib._core.clock_sync import ClockSync, Probe
from leaselib._core.leases import LeaseKeeper, PendingHeartbeat
from leaselib._core.stored_poll import StoredJobPoll
from leaselib._core.takeover import ExpiredLeaseScan, Takeovers
from leaselib._core.timetable import Timetable
from leaselib._model import rules
from leaselib._model.rules import claims, runs
from leaselib._model.run_input import RunInput
from leaselib._monitoring import conditions, overdue
from leaselib._operations import manual_runs, put_planning
from leaselib._util.clock import to_ms
from tests.simulation.generator import LONG_RUN_SEEDS


@dataclass(frozen=True)
class Mutant:
    """A defect. `requires(plan)` selects the plans that can expose it, to shorten the search."""

    invariant: str
    owner: object
    attribute: str
    replacement: Callable
    requires: Callable

    def install(self, monkeypatch):
        original = getattr(self.owner, self.attribute)

        def mutated(*args, **kwargs):
            return self.replacement(original, *args, **kwargs)

        monkeypatch.setattr(self.owner, self.attribute, mutated)


MUTANTS = {}


def has_fault(kind):
    return lambda plan: any(fault.kind == kind for fault in plan.faults)


def has_long_runs(plan):
    return plan.seed in LONG_RUN_SEEDS


def has_cancelled_long_runs(plan):
    return has_long_runs(plan) and plan.has_operator


def has_restarts(plan):
    return has_fault("stop")(plan) and plan.jobs[0].max_duration_ms >= 4 * plan.jobs[0].interval_ms


def has_local_times(plan):
    return len({host.outdated_zones for host in plan.hosts}) > 1


def has_clients(plan):
    return bool(plan.handlers)


def has_hung_handlers(plan):
    return any("max_runtime" in job.options and job.max_duration_ms > job.takeover_ms for job in plan.jobs)


def mutant(invariant, owner, attribute, requires=lambda plan: True):
    def register(replacement):
        MUTANTS[replacement.__name__] = Mutant(
            invariant=invariant, owner=owner, attribute=attribute, replacement=replacement, requires=requires
        )
        return replacement

    return register


@mutant("S1", claims, "find_live_run")
def overlap_is_not_checked(original, *args):
    return None


@mutant("L1", rules, "decide_claim")
def live_run_is_reported_as_finished(original, *args):
    decision = original(*args)
    if decision.response.outcome != "running":
        return decision
    return decision._replace(response=replace(decision.response, outcome="finished"))


@mutant("S30", claims, "repeats_local_time", requires=has_local_times)
def local_time_is_not_checked(original, *args):
    return False


@mutant("S31", claims, "record_skip", requires=has_restarts)
def refused_slots_are_forgotten(original, job, *args, **kwargs):
    return job


@mutant("L16", claims, "may_have_run", requires=has_fault("store-step"))
def future_trim_watermark_blocks_the_job(original, job, slot_ms, now_ms):
    return job.floor_ms is not None and slot_ms <= job.floor_ms


@mutant("S27", runs, "end_run")
def end_time_is_not_stored(original, *args, **kwargs):
    return original(*args, **kwargs)._replace(ended_ms=None)


@mutant("S32", claims, "blocked_by_operator", requires=has_fault("pause"))
def pause_is_ignored(original, *args):
    outcome = original(*args)
    return None if outcome == "paused" else outcome


@mutant("S33", claims, "blocked_by_operator", requires=has_fault("reschedule"))
def schedule_override_is_ignored(original, *args):
    outcome = original(*args)
    return None if outcome == "rescheduled" else outcome


@mutant("L1", claims, "blocked_by_operator", requires=has_fault("pause"))
def pause_never_ends(original, job, *args):
    return "paused" if "paused" in job.metadata else original(job, *args)


@mutant("S34", claims, "decide_existing_run", requires=has_cancelled_long_runs)
def cancelled_run_is_taken_over(original, snapshot, run, *args):
    return original(snapshot, run._replace(error=None), *args)


@mutant("S17", ActiveAttempt, "renew")
def local_deadline_never_passes(original, attempt, sent_ms):
    attempt.deadline_ms = sent_ms + 10**9
    original(attempt, sent_ms)


@mutant("S17", PendingHeartbeat, "on_response")
def deadline_counts_from_the_response(original, heartbeat, response, sent_ms, now_ms):
    original(heartbeat, response, now_ms, now_ms)


@mutant("L17", PendingHeartbeat, "on_response", requires=has_fault("cancel"))
def cancellation_does_not_abort(original, heartbeat, response, *args):
    original(heartbeat, response._replace(cancel_request=None), *args)


@mutant("L6", LeaseKeeper, "_enforce_deadline", requires=has_long_runs)
def deadline_does_not_abort(original, leases, attempt, now_ms):
    attempt.deadline_check_ms = None


@mutant("S19", LeaseKeeper, "report_lost", requires=has_long_runs)
def lost_is_not_emitted(original, leases, attempt, *args):
    attempt.lost = True


@mutant("S18", LeaseKeeper, "abort", requires=has_fault("freeze"))
def refused_heartbeat_does_not_abort(original, leases, attempt, reason):
    if reason != "refused":
        original(leases, attempt, reason)


@mutant("L14", LeaseKeeper, "_mark_hung", requires=has_hung_handlers)
def hung_handler_keeps_its_run(original, leases, attempt):
    attempt.grace_end_ms = None


@mutant("S15", AttemptLifecycle, "begin", requires=has_fault("freeze-after-win"))
def handler_starts_after_the_deadline(original, lifecycle, attempt, now_ms):
    return original(lifecycle, attempt, min(now_ms, attempt.deadline_ms - 1))


@mutant("S10", attempts, "choose_completion", requires=has_long_runs)
def unreachable_attempt_is_handed_over(original, attempt, *, ran):
    completion, error = original(attempt, ran=ran)
    return (Completion.HAND_OVER if completion is Completion.EXPIRE else completion), error


@mutant("S16", ClaimOutcomes, "_on_won")
def handler_starts_twice(original, outcomes, claim, record, *args):
    original(outcomes, claim, record, *args)
    attempt = outcomes._shard.attempts.get(record.token)
    if attempt is not None and attempt.state is attempts.AttemptState.WON:
        outcomes._shard.effects.start_attempt(attempt)


@mutant("L12", ClaimOutcomes, "on_error", requires=has_fault("drop-responses"))
def failed_claim_keeps_its_worker(original, outcomes, claim, *args):
    claim.reservation = None
    original(outcomes, claim, *args)


@mutant("L1", Timetable, "_plan")
def slots_are_claimed_late(original, timetable, job, slot_ms, now_ms, **kwargs):
    kwargs["jitter_from_ms"] = (slot_ms or 0) + 700
    original(timetable, job, slot_ms, now_ms, **kwargs)


@mutant("L8", Timetable, "start")
def missed_slot_is_not_caught_up(original, timetable, job, unfinished_slots, settled_ms, now_ms):
    original(timetable, job, unfinished_slots, timetable._shard.store_ms(now_ms), now_ms)


@mutant("L15", Timetable, "would_block_next_slot", requires=has_restarts)
def catch_up_runs_just_before_the_next_slot(original, *args):
    return False


@mutant("L1", Claims, "_find_skip_reason")
def every_slot_is_skipped(original, *args):
    return "missed", None


@mutant("S35", Claims, "_build_request", requires=has_fault("request-run"))
def each_instance_runs_a_request(original, sender, claim):
    if claim.request_deadline_ms is not None and claim.token is None:
        claim.slot_ms += round(sender._shard.random.uniform(1, 500))
    return original(sender, claim)


@mutant("S23", WorkerCapacity, "__init__")
def worker_limit_is_exceeded(original, capacity, size):
    original(capacity, size + 1)


@mutant("L2", ExpiredLeaseScan, "on_response", requires=has_long_runs)
def expired_runs_are_ignored(original, scan, response, *args):
    original(scan, response._replace(expired=()), *args)


@mutant("L10", ExpiredLeaseScan, "schedule_next", requires=has_fault("outage"))
def scans_flood_the_store_after_an_outage(original, scan, now_ms):
    original(scan, now_ms)
    if scan._shard.health.recovered_within(2_000, now_ms):
        scan._due_ms = now_ms + 10


@mutant("L9", Takeovers, "drop", requires=has_long_runs)
def takeovers_are_never_dropped(original, *args):
    pass


@mutant("L11", ClockSync, "tick", requires=has_fault("wall-step"))
def clock_steps_are_not_noticed(original, clock_sync, now_ms, wall_ms):
    original(clock_sync, now_ms, now_ms)


@mutant("S25", Coordinator, "stop")
def claims_continue_after_stop(original, coordinator, now_ms):
    for attempt in coordinator.attempts.values():
        coordinator.abort_attempt(attempt, "stopping")


@mutant("S29", StoreHealth, "record_failure", requires=has_fault("outage"))
def every_failure_is_reported(original, health, *args, **kwargs):
    health.outage_reported = False
    original(health, *args, **kwargs)


@mutant("S29", Probe, "build", requires=has_fault("refuse-writes"))
def successful_read_ends_a_write_outage(original, probe, now_ms):
    return original(probe, now_ms)._replace(write=False)


@mutant("S36", put_planning, "plan_put", requires=has_clients)
def edit_of_the_arguments_is_dropped(original, state, definition, *args):
    old = put_planning._current_definition(state)
    is_edit = old is not None and old.schedule == definition.schedule
    return None if is_edit else original(state, definition, *args)


@mutant("S36", AttemptLifecycle, "create", requires=has_clients)
def takeover_gets_the_current_arguments(original, lifecycle, claim, record, *args):
    if claim.job.stored is not None:
        record = record._replace(run_input=RunInput(definition=claim.job.stored.definition).encode())
    return original(lifecycle, claim, record, *args)


@mutant("L2", StoredJobPoll, "on_response", requires=has_clients)
def abandoned_stored_runs_are_ignored(original, poll, response, *args):
    original(poll, response._replace(jobs=()), *args)


@mutant("L18", stored_jobs, "_first_runnable_slot", requires=has_clients)
def late_one_off_is_given_up(original, job, due_ms, store_ms, *args):
    is_late = job.stored.runs_however_late and store_ms - due_ms > 5_000
    return (None, 1) if is_late else original(job, due_ms, store_ms, *args)


@mutant("L18", StoredJobPoll, "_on_due", requires=has_clients)
def jobs_that_are_past_due_are_not_loaded(original, poll, request, found, now_ms):
    upcoming = tuple(job for job in found.jobs if job.time_ms > poll._shard.store_ms(now_ms))
    original(poll, request, found._replace(jobs=upcoming), now_ms)


@mutant("S37", core_claims, "find_displaced_slot", requires=has_clients)
def manual_run_goes_before_a_due_slot(original, manual):
    return None


@mutant("S35", manual_runs.ManualRuns, "_await_slot_ms", requires=has_clients)
def caller_is_given_another_run(original, admin, job, *args):
    slot_ms = original(admin, job, *args)
    return slot_ms and min(to_ms(run.slot) for run in admin._store.runs(job, 2))


@mutant("S35", Claims, "_build_request", requires=has_clients)
def rerun_forgets_its_original_slot(original, sender, claim):
    claim.rerun_of_ms = None
    return original(sender, claim)


@mutant("L1", control, "poll_run_requests", requires=has_clients)
def run_requests_are_not_polled(original, shard):
    pass


@mutant("L19", overdue, "_is_about_to_catch_up", requires=has_clients)
def alerts_wait_for_a_catch_up_forever(original, *args):
    return True


@mutant("L19", overdue, "_is_news", requires=has_clients)
def every_scan_repeats_its_alerts(original, *args):
    return True


@mutant("L19", conditions, "missed_slots", requires=has_clients)
def pauses_do_not_suppress_alerts(original, job, now_ms):
    metadata = {key: value for key, value in job.state.metadata.items() if key != "paused"}
    return original(job._replace(state=job.state._replace(metadata=metadata)), now_ms)
