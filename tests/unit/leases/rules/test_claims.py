"""Claim decisions at exact boundaries and limits, which a server's running clock cannot reach."""

import pytest

from leaselib._leases import rules
from leaselib._leases.records import ClaimRequest, JobRecord, first_attempt
from leaselib._leases.rules.indexes import due_index_times, index_times, run_index_times
from leaselib._leases.rules.jobs import kept_failures, record_due
from leaselib._leases.rules.runs import note_lapse

NOW_MS = 1_700_000_000_000
HORIZON_MS = NOW_MS + rules.EARLY_MS
LEASE_MS = 30_000
NEW_JOB = JobRecord()


def request(slot_ms=NOW_MS, **fields):
    default = ClaimRequest(
        job="job",
        slot_ms=slot_ms,
        token="new",
        runner="runner",
        lease_ms=LEASE_MS,
        max_attempts=3,
        overlap="skip",
        max_late_ms=60_000,
        keep_ms=60_000,
        history_size=100,
        reason="scheduled",
        takeover_of=None,
    )
    return default._replace(**fields)


def live_run(slot_ms=NOW_MS, **fields):
    return first_attempt(request(slot_ms, token="old"), NOW_MS, fence=1)._replace(**fields)


def dead_run(slot_ms=NOW_MS, **fields):
    return live_run(slot_ms, lease_end_ms=NOW_MS, **fields)


def decide(claim, *, job=NEW_JOB, run=None, running=(), newest_ms=None):
    snapshot = rules.ClaimSnapshot(job=job, run=run, running=tuple(running), newest_ms=newest_ms)
    return rules.decide_claim(snapshot, claim, NOW_MS, "1-abc")


@pytest.mark.parametrize(
    ("token", "run"),
    [("new", live_run()), ("old", dead_run(released=True)), ("new", dead_run(attempt=2))],
    ids=["live lease", "resend after a release", "claim for a new run after a takeover"],
)
def test_running_outcome_reports_the_run_and_writes_nothing(token, run):
    decision = decide(request(token=token), run=run)
    assert (decision.response.outcome, decision.response.record, decision.response.wait_ms) == ("running", run, 0)
    assert (decision.writes, decision.job) == ((), None)


def test_new_run_counts_the_runs_that_it_supersedes_as_ended():
    decision = decide(request(), job=JobRecord(ended=5), running=[dead_run(NOW_MS - 2), dead_run(NOW_MS - 1)])
    assert (decision.job.ended, decision.job.fence) == (7, decision.response.record.fence)


def test_interrupted_run_counts_as_ended():
    decision = decide(request(max_attempts=1), job=JobRecord(ended=5), run=dead_run())
    assert (decision.response.outcome, decision.job.ended) == ("interrupted", 6)


def test_clamping_one_lease_leaves_the_other_runs_unchanged():
    run = live_run()
    ordinary = live_run(NOW_MS - 2)
    too_long = live_run(NOW_MS - 1, lease_end_ms=NOW_MS + 3_600_000)
    decision = decide(request(), run=run, running=[ordinary, too_long])
    assert decision.response.record == run
    assert decision.writes == (live_run(NOW_MS - 1),)
    assert decide(request(), running=[too_long, live_run(NOW_MS + 1)]).response.record == live_run(NOW_MS + 1)


def test_dead_runs_up_to_the_inspection_limit_do_not_block_a_new_run():
    backlog = [dead_run(slot_ms) for slot_ms in range(rules.MAX_RUNNING)]
    assert decide(request(), running=backlog).response.outcome == "won"
    assert decide(request(HORIZON_MS + 1), running=backlog).writes == ()


def test_backlog_beyond_the_inspection_limit_blocks_a_new_run_and_shrinks():
    backlog = [live_run(0), *(dead_run(slot_ms) for slot_ms in range(1, rules.MAX_RUNNING + 1))]
    response = decide(request(), running=backlog).response
    assert (response.outcome, response.record) == ("overlap", backlog[-1])
    assert response.interrupted == tuple(range(1, rules.MAX_RUNNING))


