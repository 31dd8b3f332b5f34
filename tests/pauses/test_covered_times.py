"""Which times the pause of a job or of its handler covers."""

import pytest

from leaselib._jobs.fleet.members import Fleet
from leaselib._jobs.pauses.effects import (
    covered_from_ms,
    delayed_from_ms,
    is_paused,
    next_run_ms,
    pause_end_ms,
    paused_periods,
    was_delayed,
)
from leaselib._jobs.pauses.entries import PausesByHandler
from leaselib._jobs.pauses.plans import bulk_pause_changes, plan_following_global_pause
from leaselib._leases.formats.entries import Entry
from leaselib._leases.metadata import RESTORE_ACTOR, Pause
from leaselib._leases.rules import MIN_TIME_MS
from tests.support.records.job_states import MINUTELY, NOW, ONE_OFF, M, job

AHEAD = 60 * M


def pause(since_ms, until_ms):
    return Pause(until_ms, since_ms, "ann", "")


@pytest.mark.parametrize(
    ("last", "is_active", "end_ms"),
    [
        (pause(M, 2 * M), False, 2 * M),
        (pause(M, M), False, M),
        (pause(AHEAD, AHEAD + M), True, AHEAD + M),
        (pause(AHEAD, AHEAD), False, MIN_TIME_MS),
    ],
    ids=["ended", "resumed", "paused with the clock ahead", "resumed with the clock ahead"],
)
def test_end_of_a_pause(last, is_active, end_ms):
    assert (is_paused(job().facts, last, NOW), pause_end_ms([last], NOW)) == (is_active, end_ms)


def test_pause_before_the_first_slot_covers_nothing_earlier():
    assert covered_from_ms(ONE_OFF, M, 1_000) == M


@pytest.mark.parametrize(
    ("jitter_ms", "age_ms", "is_covered"),
    [(1_000, 1_500, True), (1_000, 1_501, False), (50_000, 10_000, True), (50_000, 10_001, False)],
)
def test_pause_covers_a_slot_within_its_jitter_but_not_for_long(jitter_ms, age_ms, is_covered):
    assert covered_from_ms(MINUTELY, M + age_ms, jitter_ms) == (M if is_covered else M + age_ms)


@pytest.mark.parametrize(("paused_from", "start_ms"), [(M, M), (None, MIN_TIME_MS), ("malformed", MIN_TIME_MS)])
def test_resumed_pause_covers_all_earlier_slots_if_its_start_is_unknown(paused_from, start_ms):
    facts = job(paused=list(pause(5 * M, 5 * M)), paused_from=paused_from).facts
    assert paused_periods(facts, None, MINUTELY, NOW, 1_000) == [range(start_ms, 5 * M)]


@pytest.mark.parametrize("schedule", [MINUTELY, ONE_OFF])
@pytest.mark.parametrize("last", [pause(M + 1, 2 * M), pause(AHEAD, AHEAD)])
def test_pause_of_a_handler_without_a_slot_in_it_skips_nothing(schedule, last):
    assert paused_periods(job().facts, last, schedule, NOW, 1_000) == []


@pytest.mark.parametrize(
    ("schedule", "last_slot_waits", "expected_ms"),
    [(MINUTELY, False, AHEAD), (ONE_OFF, True, AHEAD), (ONE_OFF, False, None), (None, False, None)],
)
def test_next_run_after_a_pause_needs_a_later_slot_unless_the_last_one_waits(schedule, last_slot_waits, expected_ms):
    assert next_run_ms(schedule, 8 * M, [pause(M, AHEAD)], NOW, last_slot_waits=last_slot_waits) == expected_ms


def test_ended_pause_of_a_handler_is_not_listed():
    pauses = {"send": Pause(None, 0, "ann", ""), "sync": Pause(M, 0, "ann", "")}
    entries = [Entry(handler, 0, pause.encode()) for handler, pause in pauses.items()]
    assert list(Fleet([], PausesByHandler(entries)).paused_handlers(NOW)) == ["send"]
    assert Fleet([]).paused_handlers(NOW) == {}


def test_recurring_job_runs_at_its_next_slot_and_not_at_the_end_of_a_pause():
    assert next_run_ms(MINUTELY, 8 * M, [pause(M, AHEAD - 1)], NOW, last_slot_waits=True) == AHEAD


@pytest.mark.parametrize(("is_one_off", "from_ms"), [(True, 4 * M), (False, None)])
def test_delay_whose_pause_an_older_release_has_replaced_holds_only_for_a_one_off(is_one_off, from_ms):
    assert delayed_from_ms(job(delayed_from=[5 * M, 4 * M]).facts, NOW, is_one_off=is_one_off) == from_ms


@pytest.mark.parametrize(("actor", "is_delayed"), [("ann", True), (RESTORE_ACTOR, False)])
def test_one_off_in_code_runs_after_a_resume_unless_that_ends_a_restore(actor, is_delayed):
    facts = job(text=ONE_OFF.describe(), due=8 * M, paused=list(Pause(9 * M, 9 * M, actor, ""))).facts
    assert was_delayed(facts, 8 * M, NOW) == is_delayed


@pytest.mark.parametrize(
    ("since_ms", "removed_ms", "is_resumed"),
    [(2 * M, None, True), (M, None, False), (M, 0, True), (6 * M, 0, False)],
    ids=["same pause", "imported pause", "hidden job", "later pause of a hidden job"],
)
def test_job_that_a_resume_of_all_jobs_has_missed_keeps_another_pause(since_ms, removed_ms, is_resumed):
    facts = job(**bulk_pause_changes(pause(since_ms, None), None), removed=removed_ms).facts
    assert (plan_following_global_pause(facts, pause(2 * M, 5 * M), NOW) is not None) == is_resumed


def test_slot_that_was_waiting_is_delayed_by_a_pause_of_all_jobs_that_an_instance_applies():
    change = plan_following_global_pause(job(due=M).facts, pause(2 * M, None), NOW)
    facts = job(due=3 * M, **change.changes).facts  # A refused claim has moved the due time.
    assert delayed_from_ms(facts, NOW, is_one_off=False) == M
