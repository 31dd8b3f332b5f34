"""Deliberate bugs that `tests/lease_rules` must notice by itself. `servers` has those in Lua and SQL."""

from tests.search.mutation.detectors import LeaseRules
from tests.search.mutation.table import edit

edit(
    "scan_resumes_a_run_that_the_start_has_left",
    "_engine.core.jobs.planning:_is_ignored_dead_run",
    "return was_dead_at_start and not plan.takeovers",
    "return False",
    LeaseRules(),
)
edit(
    "start_resumes_every_dead_run",
    "_engine.core.planner:_Planner._take_over_or_replace",
    "if was_dead_at_latest_slot and",
    "if False and",
    LeaseRules(),
)
edit(
    "backups_wait_up_to_three_heartbeats",
    "_engine.core.shared_state:CoreState.backup_delay_ms",
    "2 * heartbeat_ms",
    "3 * heartbeat_ms",
    LeaseRules(),
)
edit(
    "heartbeat_may_be_half_of_the_lease",
    "_jobs.config.options:job_options",
    "heartbeat_ms * 2 >= lease_ms",
    "heartbeat_ms * 2 > lease_ms",
    LeaseRules(),
)
edit(
    "heartbeat_adds_to_the_old_lease_end",
    "_leases.rules.runs:heartbeat",
    "now_ms + lease_ms",
    "run.lease_end_ms + lease_ms",
    LeaseRules(),
)
edit(
    "release_keeps_the_lease_end",
    "_leases.rules.runs:release",
    "lease_end_ms=now_ms, ",
    "",
    LeaseRules(),
)
edit(
    "catch_up_includes_its_limit",
    "_engine.core.planner:_Planner._late_start",
    "options.catch_up_ms - 1",
    "options.catch_up_ms",
    LeaseRules(),
)
edit(
    "old_run_is_retried_after_a_newer_one",
    "_leases.rules.claims:decide_existing_run",
    "if newer_run_started(snapshot, run.slot_ms, now_ms):",
    "if False:",
    LeaseRules(),
)
edit(
    "takeover_ignores_another_live_run",
    "_leases.rules.claims:decide_existing_run",
    'if request.overlap == "skip" and',
    "if False and",
    LeaseRules(),
)
edit(
    "resent_claim_renews_a_released_lease",
    "_leases.rules.claims:decide_existing_run",
    "if run.released:",
    "if False:",
    LeaseRules(),
)
edit(
    "run_that_dies_after_the_start_is_left",
    "_engine.core.jobs.planning:_is_ignored_dead_run",
    "return was_dead_at_start and not plan.takeovers",
    "return not plan.takeovers",
    LeaseRules(),
)
edit(
    "scan_follows_the_heartbeat_of_the_last_job",
    "_engine.core.claims.expired_scan:ExpiredLeaseScan.job_added",
    "heartbeat_ms < self._heartbeat_ms",
    "heartbeat_ms != self._heartbeat_ms",
    LeaseRules(),
)
edit(
    "new_run_supersedes_newer_runs",
    "_leases.rules.claims:supersedes",
    "other.slot_ms < started.slot_ms",
    "other.slot_ms > started.slot_ms",
    LeaseRules(),
)
edit(
    "failed_heartbeat_is_not_retried",
    "_engine.core.attempts.leases:PendingHeartbeat.on_error",
    "heartbeat_due_ms = now_ms  #",
    "heartbeat_due_ms = None  #",
    LeaseRules(),
)
edit(
    "heartbeat_of_a_locked_run_is_not_retried",
    "_engine.core.attempts.leases:PendingHeartbeat.on_error",
    "now_ms + delay_ms",
    "None",
    LeaseRules(),
)
edit(
    "return_after_seeing_the_abort_is_no_success",
    "_engine.core.attempts.lifecycle:choose_completion",
    "if has_returned:",
    "if has_missed_abort:",
    LeaseRules(),
)
edit(
    "catch_up_claim_is_never_late",
    "_leases.rules.claims:decide_new_run",
    "+ LATE_TOLERANCE_MS:",
    '+ LATE_TOLERANCE_MS and request.reason != "catch-up":',
    LeaseRules(file="test_11_late_claims.py"),
)
edit(
    "overlap_ignores_the_last_second_of_a_lease",
    "_leases.rules.claims:find_live_run",
    "run.live(now_ms)",
    "run.live(horizon_ms(now_ms))",
    LeaseRules(),
)
edit(
    "runtime_renews_after_the_stop_timeout",
    "_engine.runtime.scheduler_thread:SchedulerThread.abandon",
    "self.coordinator.abandon()",
    "pass",
    LeaseRules(),
)
edit(
    "late_timer_counts_as_a_suspension",
    "_engine.core.claims.expired_scan:ExpiredLeaseScan.start_round",
    "late_ms > self._heartbeat_ms",
    "late_ms > 0",
    LeaseRules(),
)
