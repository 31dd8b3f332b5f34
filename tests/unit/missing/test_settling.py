"""Which slots a pause or a new schedule settles, and what the update stores."""

import pytest

from leaselib._jobs.missing import settling
from leaselib._jobs.missing.settling import Inherited, Skipped
from leaselib._jobs.pauses.effects import CLAIM_TRANSIT_MS
from leaselib._leases.metadata import MAX_MISSING_RANGES, MAX_SKIP_COUNT, Pause
from tests.support.records.job_states import MINUTELY, NOW, ONE_OFF, M, job, lost, registered, run, stored_job

PAUSE = Pause(None, 8 * M + 30_000, "ann", "")
IN_JITTER_MS = 1_000 + CLAIM_TRANSIT_MS
ONCE = ONE_OFF.describe()
TWO_SCHEDULES = {"since": M, **registered("old", "every 11 min"), **registered("new", at_ms=M)}


def span(first, last, reason="missed"):
    return Skipped(first * M, last * M, reason, last - first + 1)


def spans(settlement):
    return settlement and list(settlement.skipped)


WAITING = {
    "on time": (job(due=11 * M), NOW, None),
    "finished": (job(), NOW, None),
    "already run": (job(run(10 * M), due=8 * M), NOW, None),
    "overdue": (job(due=8 * M), NOW, [span(8, 10)]),
    "one-off that has run": (job(run(8 * M), text=ONCE, due=8 * M), NOW, None),
    "due time of a sparser schedule": (job(run(7 * M), due=11 * M, **TWO_SCHEDULES), NOW, [span(8, 10)]),
    "stored": (stored_job(due=8 * M), NOW, [span(8, 10)]),
    "past its jitter": (job(due=10 * M), 10 * M + IN_JITTER_MS + 1, [span(10, 10)]),
    "paused": (job(due=8 * M, paused=list(PAUSE)), NOW, [span(8, 8), span(9, 10, "paused")]),
    "running": (job(run(7 * M, "running"), due=8 * M), NOW, [span(8, 10, "overlap")]),
    "running with unknown overlap": (stored_job(run(7 * M, "running"), due=8 * M), NOW, [span(8, 10)]),
    "stored one-off": (stored_job(text=ONCE, due=8 * M), NOW, None),
    "malformed": (stored_job(stored="{", due=8 * M), NOW, None),
    "custom": (job(text="Custom()", due=8 * M), 8 * M + IN_JITTER_MS + 1, [span(8, 8)]),
    "custom after an earlier skip": (job(text="Custom()", due=8 * M, skipped=[M, "missed", 1]), NOW, [span(8, 8)]),
    "custom and settled": (job(text="Custom()", due=8 * M + 1, skipped=[8 * M, "missed", 1]), NOW, None),
}


@pytest.mark.parametrize("case", WAITING)
def test_pause_and_new_schedule_settle_the_waiting_slots(case):
    state, now_ms, expected = WAITING[case]
    assert spans(settling.settle_before_pause(state, now_ms, Inherited())) == expected
    assert spans(settling.settle_before_new_schedule(state, now_ms, Inherited(), None)) == expected


@pytest.mark.parametrize(
    ("state", "now_ms", "by_pause", "by_new_schedule"),
    [
        (job(due=8 * M), 10 * M, [span(8, 9)], [span(8, 10)]),
        (job(due=10 * M), 10 * M + IN_JITTER_MS, None, [span(10, 10)]),
        (job(text="Custom()", due=8 * M), 8 * M + IN_JITTER_MS, None, [span(8, 8)]),
    ],
)
def test_only_a_pause_covers_a_slot_within_its_jitter(state, now_ms, by_pause, by_new_schedule):
    assert spans(settling.settle_before_pause(state, now_ms, Inherited())) == by_pause
    assert spans(settling.settle_before_new_schedule(state, now_ms, Inherited(), None)) == by_new_schedule


def test_pause_of_the_handler_explains_slots():
    state, expected = stored_job(due=8 * M), [span(8, 8), span(9, 10, "paused")]
    settlement = settling.settle_before_pause(state, NOW, Inherited(PAUSE))
    assert (spans(settlement), settlement.changes["due"]) == (expected, 11 * M)
    assert spans(settling.settle_before_new_schedule(state, NOW, Inherited(PAUSE), None)) == expected


@pytest.mark.parametrize(
    ("text", "last", "due_ms"), [("every 1 min", 10, 11 * M), ("Custom()", 8, 8 * M + 1), (ONCE, 8, None)]
)
def test_pause_moves_the_due_time_past_the_settled_slots(text, last, due_ms):
    changes = settling.settle_before_pause(job(text=text, due=8 * M), NOW, Inherited()).changes
    assert changes == {
        "due": due_ms,
        "skipped": [last * M, "missed", last - 7],
        "lost": [lost(8, last)],
        "lost_at": NOW,
    }


