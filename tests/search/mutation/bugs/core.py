"""Deliberate bugs in the core."""

from leaselib._engine.core import AttemptState
from tests.search.mutation.detectors import FailingTest, LeaseRules, SeededCore, Stress, Workday
from tests.search.mutation.plans import has_fault, has_hung_handlers, has_long_runs, has_restarts
from tests.search.mutation.table import bug, edit, edit_source, wrapper
from tests.search.seeded_core.generator import LONG_RUN_SEEDS
from tests.search.seeded_core.rejections import REJECTION_PLAN_SEEDS


@wrapper("_engine.core.state.attempt:ActiveAttempt.renew", SeededCore("S17"))
def local_deadline_never_passes(original, attempt, sent_ms):
    attempt.lease.deadline_ms = sent_ms + 10**9
    original(attempt, sent_ms)


@wrapper("_engine.core.attempts.leases:PendingHeartbeat.on_response", SeededCore("S17"))
def deadline_counts_from_the_response(original, heartbeat, response, sent_ms, now_ms):
    original(heartbeat, response, now_ms, now_ms)


@wrapper("_engine.core.attempts.leases:PendingHeartbeat.on_response", SeededCore("L17", has_fault("cancel")))
def cancellation_does_not_abort(original, heartbeat, response, *args):
    original(heartbeat, response._replace(cancel_request=None), *args)


@wrapper("_engine.core.attempts.leases:LeaseKeeper._enforce_deadline", SeededCore("L6", has_long_runs))
def deadline_does_not_abort(original, leases, attempt, now_ms):
    attempt.lease.deadline_check_ms = None


@wrapper("_engine.core.attempts.leases:LeaseKeeper.report_lost_lease", SeededCore("S19", has_long_runs))
def lost_is_not_emitted(original, leases, attempt, *args):
    attempt.lease.lost = True


@wrapper("_engine.core.attempts.leases:LeaseKeeper.abort", SeededCore("S18", has_fault("freeze")))
def refused_heartbeat_does_not_abort(original, leases, attempt, reason):
    if reason != "refused":
        original(leases, attempt, reason)


@wrapper("_engine.core.attempts.leases:LeaseKeeper._mark_hung", SeededCore("L14", has_hung_handlers))
def hung_handler_keeps_its_run(original, leases, attempt):
    attempt.abort.grace_end_ms = None


edit(
    "queued_heartbeat_outlives_its_attempt",
    "_engine.core.attempts.leases:PendingHeartbeat.build",
    "attempt.state is AttemptState.CLOSED or ",
    "",
    SeededCore("L14", has_fault("cut-heartbeats")),
)


@wrapper("_engine.core.attempts.lifecycle:AttemptLifecycle.begin", SeededCore("S15", has_fault("freeze-after-win")))
def handler_starts_after_the_deadline(original, lifecycle, attempt, now_ms):
    return original(lifecycle, attempt, min(now_ms, attempt.lease.deadline_ms - 1))


@wrapper(
    "_engine.core.attempts.lifecycle:choose_completion",
    SeededCore("S10", seeds=LONG_RUN_SEEDS[:5]),
    Stress("S10", "heartbeat-failures"),
)
def unreachable_attempt_is_handed_over(original, attempt, *, ran):
    completion, error = original(attempt, ran=ran)
    return (type(completion).HAND_OVER if completion.name == "EXPIRE" else completion), error


@wrapper("_engine.core.claims.sender:ClaimSender._on_won", SeededCore("S16"))
def handler_starts_twice(original, sender, claim, record, *args):
    original(sender, claim, record, *args)
    attempt = sender._core.attempts.get(record.token)
    if attempt is not None and attempt.state is AttemptState.WON:
        sender._core.effects.start_attempt(attempt)


@wrapper("_engine.core.claims.sender:ClaimSender.on_error", SeededCore("L12", has_fault("drop-responses")))
def failed_claim_keeps_its_worker(original, sender, claim, *args):
    claim.reservation = None
    original(sender, claim, *args)


