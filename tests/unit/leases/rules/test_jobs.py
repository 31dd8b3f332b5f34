"""A job remembers its deleted slots for as long as a claim for them can arrive."""

import itertools

import pytest

from leaselib._leases import rules
from leaselib._leases.records import JobRecord
from leaselib._leases.rules.jobs import failures_to_read, may_have_run, record_end, record_trimmed, trimmed_ranges
from tests.support.records.job_states import NOW, M, run

HOUR_MS = 3_600_000
GAP_MS = rules.MIN_GAP_MS
TRIM_AGE_MS = 70_000


def after_trimming(*batches):
    job = JobRecord()
    for slots in batches:
        job = record_trimmed(job, tuple(slots))
    return job


def test_deleted_slots_never_start_again_after_the_clock_is_set_back():
    candidates = [HOUR_MS, HOUR_MS + 1, 2 * HOUR_MS, 2 * HOUR_MS + GAP_MS, 9 * HOUR_MS, 10 * HOUR_MS]
    for slots in itertools.permutations(candidates, 4):
        for job in (after_trimming(slots), after_trimming(*([slot_ms] for slot_ms in slots))):
            assert all(may_have_run(job, slot_ms, now_ms=0) for slot_ms in slots), slots
            assert job.floor_ms == max(slots)


@pytest.mark.parametrize("together", [True, False], ids=["one claim", "one claim each"])
@pytest.mark.parametrize(
    ("slots", "bounds"),
    [
        ([0, GAP_MS], [0, GAP_MS]),
        ([0, GAP_MS + 1], [0, 0, GAP_MS + 1, GAP_MS + 1]),
        ([0, HOUR_MS, *range(HOUR_MS + GAP_MS, HOUR_MS + 5 * GAP_MS, GAP_MS)], [0, 0, HOUR_MS, HOUR_MS + 4 * GAP_MS]),
        ([0, HOUR_MS, HOUR_MS + GAP_MS, HOUR_MS + 2 * GAP_MS], [0, 0, HOUR_MS, HOUR_MS + 2 * GAP_MS]),
    ],
)
def test_slots_close_together_share_a_range(slots, bounds, together):
    batches = [slots] if together else [[slot_ms] for slot_ms in slots]
    assert trimmed_ranges(after_trimming(*batches)) == bounds


def test_range_never_shrinks_when_a_slot_inside_it_is_deleted():
    job = after_trimming([0, HOUR_MS, HOUR_MS + GAP_MS], [HOUR_MS + 1])
    assert job.floor_ms == HOUR_MS + GAP_MS
    assert all(may_have_run(job, slot_ms, now_ms=0) for slot_ms in (0, HOUR_MS, HOUR_MS + 1, HOUR_MS + GAP_MS))


def test_trimming_a_frequent_job_does_not_rewrite_its_metadata():
    job = after_trimming([0])
    assert record_trimmed(job, (GAP_MS,)).metadata is job.metadata


def test_slot_between_ranges_may_start_only_while_the_watermark_is_beyond_the_horizon():
    job = after_trimming([0, HOUR_MS])
    assert not may_have_run(job, 5, now_ms=HOUR_MS - rules.EARLY_MS - 1)
    assert may_have_run(job, 5, now_ms=HOUR_MS - rules.EARLY_MS)


@pytest.mark.parametrize(
    ("job", "last_needed_ms"),
    [
        (JobRecord(fence=HOUR_MS, metadata={"keep": 500}), HOUR_MS + 500 + TRIM_AGE_MS),
        (JobRecord(fence=1, floor_ms=HOUR_MS, metadata={"keep": 500}), HOUR_MS + 500 + TRIM_AGE_MS),
        (JobRecord(metadata={"paused": [HOUR_MS, 0, "ann", ""]}), HOUR_MS + TRIM_AGE_MS),
        (JobRecord(metadata={"schedule": [None, HOUR_MS, "ann", ""]}), HOUR_MS + TRIM_AGE_MS),
    ],
    ids=["last attempt", "last deleted slot", "end of a pause", "schedule reset"],
)
def test_job_is_needed_until_its_late_claim_window_has_passed(job, last_needed_ms):
    assert not rules.forgettable(job, last_needed_ms)
    assert rules.forgettable(job, last_needed_ms + 1)


def test_purge_deletes_an_old_job_unless_it_has_other_runs():
    job = JobRecord(fence=1, ended=1, metadata={"keep": 0})
    assert rules.purge(job, (1,), has_other_runs=False, now_ms=HOUR_MS) is None
    kept = rules.purge(job, (1,), has_other_runs=True, now_ms=HOUR_MS)
    assert (kept.fence, kept.floor_ms, kept.ended) == (1, 1, 0)


def test_purge_keeps_a_job_whose_late_claim_window_is_unknown():
    kept = rules.purge(JobRecord(fence=1, ended=1), (1,), has_other_runs=False, now_ms=HOUR_MS)
    assert kept.floor_ms == 1


@pytest.mark.parametrize("metadata", [{"version": "1"}, {}], ids=["stored job", "job in code"])
def test_job_expires_at_its_expiry_time_and_never_without_one(metadata):
    job = JobRecord(metadata={**metadata, "expires": HOUR_MS})
    assert not rules.has_expired(job, [], HOUR_MS - 1)
    assert rules.has_expired(job, [], HOUR_MS)
    assert not rules.has_expired(JobRecord(metadata=metadata), [], HOUR_MS)


def test_watermark_without_ranges_covers_all_earlier_slots():
    assert may_have_run(JobRecord(floor_ms=HOUR_MS), 5, now_ms=0)


def test_third_range_closes_the_narrower_gap():
    assert trimmed_ranges(after_trimming([0, HOUR_MS, 9 * HOUR_MS])) == [0, HOUR_MS, 9 * HOUR_MS, 9 * HOUR_MS]


def test_job_does_not_expire_while_it_runs():
    job = JobRecord(metadata={"expires": 0})
    assert [rules.has_expired(job, runs, NOW) for runs in ([], [run(M, "running")])] == [True, False]


def test_successful_rerun_leaves_a_job_failed_if_a_later_slot_has_failed():
    job, rerun = JobRecord(metadata={"failed": True, "failures": [M, 3 * M]}), run(NOW, rerun_of=2 * M)
    assert failures_to_read(job, rerun) == [3 * M]
    assert "failed" in record_end(job, rerun, [run(3 * M, "failed")]).metadata
    assert failures_to_read(job, run(2 * M)) == failures_to_read(job, rerun._replace(status="failed")) == []
    assert failures_to_read(JobRecord(metadata={"failures": [3 * M]}), rerun) == []