def test_new_schedule_does_not_lose_the_slot_that_it_keeps():
    settlement = settling.settle_before_new_schedule(job(due=8 * M), NOW, Inherited(), 10 * M)
    assert settlement.changes == {"lost": [lost(8, 9)], "lost_at": NOW}


def test_only_a_new_schedule_settles_the_due_slot_of_an_unregistered_job():
    state = job(text=None, due=8 * M)
    assert settling.settle_before_pause(state, NOW, Inherited()) is None
    changes = settling.settle_before_new_schedule(state, NOW, Inherited(), None).changes
    assert changes == {"skipped": [8 * M, "missed", 1], "lost": [lost(8, 8)], "lost_at": NOW}


@pytest.mark.parametrize(
    ("state", "streak"),
    [
        (job(), 3),
        (job(run(M), skipped=[7 * M, "busy", 4]), 7),
        (job(skipped=[8 * M, "late", 4]), 6),
        (job(run(7 * M), skipped=[7 * M, "overlap", 4]), 3),
    ],
)
def test_streak_counts_each_slot_since_the_last_run_once(state, streak):
    changes = settling.settle(state, MINUTELY, [span(8, 8, "overlap"), span(9, 10, "paused")], NOW).changes
    assert changes == {"due": 11 * M, "skipped": [10 * M, "paused", streak]}


@pytest.mark.parametrize(("reason", "failed"), [("missed", True), ("paused", None)])
def test_stored_job_finishes_with_its_last_slot(reason, failed):
    changes = settling.settle(stored_job(retention=M), ONE_OFF, [span(8, 8, reason)], NOW).changes
    assert (changes["due"], changes["expires"], changes.get("failed")) == (None, NOW + M, failed)


def test_corrected_due_time_is_guarded_and_settles_nothing():
    settlement = settling.correct_due_time(stored_job(due=60 * M, lost_at=5), MINUTELY, 11 * M, NOW)
    expected = {"version": "1", "due": 60 * M, "lost_at": 5, "skipped": None, "paused": None, "schedule": None}
    assert settlement == ({"due": 11 * M}, expected, (), [])


def test_settlement_reports_the_range_that_it_pushes_off_the_list():
    state = job(lost=[lost(minute, minute) for minute in range(0, 2 * MAX_MISSING_RANGES, 2)])
    assert settling.settle(state, MINUTELY, [span(900, 901)], 902 * M).dropped == state.facts.missing_ranges[:1]


@pytest.mark.parametrize(
    ("periods", "expected"),
    [
        ([(range(3 * M, 3 * M + 1), None)], [span(1, 2), span(4, 5)]),
        ([(range(2 * M + 1, 3 * M), "paused")], [span(1, 5)]),
        ([(range(5 * M, 9 * M), "paused")], [span(1, 4), span(5, 5, "paused")]),
        ([(range(3 * M), "paused"), (range(M, 9 * M), "overlap")], [span(1, 2, "paused"), span(3, 5, "overlap")]),
    ],
)
def test_each_slot_gets_the_reason_of_its_first_period(periods, expected):
    assert list(settling.give_reasons(MINUTELY, M, 5 * M, periods)) == expected


def test_count_of_slots_is_capped():
    assert settling.give_reasons(MINUTELY, M, 5000 * M, []) == ((M, 5000 * M, "missed", MAX_SKIP_COUNT),)


def test_due_time_is_settled_even_if_the_schedule_lacks_it():
    assert settling.give_reasons(MINUTELY, M + 5, M + 9, []) == ((M + 5, M + 5, "missed", 1),)


def test_extra_run_settles_a_slot_that_is_just_due():
    assert spans(settling.settle_before_extra_run(job(due=10 * M), 10 * M, Inherited())) == [span(10, 10)]


def test_stored_job_with_more_slots_does_not_expire():
    assert "expires" not in settling.settle_before_pause(stored_job(due=8 * M), NOW, Inherited()).changes


def test_operators_settle_nothing_before_a_due_time_that_is_far_ahead():
    state = job(run(4 * M), due=60 * M, since=M)
    assert settling.settle_before_pause(state, NOW, Inherited()) is None
    assert settling.settle_before_new_schedule(state, NOW, Inherited(), None) is None


def test_finished_job_without_a_retention_expires_at_once():
    assert settling.settle(stored_job(), ONE_OFF, [span(8, 8)], NOW).changes["expires"] == NOW