edit(
    "slots_are_claimed_late",
    "_engine.core.claims.slots:queue_slot",
    "job.next_claim, due_ms)",
    "job.next_claim, due_ms + 700)",
    SeededCore("L1"),
)


@wrapper("_engine.core.planner:_Planner._late_start", SeededCore("L8"), SeededCore("L8", seeds=[1_892]))
def missed_slot_is_not_caught_up(original, planner, slot_ms, attended_since_ms):
    return None if slot_ms < attended_since_ms else original(planner, slot_ms, attended_since_ms)


edit(
    "slot_waits_too_long_for_a_late_run",
    "_engine.core.planner:end_of_wait_ms",
    "return min(",
    "return SHORT_RUN_MS + min(",
    FailingTest(
        "search/seeded_core/test_invariants.py"
        "::test_slot_behind_a_long_late_run_may_be_skipped_as_busy_although_a_worker_is_free"
    ),
)
edit(
    "slots_of_a_lapse_are_planned_as_overlaps",
    "_engine.core.planner:_Planner._skip",
    "if self._overlapped_times:",
    "if False:",
    SeededCore("L8", seeds=[720]),
)


@bug(SeededCore("L15", has_restarts))
def catch_up_runs_just_before_the_next_slot(patch):
    patch.setattr("leaselib._jobs.missing.settling.CATCH_UP_CUTOFF_MS", 0)


@bug(SeededCore("L1"))
def every_slot_is_skipped(patch):
    edit_source(patch, "_engine.core.planner:_Planner._can_start", "not self._was_overlapped(slot_ms)", "False")
    edit_source(patch, "_engine.core.claims.slots:SlotClaim.expire", "if store_ms <= min(", "if False and min(")


@wrapper("_engine.core.claims.manual:RequestedClaim.build_request", SeededCore("S35", has_fault("request-run")))
def each_instance_runs_a_request(original, *args):
    return original(*args)._replace(request_id=None)


@wrapper("_engine.core.state.capacity:WorkerCapacity.__init__", SeededCore("S23"))
def worker_limit_is_exceeded(original, capacity, size):
    original(capacity, size + 1)


@wrapper("_engine.core.claims.expired_scan:ExpiredLeaseScan.on_response", SeededCore("L2", has_long_runs))
def expired_runs_are_ignored(original, scan, response, *args):
    original(scan, response._replace(expired=()), *args)


@wrapper("_engine.core.claims.expired_scan:ExpiredLeaseScan.schedule_next", SeededCore("L10", has_fault("outage")))
def scans_flood_the_store_after_an_outage(original, scan, now_ms):
    original(scan, now_ms)
    if scan._core.health.recovered_within(2_000, now_ms):
        scan._due_ms = now_ms + 10


@wrapper("_engine.core.claims.takeover:_drop", SeededCore("L9", has_long_runs), SeededCore("L9", seeds=[1_688]))
def takeovers_are_never_dropped(original, *args):
    pass


@wrapper("_engine.core.clock_sync:ClockSync.tick", SeededCore("L11", seeds=[734]))
def clock_steps_are_not_noticed(original, clock_sync, now_ms, wall_ms):
    original(clock_sync, now_ms, now_ms)


@wrapper("_engine.core.coordinator:Coordinator.stop", SeededCore("S25"))
def claims_continue_after_stop(original, coordinator, now_ms):
    for attempt in coordinator.attempts.values():
        coordinator.abort_attempt(attempt, "stopping")


@wrapper("_engine.core.io.store_health:StoreHealth.record_failure", SeededCore("S29", has_fault("outage")))
def every_failure_is_reported(original, health, *args, **kwargs):
    health.failing_since_ms = None
    original(health, *args, **kwargs)


edit(
    "rejected_runner_waits_as_long_as_an_idle_instance",
    "_engine.core.io.store_health:StoreHealth.record_failure",
    "if max_backoff_ms is not None:",
    "if max_backoff_ms is not None and error.transient:",
    SeededCore("L30", seeds=REJECTION_PLAN_SEEDS[:3]),
    LeaseRules(file="test_12_store_errors.py"),
)