@pytest.mark.parametrize(
    ("metadata_at", "refusal"),
    [
        (lambda time_ms: {"paused": [time_ms, time_ms, "ann", ""]}, "paused"),
        (lambda time_ms: {"schedule": [None, time_ms, "ann", ""]}, "rescheduled"),
        (lambda time_ms: {"skipped": [time_ms, "overlap", 1]}, "overlap"),
        (lambda time_ms: {"ran": [time_ms, time_ms]}, "superseded"),
    ],
    ids=["resume", "schedule reset", "skipped slot", "deleted run"],
)
def test_stored_time_refuses_earlier_slots_only_up_to_the_horizon(metadata_at, refusal):
    claim = request(reason="catch-up")
    assert decide(claim, job=JobRecord(metadata=metadata_at(HORIZON_MS))).response.outcome == refusal
    assert decide(claim, job=JobRecord(metadata=metadata_at(HORIZON_MS + 1))).response.outcome == "won"


def test_slot_at_the_instant_of_a_schedule_change_starts():
    job = JobRecord(metadata={"schedule": [None, NOW_MS, "ann", ""]})
    assert decide(request(), job=job).response.outcome == "won"


@pytest.mark.parametrize(
    ("stored_ms", "is_replaced"),
    [(NOW_MS - 1, True), (NOW_MS + 1, False), (HORIZON_MS, False), (HORIZON_MS + 1, True)],
)
def test_job_remembers_the_local_time_of_its_latest_slot_up_to_the_horizon(stored_ms, is_replaced):
    stored = [stored_ms, "2023-11-14T23:13:20 Europe/Paris"]
    claimed = [NOW_MS, "2023-11-14T22:13:20 UTC"]
    decision = decide(request(local=claimed[1]), job=JobRecord(metadata={"local": stored}))
    assert decision.job.metadata["local"] == (claimed if is_replaced else stored)


@pytest.mark.parametrize(("stored_ms", "kept_ms"), [(1_000, 60_000), (300_000, 300_000)])
def test_job_remembers_the_longest_late_claim_window(stored_ms, kept_ms):
    decision = decide(request(keep_ms=60_000), job=JobRecord(metadata={"keep": stored_ms}))
    assert decision.job.metadata["keep"] == kept_ms


def test_only_an_early_claim_is_told_to_wait():
    assert decide(request(HORIZON_MS + 1)).response.wait_ms == rules.EARLY_MS + 1
    assert decide(request(HORIZON_MS)).response.wait_ms == 0


def test_trimmed_runs_no_longer_count_as_ended():
    snapshot = rules.ClaimSnapshot(job=JobRecord(ended=5), run=None, running=(), newest_ms=2, trimmable=(1, 2))
    decision = rules.decide_claim(snapshot, request(), NOW_MS, "1-abc")
    assert (decision.trimmed, decision.job.ended) == ((1, 2), 3)


@pytest.mark.parametrize(("ended", "limit"), [(0, 0), (100, 0), (101, 1), (1_000, rules.TRIM_BATCH)])
def test_claim_trims_only_the_runs_beyond_the_history_size(ended, limit):
    assert rules.trim_limit(request(history_size=100), JobRecord(ended=ended)) == limit


def test_runs_are_kept_for_seventy_seconds_beyond_the_late_claim_window():
    assert rules.trim_before_ms(request(keep_ms=5_000), NOW_MS) == NOW_MS - 75_000


@pytest.mark.parametrize(("history_size", "kept"), [(0, []), (1, [3]), (2, [2, 3]), (5, [1, 2, 3])])
def test_newest_failures_are_kept_and_do_not_shrink_the_trim_batch(history_size, kept):
    job = JobRecord(ended=1_000, metadata={"failures": [1, 2, 3]})
    claim = request(history_size=history_size)
    assert kept_failures(claim, job) == kept
    assert rules.trim_limit(claim, job) == rules.TRIM_BATCH + len(kept)


@pytest.mark.parametrize(
    ("fields", "outcome"),
    [({"takeover_of": 1}, "gone"), ({"overridden": True}, "rescheduled")],
    ids=["takeover of a deleted run", "override that was reset"],
)
def test_outdated_claim_leaves_the_slot_due(fields, outcome):
    claim = request(sets_due=True, next_slot_ms=NOW_MS + 60_000, **fields)
    decision = decide(claim, job=JobRecord(metadata={"due": NOW_MS}))
    assert (decision.response.outcome, decision.job) == (outcome, None)


