"""Deliberate bugs in the core."""

from leaselib._core import AttemptState
from leaselib._model.run_input import RunInput
from tests.mutation.detectors import Simulated, Stress, with_clients
from tests.mutation.plans import has_fault, has_hung_handlers, has_long_runs, has_restarts
from tests.mutation.table import wrapper
from tests.simulation.generator import LONG_RUN_SEEDS


@wrapper("_core.state:ActiveAttempt.renew", Simulated("S17"))
def local_deadline_never_passes(original, attempt, sent_ms):
    attempt.deadline_ms = sent_ms + 10**9
    original(attempt, sent_ms)


@wrapper("_core.leases:PendingHeartbeat.on_response", Simulated("S17"))
def deadline_counts_from_the_response(original, heartbeat, response, sent_ms, now_ms):
    original(heartbeat, response, now_ms, now_ms)


@wrapper("_core.leases:PendingHeartbeat.on_response", Simulated("L17", has_fault("cancel")))
def cancellation_does_not_abort(original, heartbeat, response, *args):
    original(heartbeat, response._replace(cancel_request=None), *args)


@wrapper("_core.leases:LeaseKeeper._enforce_deadline", Simulated("L6", has_long_runs))
def deadline_does_not_abort(original, leases, attempt, now_ms):
    attempt.deadline_check_ms = None


@wrapper("_core.leases:LeaseKeeper.report_lost", Simulated("S19", has_long_runs))
def lost_is_not_emitted(original, leases, attempt, *args):
    attempt.lost = True


@wrapper("_core.leases:LeaseKeeper.abort", Simulated("S18", has_fault("freeze")))
def refused_heartbeat_does_not_abort(original, leases, attempt, reason):
    if reason != "refused":
        original(leases, attempt, reason)


@wrapper("_core.leases:LeaseKeeper._mark_hung", Simulated("L14", has_hung_handlers))
def hung_handler_keeps_its_run(original, leases, attempt):
    attempt.grace_end_ms = None


@wrapper("_core.attempts:AttemptLifecycle.begin", Simulated("S15", has_fault("freeze-after-win")))
def handler_starts_after_the_deadline(original, lifecycle, attempt, now_ms):
    return original(lifecycle, attempt, min(now_ms, attempt.deadline_ms - 1))


@wrapper(
    "_core.attempts:choose_completion", Simulated("S10", seeds=LONG_RUN_SEEDS[:5]), Stress("S10", "heartbeat-failures")
)
def unreachable_attempt_is_handed_over(original, attempt, *, ran):
    completion, error = original(attempt, ran=ran)
    return (type(completion).HAND_OVER if completion.name == "EXPIRE" else completion), error


@wrapper("_core.claim_outcomes:ClaimOutcomes._on_won", Simulated("S16"))
def handler_starts_twice(original, outcomes, claim, record, *args):
    original(outcomes, claim, record, *args)
    attempt = outcomes._shard.attempts.get(record.token)
    if attempt is not None and attempt.state is AttemptState.WON:
        outcomes._shard.effects.start_attempt(attempt)


@wrapper("_core.claim_outcomes:ClaimOutcomes.on_error", Simulated("L12", has_fault("drop-responses")))
def failed_claim_keeps_its_worker(original, outcomes, claim, *args):
    claim.reservation = None
    original(outcomes, claim, *args)


@wrapper("_core.timetable:Timetable._plan", Simulated("L1"))
def slots_are_claimed_late(original, timetable, job, slot_ms, now_ms, **kwargs):
    kwargs["jitter_from_ms"] = (slot_ms or 0) + 700
    original(timetable, job, slot_ms, now_ms, **kwargs)


@wrapper("_core.timetable:Timetable.start", Simulated("L8"))
def missed_slot_is_not_caught_up(original, timetable, job, unfinished_slots, settled_ms, now_ms):
    original(timetable, job, unfinished_slots, timetable._shard.store_ms(now_ms), now_ms)


@wrapper("_core.timetable:Timetable.would_block_next_slot", Simulated("L15", has_restarts))
def catch_up_runs_just_before_the_next_slot(original, *args):
    return False


