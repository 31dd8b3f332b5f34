"""Which slots stay listed when the oldest failures are about to leave the history."""

import pytest

from leaselib._jobs.missing import old_failures
from leaselib._leases.metadata import MAX_MISSING_RANGES
from leaselib._leases.records import CANCELLED_PREFIX
from leaselib._leases.rules.jobs import with_changes
from tests.support.records.job_states import MINUTELY, M, job, lost, stored_job
from tests.unit.missing.failed_runs import BETWEEN, EXTRA, ONCE, failed, review

RECENT = [failed(6 * M), failed(7 * M)]
CANCELLATION = CANCELLED_PREFIX + "ann"
CANCELLED_RERUN = failed(BETWEEN, rerun_of=M, error=CANCELLATION)

MOVES = {
    "failure": ([failed(M)], {}, [(M, "failed")]),
    "failures of adjacent slots": ([failed(M), failed(2 * M)], {}, [(M, "failed")]),
    "failures with a slot between them": ([failed(M), failed(3 * M)], {}, [(M, "failed"), (3 * M, "failed")]),
    "cancellations of adjacent slots": (
        [failed(M, error=CANCELLATION), failed(2 * M, error=CANCELLATION)],
        {},
        [(M, "cancelled"), (2 * M, "cancelled")],
    ),
    "failure that is listed already": ([failed(M)], {"lost": [lost(1, 1)]}, [(M, "missed")]),
    "cancelled rerun of a lost slot": ([CANCELLED_RERUN], {"lost": [lost(1, 1)]}, [(M, "cancelled")]),
    "cancelled rerun of a slot that is not missing": ([CANCELLED_RERUN], {}, []),
    "extra run": ([EXTRA], {}, []),
    "extra run at the time of a slot": ([failed(5 * M, reason="manual")], {}, []),
    "deleted run of a slot": ([], {"failures": [M, 6 * M, 7 * M]}, [(M, "failed")]),
    "deleted run between slots": ([], {"failures": [BETWEEN, 6 * M, 7 * M]}, []),
}


def facts_after_move(found, history_size):
    changes, dropped = old_failures.move(found, history_size, MINUTELY)
    assert dropped == []
    return with_changes(found.state, changes).facts


@pytest.mark.parametrize("case", MOVES)
def test_old_failure_is_listed_once_and_only_if_its_work_is_missing(case):
    old_runs, metadata, listed = MOVES[case]
    facts = facts_after_move(review(*old_runs, *RECENT, **metadata), history_size=3)
    assert [(span.first_ms, span.reason) for span in facts.missing_ranges] == listed
    assert facts.failure_slots == [6 * M, 7 * M]


def test_time_of_the_last_loss_is_the_latest_moved_slot_if_no_slot_was_lost_before():
    facts = facts_after_move(review(failed(M), failed(3 * M), *RECENT), history_size=3)
    assert facts.lost_at_ms == 3 * M


def test_job_without_a_history_moves_every_failure():
    found = review(failed(M))
    assert old_failures.need_moving(found.state, 0)
    changes, _ = old_failures.move(found, 0, MINUTELY)
    assert (changes["failures"], changes["lost"]) == (None, [lost(1, 1, "failed")])


FULL_LIST = [lost(minute, minute) for minute in range(2, 2 + MAX_MISSING_RANGES)]


@pytest.mark.parametrize(
    ("metadata", "is_copied"),
    [
        ({}, True),
        ({"kind": job}, False),
        ({"failures": None}, False),
        ({"lost": FULL_LIST}, False),
        ({"text": "Custom()"}, False),
        ({"text": ONCE}, False),
    ],
    ids=["stored", "in code", "no failure", "full list", "custom schedule", "one-off"],
)
def test_only_a_recurring_stored_job_with_room_gets_copies_of_its_failed_slots(metadata, is_copied):
    found = review(failed(M), **{"kind": stored_job} | metadata)
    assert old_failures.may_need_copying(found.state) == is_copied
    assert old_failures.copy(found).get("lost") == ([lost(1, 1, "failed")] if is_copied else None)