@wrapper("_engine.core.clock_sync:Probe.build", SeededCore("S29", has_fault("refuse-writes")))
def successful_read_ends_a_write_outage(original, probe, now_ms):
    return original(probe, now_ms)._replace(write=False)


@wrapper("_engine.core.jobs.stored_jobs:LoadedStoredJob.for_run", Workday("S36", first=6))
def takeover_gets_the_current_arguments(original, job, record):
    return job


@wrapper("_engine.core.stored_poll.poll:StoredJobPoll.on_response", Workday("L2", first=38))
def abandoned_stored_runs_are_ignored(original, poll, response, *args):
    original(poll, response._replace(jobs=()), *args)


@wrapper("_engine.core.planner:plan", Workday("L18"))
def late_one_off_is_given_up(original, schedule, options, account, situation):
    if (
        account.runs_however_late
        and account.unsettled_ms is not None
        and situation.store_ms - account.unsettled_ms > 5_000
    ):
        account = account._replace(refused_ms=account.unsettled_ms)
    return original(schedule, options, account, situation)


@wrapper("_engine.core.stored_poll.due_scan:DueScan._on_page", Workday("L18"))
def jobs_that_are_past_due_are_not_loaded(original, scan, cursor, room, limit, found, now_ms):
    upcoming = tuple(job for job in found.jobs if job.time_ms > scan._core.store_ms(now_ms))
    original(scan, cursor, room, limit, found._replace(jobs=upcoming), now_ms)


@wrapper("_engine.core.claims.slots:SlotClaim.precedes_manual_run", Workday("S37", first=38))
def manual_run_goes_before_a_due_slot(original, *args):
    return False


edit(
    "rerun_forgets_its_original_slot",
    "_engine.core.claims.manual:RequestedClaim.build_request",
    "self.run_request.rerun_of_ms",
    "None",
    Workday("S35", first=8),
)


@wrapper("_engine.core.jobs.run_requests:queue_request", Workday("L1", first=3))
def requests_of_waiting_callers_are_ignored(original, core, job, request_id, request, now_ms):
    if request.is_queued:  # Otherwise the evening's repair would never end, and the day would have no journal.
        original(core, job, request_id, request, now_ms)


# Fairness


@wrapper("_engine.core.dispatcher:Dispatcher._rank", Workday("L21"))
def oldest_slot_goes_first_whatever_its_source(original, dispatcher, queue):
    urgency, _, _, age = original(dispatcher, queue)
    return urgency, 0, 0, age


edit(
    "takeover_waits_behind_other_claims",
    "_engine.core.claims.takeover:Takeovers.watch",
    "Urgency.TAKEOVER",
    "Urgency.NORMAL + 1",
    Workday("L2"),
)


# Mistakes that need an exact sequence of events


def _unit_test(name):
    return FailingTest(f"missing_work/core/test_lost_slots.py::{name}")


edit(
    "preview_drops_a_sent_claim",
    "_engine.core.claims.slots:SlotClaim.can_drop",
    " and self.token is None",
    "",
    _unit_test("test_preview_does_not_drop_a_claim_that_was_already_sent"),
)
edit(
    "manual_claim_starts_its_handler_after_stop",
    "_engine.core.claims.sender:ClaimSender._on_won",
    " or core.stopping",
    "",
    _unit_test("test_manual_claim_that_wins_after_stop_does_not_start_its_handler"),
)
edit(
    "newer_slot_does_not_replace_a_stored_run",
    "_engine.core.jobs.stored_jobs:LoadedStoredJob.account",
    "self._has_one_off_run(state)",
    "state.unfinished",
    _unit_test("test_dead_run_of_a_stored_job_gives_way_to_a_newer_slot"),
)


@wrapper(
    "_engine.core.stored_poll.poll:StoredJobPoll._round_ms",
    _unit_test("test_heartbeat_of_a_handler_bounds_the_takeover_of_a_job_that_was_never_loaded"),
)
def poll_ignores_the_heartbeats_of_handlers(original, poll):
    return poll._interval_ms
