"""Which slot of a job is the first that has neither a run nor a reason for having none."""

import itertools

import pytest

from leaselib._model.rules import horizon_ms
from leaselib._model.unsettled import first_unsettled_for_instance_ms, first_unsettled_ms
from tests.support.job_states import MINUTELY, NOW, ONE_OFF, M, job, lost, run, stored_job

AHEAD = 60 * M
MANUAL = run(9 * M + 5, reason="manual")

RECORDS = {
    "on time": (job(run(10 * M), due=11 * M), 11),
    "downtime": (job(run(2 * M), due=5 * M, since=7 * M), 5),
    "new": (job(since=M), 11),
    "run after the due time": (job(run(7 * M), due=5 * M), 8),
    "manual run": (job(MANUAL, due=5 * M), 5),
    "unfinished run before a manual one": (job(run(6 * M, "running"), MANUAL, due=5 * M), 7),
    "lost": (job(due=5 * M, lost=[lost(6, 6)]), 7),
    "lost under another schedule": (job(due=5 * M, lost=[[6 * M + 5, 6 * M + 5, "busy", 1]]), 5),
    "skipped": (job(due=5 * M, skipped=[6 * M, "overlap", 1]), 7),
    "refused as late": (job(due=5 * M, skipped=[5 * M, "late", 1]), 5),
    "overridden at a slot": (job(due=5 * M, schedule=[None, 7 * M, "ann", ""]), 7),
    "overridden after a slot": (job(due=5 * M, schedule=[None, 7 * M + 1, "ann", ""]), 8),
    "overridden with the clock ahead": (job(due=5 * M, schedule=[None, AHEAD, "ann", ""]), 5),
    "due time of an earlier schedule": (job(due=5 * M + 1, since=8 * M), 8),
    "due time after a slot": (job(due=5 * M + 1, since=M), 6),
    "due time after a slot, and undefined": (job(due=5 * M + 1), 6),
    "ahead without runs": (job(due=AHEAD, since=M), 11),
    "ahead after a run": (job(run(4 * M), due=AHEAD, since=M), 5),
    "ahead and undefined": (job(run(4 * M), due=AHEAD), 11),
    "ahead since its definition": (job(run(4 * M), due=AHEAD, since=AHEAD), 11),
    "ahead after a manual run": (job(MANUAL, due=AHEAD, since=M), 11),
    "ahead with its run": (job(run(AHEAD - M), due=AHEAD, since=M), 11),
    "stored": (stored_job(run(7 * M), due=5 * M), 5),
    "stored and ahead": (stored_job(due=AHEAD), 11),
    "stored and finished": (stored_job(), None),
}

INSTANCES = {
    "downtime": (job(due=3 * M), 3),
    "behind the due time": (job(run(2 * M), due=8 * M), 6),
    "others have run": (job(run(7 * M), due=8 * M), 8),
    "others may have run": (job(MANUAL, due=8 * M, since=M), 8),
    "others may have run everything": (job(MANUAL, due=11 * M, since=M), 11),
    "new": (job(MANUAL), 6),
    "another schedule has ended": (job(run(2 * M), since=M), 6),
    "finished": (job(MANUAL, since=M), 11),
    "slot of another schedule": (job(due=90_000, text="every 90 s"), 6),
    "slot of both schedules": (job(due=3 * M, text="every 90 s"), 3),
    "due time after a slot": (job(due=3 * M + 1), 4),
    "ahead": (job(MANUAL, due=AHEAD), 6),
}


@pytest.mark.parametrize("case", RECORDS)
def test_first_unsettled_slot_of_a_record(case):
    state, minute = RECORDS[case]
    assert first_unsettled_ms(state, MINUTELY, NOW) == (minute and minute * M)


@pytest.mark.parametrize("case", INSTANCES)
def test_first_unsettled_slot_of_an_instance_that_has_reached_minute_six(case):
    state, minute = INSTANCES[case]
    assert first_unsettled_for_instance_ms(state, MINUTELY, NOW, own_due_ms=6 * M, changed_ms=None) == minute * M


@pytest.mark.parametrize(("changed", "minute"), [(1, 3), (5, 5)])
def test_slots_before_a_change_of_schedule_were_never_due(changed, minute):
    state = job(due=3 * M)
    assert first_unsettled_for_instance_ms(state, MINUTELY, NOW, own_due_ms=6 * M, changed_ms=changed * M) == minute * M


@pytest.mark.parametrize("now_ms", [10 * M, 11 * M - 1])
def test_job_without_a_due_time_begins_strictly_after_now(now_ms):
    assert first_unsettled_ms(job(), MINUTELY, now_ms) == 11 * M
    assert first_unsettled_for_instance_ms(job(), MINUTELY, now_ms, own_due_ms=AHEAD, changed_ms=None) == 11 * M


@pytest.mark.parametrize("build", [job, stored_job])
def test_slot_that_started_early_is_settled_unless_the_clock_was_ahead(build):
    state, earliest_ms = build(run(11 * M), due=12 * M), 11 * M - horizon_ms(0)
    assert first_unsettled_ms(state, MINUTELY, earliest_ms) == 12 * M
    assert first_unsettled_ms(state, MINUTELY, earliest_ms - 1) == 11 * M


def settled_in_each_way(minute):
    """Yield the runs and metadata of a job whose last settled slot is at a minute."""
    first = run(M)
    yield [run(minute * M)], {}
    yield [run(minute * M, "running")], {}
    yield [run(minute * M, "failed", reason="takeover")], {}
    yield [first], {"skipped": [minute * M, "overlap", 1]}
    yield [first], {"skipped": [minute * M, "paused", 1]}
    yield [], {"skipped": [minute * M, "missed", 1], "lost": [lost(1, minute)]}
    yield [run(minute * M)], {"skipped": [(minute + 1) * M, "late", 1]}


@pytest.mark.slow
@pytest.mark.parametrize("due", range(3, 12))
def test_record_and_instance_agree_while_the_due_time_is_right(due):
    positions_ms = [minute * M + offset_ms for minute in range(12) for offset_ms in (0, 1)]
    extra_runs = [[], [run(NOW, reason="manual")]]
    cases = itertools.product(settled_in_each_way(due - 1), extra_runs, positions_ms, [None, M])
    for (runs, metadata), extra, own_due_ms, changed_ms in cases:
        state = job(*runs, *extra, due=due * M, since=M, **metadata)
        of_instance = first_unsettled_for_instance_ms(
            state, MINUTELY, NOW, own_due_ms=own_due_ms, changed_ms=changed_ms
        )
        assert of_instance == first_unsettled_ms(state, MINUTELY, NOW) == due * M, (state, own_due_ms)


def test_slots_lost_before_a_schedules_first_slot_do_not_settle_it():
    assert first_unsettled_ms(job(due=8 * M, lost=[lost(1, 2)]), ONE_OFF, NOW) == 8 * M


def test_first_slot_of_a_schedule_may_be_far_ahead():
    assert first_unsettled_ms(stored_job(due=8 * M), ONE_OFF, 0) == 8 * M