@wrapper("_core.claims:Claims._find_skip_reason", Simulated("L1"))
def every_slot_is_skipped(original, *args):
    return "missed", None


@wrapper("_core.claims:Claims._build_request", Simulated("S35", has_fault("request-run")))
def each_instance_runs_a_request(original, sender, claim):
    if claim.request_deadline_ms is not None and claim.token is None:
        claim.slot_ms += round(sender._shard.random.uniform(1, 500))
    return original(sender, claim)


@wrapper("_core.capacity:WorkerCapacity.__init__", Simulated("S23"))
def worker_limit_is_exceeded(original, capacity, size):
    original(capacity, size + 1)


@wrapper("_core.takeover:ExpiredLeaseScan.on_response", Simulated("L2", has_long_runs))
def expired_runs_are_ignored(original, scan, response, *args):
    original(scan, response._replace(expired=()), *args)


@wrapper("_core.takeover:ExpiredLeaseScan.schedule_next", Simulated("L10", has_fault("outage")))
def scans_flood_the_store_after_an_outage(original, scan, now_ms):
    original(scan, now_ms)
    if scan._shard.health.recovered_within(2_000, now_ms):
        scan._due_ms = now_ms + 10


@wrapper("_core.takeover:Takeovers.drop", Simulated("L9", has_long_runs))
def takeovers_are_never_dropped(original, *args):
    pass


@wrapper("_core.clock_sync:ClockSync.tick", Simulated("L11", has_fault("wall-step")))
def clock_steps_are_not_noticed(original, clock_sync, now_ms, wall_ms):
    original(clock_sync, now_ms, now_ms)


@wrapper("_core.coordinator:Coordinator.stop", Simulated("S25"))
def claims_continue_after_stop(original, coordinator, now_ms):
    for attempt in coordinator.attempts.values():
        coordinator.abort_attempt(attempt, "stopping")


@wrapper("_core.store_health:StoreHealth.record_failure", Simulated("S29", has_fault("outage")))
def every_failure_is_reported(original, health, *args, **kwargs):
    health.outage_reported = False
    original(health, *args, **kwargs)


@wrapper("_core.clock_sync:Probe.build", Simulated("S29", has_fault("refuse-writes")))
def successful_read_ends_a_write_outage(original, probe, now_ms):
    return original(probe, now_ms)._replace(write=False)


@wrapper("_core.attempts:AttemptLifecycle.create", with_clients("S36"))
def takeover_gets_the_current_arguments(original, lifecycle, claim, record, *args):
    if claim.job.stored is not None:
        record = record._replace(run_input=RunInput(definition=claim.job.stored.definition).encode())
    return original(lifecycle, claim, record, *args)


@wrapper("_core.stored_poll:StoredJobPoll.on_response", with_clients("L2"))
def abandoned_stored_runs_are_ignored(original, poll, response, *args):
    original(poll, response._replace(jobs=()), *args)


@wrapper("_core.stored_jobs:_first_runnable_slot", with_clients("L18"))
def late_one_off_is_given_up(original, job, due_ms, store_ms, *args):
    is_late = job.stored.runs_however_late and store_ms - due_ms > 5_000
    return (None, 1) if is_late else original(job, due_ms, store_ms, *args)


@wrapper("_core.stored_poll:StoredJobPoll._on_due", with_clients("L18"))
def jobs_that_are_past_due_are_not_loaded(original, poll, request, found, now_ms):
    upcoming = tuple(job for job in found.jobs if job.time_ms > poll._shard.store_ms(now_ms))
    original(poll, request, found._replace(jobs=upcoming), now_ms)


@wrapper("_core.claims:find_displaced_slot", with_clients("S37"))
def manual_run_goes_before_a_due_slot(original, manual):
    return None


@wrapper("_core.claims:Claims._build_request", with_clients("S35"))
def rerun_forgets_its_original_slot(original, sender, claim):
    claim.rerun_of_ms = None
    return original(sender, claim)


@wrapper("_core.control:poll_run_requests", with_clients("L1"))
def run_requests_are_not_polled(original, shard):
    pass
