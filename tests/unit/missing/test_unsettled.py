"""Which slot of a job is the first that has neither a run nor a reason for having none."""

import itertools

import pytest

from leaselib._jobs.missing.unsettled import first_unsettled_for_instance_ms, first_unsettled_ms
from leaselib._leases.rules import horizon_ms
from tests.support.records.job_states import MINUTELY, NOW, ONE_OFF, M, job, lost, registered, run, stored_job

AHEAD = 60 * M
MANUAL = run(9 * M + 5, reason="manual")
TWO_SCHEDULES = {"since": M, **registered("old", "every 11 min"), **registered("new", at_ms=M)}

# Each case below is a job's state, and the minute of its first unsettled slot. The job has a slot at every minute.
NEXT_SLOT = 11  # The first slot after NOW, which means that no past slot is waiting.
DUE = 5  # The due time in the job's record.
OVERRIDDEN = 7  # When an operator changed the schedule.
DEFINED = 8  # When the job got its current schedule.
NO_SLOT_LEFT = None


def slot_after(minute):
    return minute + 1


RECORDS = {
    "on time": (job(run(10 * M), due=NEXT_SLOT * M), NEXT_SLOT),
    "downtime": (job(run(2 * M), due=DUE * M, since=7 * M), DUE),
    "new": (job(since=M), NEXT_SLOT),
    "run after the due time": (job(run(7 * M), due=DUE * M), slot_after(7)),
    "manual run": (job(MANUAL, due=DUE * M), DUE),
    "unfinished run before a manual one": (job(run(6 * M, "running"), MANUAL, due=DUE * M), slot_after(6)),
    "lost": (job(due=DUE * M, lost=[lost(6, 6)]), slot_after(6)),
    "lost under another schedule": (job(due=DUE * M, lost=[[6 * M + 5, 6 * M + 5, "busy", 1]]), DUE),
    "skipped": (job(due=DUE * M, skipped=[6 * M, "overlap", 1]), slot_after(6)),
    "refused as late": (job(due=DUE * M, skipped=[DUE * M, "late", 1]), DUE),
    "overridden at a slot": (job(due=DUE * M, schedule=[None, OVERRIDDEN * M, "ann", ""]), OVERRIDDEN),
    "overridden after a slot": (
        job(due=DUE * M, schedule=[None, OVERRIDDEN * M + 1, "ann", ""]),
        slot_after(OVERRIDDEN),
    ),
    "overridden with the clock ahead": (job(due=DUE * M, schedule=[None, AHEAD, "ann", ""]), DUE),
    "due time of an earlier schedule": (job(due=DUE * M + 1, since=DEFINED * M), DEFINED),
    "due time after a slot": (job(due=DUE * M + 1, since=M), slot_after(DUE)),
    "due time after a slot, and undefined": (job(due=DUE * M + 1), slot_after(DUE)),
    "ahead without runs": (job(due=AHEAD, since=M), NEXT_SLOT),
    "ahead after a run": (job(run(4 * M), due=AHEAD, since=M), slot_after(4)),
    "ahead and undefined": (job(run(4 * M), due=AHEAD), NEXT_SLOT),
    "ahead since its definition": (job(run(4 * M), due=AHEAD, since=AHEAD), NEXT_SLOT),
    "ahead after a manual run": (job(MANUAL, due=AHEAD, since=M), NEXT_SLOT),
    "ahead with its run": (job(run(AHEAD - M), due=AHEAD, since=M), NEXT_SLOT),
    "due time of a sparser schedule": (job(run(4 * M), due=NEXT_SLOT * M, **TWO_SCHEDULES), slot_after(4)),
    "downtime with two schedules": (job(run(2 * M), due=DUE * M, **TWO_SCHEDULES), DUE),
    "two schedules under an override": (
        job(run(4 * M), due=NEXT_SLOT * M, schedule=["every 1 min", M, "ann", ""], **TWO_SCHEDULES),
        NEXT_SLOT,
    ),
    "stored": (stored_job(run(7 * M), due=DUE * M), DUE),
    "stored and ahead": (stored_job(due=AHEAD), NEXT_SLOT),
    "stored and finished": (stored_job(), NO_SLOT_LEFT),
}

OWN_POSITION = 6  # The instance has seen its slots before this minute being settled.
EARLIER_DUE = 3  # A due time in the record that is before the instance's position.
LATER_DUE = 8  # A due time in the record that is after it.

INSTANCES = {
    "downtime": (job(due=EARLIER_DUE * M), EARLIER_DUE),
    "behind the due time": (job(run(2 * M), due=LATER_DUE * M), OWN_POSITION),
    "others have run": (job(run(7 * M), due=LATER_DUE * M), slot_after(7)),
    "others may have run": (job(MANUAL, due=LATER_DUE * M, since=M), LATER_DUE),
    "others may have run everything": (job(MANUAL, due=NEXT_SLOT * M, since=M), NEXT_SLOT),
    "new": (job(MANUAL), OWN_POSITION),
    "another schedule has ended": (job(run(2 * M), since=M), OWN_POSITION),
    "finished": (job(MANUAL, since=M), NEXT_SLOT),
    "slot of another schedule": (job(due=90_000, text="every 90 s"), OWN_POSITION),
    "slot of both schedules": (job(due=EARLIER_DUE * M, text="every 90 s"), EARLIER_DUE),
    "due time after a slot": (job(due=EARLIER_DUE * M + 1), slot_after(EARLIER_DUE)),
    "ahead": (job(MANUAL, due=AHEAD), OWN_POSITION),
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
