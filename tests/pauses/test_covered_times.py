"""Which times the pause of a job or of its handler covers."""

import pytest

from leaselib._jobs.fleet.members import Fleet
from leaselib._jobs.pauses.effects import covered_from_ms, is_paused, next_run_ms, pause_end_ms, paused_periods
from leaselib._jobs.pauses.entries import PausesByHandler
from leaselib._leases.formats.entries import Entry
from leaselib._leases.metadata import Pause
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