def test_superseded_run_marks_the_job_as_failed():
    metadata = decide(request(), running=[dead_run(NOW_MS - 1)]).job.metadata
    assert (metadata["failed"], metadata["failures"]) == (True, [NOW_MS - 1])


def test_indexes_without_a_time_hold_zero():
    abandoned = dead_run(run_input="{}")
    assert run_index_times([abandoned], NOW_MS) == {"running": 0, "abandoned": 0}
    assert index_times({}) == {"all": 0, "code": 0}


def test_hand_over_continues_even_if_the_attempt_limit_was_lowered():
    run = dead_run(attempt=3, handovers=1, released=True)
    assert decide(request(takeover_of=3, max_attempts=1), run=run).response.outcome == "won"


def test_allowed_overlap_neither_blocks_a_takeover_nor_closes_a_later_run():
    claim = request(NOW_MS - 1, overlap="allow")
    assert decide(claim, run=dead_run(NOW_MS - 1), running=[live_run(NOW_MS - 2)]).response.outcome == "won"
    assert decide(claim, running=[dead_run()]).response.interrupted == ()


def test_start_beside_too_many_dead_runs_closes_only_the_earlier_ones():
    running = [dead_run(NOW_MS - 1), *(dead_run(NOW_MS + 1 + index) for index in range(rules.MAX_RUNNING))]
    assert decide(request(overlap="allow"), running=running).response.interrupted == (NOW_MS - 1,)


def test_blocked_takeover_is_not_a_skipped_slot():
    decision = decide(request(), job=JobRecord(fence=1), run=dead_run(), running=[live_run(NOW_MS - 1)])
    assert (decision.response.outcome, decision.job) == ("overlap", None)


@pytest.mark.parametrize("metadata", [{}, {"due": NOW_MS + 9}])
def test_takeover_does_not_set_the_due_time_back(metadata):
    claim = request(sets_due=True, next_slot_ms=NOW_MS + 1)
    assert decide(claim, job=JobRecord(metadata=metadata), run=dead_run()).job.metadata == metadata


def test_one_off_that_has_run_stops_being_due():
    job = JobRecord(metadata={"version": "1", "due": NOW_MS})
    assert "due" not in decide(request(version="1", sets_due=True), job=job, run=live_run()).job.metadata


@pytest.mark.parametrize("change", [{}, {"version": None}, {"sets_due": False}, {"next_slot_ms": NOW_MS + 1}])
def test_only_the_last_slot_of_a_stored_job_starts_its_retention(change):
    claim = request(version="1", sets_due=True)._replace(**change)
    job = record_due(JobRecord(metadata={"retention": 5}), claim, NOW_MS)
    assert job.metadata.get("expires") == (None if change else NOW_MS + 5)


def test_start_keeps_the_expiry_of_a_finished_job():
    assert decide(request(reason="manual"), job=JobRecord(metadata={"expires": 5})).job.metadata["expires"] == 5


def test_slot_that_was_refused_as_late_can_be_caught_up():
    job = JobRecord(metadata={"skipped": [NOW_MS, "late", 1]})
    assert decide(request(reason="catch-up"), job=job).response.outcome == "won"


@pytest.mark.parametrize(("slot_ms", "local"), [(NOW_MS, "2023-11-14T22:13 UTC"), (NOW_MS - 1, "2023-11-14T22:12 UTC")])
def test_local_times_in_the_order_of_their_slots_are_no_repetition(slot_ms, local):
    job = JobRecord(metadata={"local": [NOW_MS, "2023-11-14T22:13 UTC"]})
    assert decide(request(slot_ms, local=local), job=job).response.outcome == "won"


def test_repeated_local_time_is_settled_even_during_a_lapse():
    local = "2023-11-14T22:13 UTC"
    job = JobRecord(fence=1, metadata={"local": [NOW_MS - 9, local]})
    lapsed = note_lapse(dead_run(NOW_MS - 9), NOW_MS)
    assert decide(request(local=local), job=job, running=[lapsed]).job.metadata["skipped"] == [NOW_MS, "repeated", 1]


def test_indexes_omit_jobs_that_have_nothing_to_find():
    assert due_index_times({"due": NOW_MS}) == {}
    assert due_index_times({"due": NOW_MS, "handler": "send", "removed": NOW_MS}) == {}
    assert run_index_times([], NOW_MS) == {}
