"""Which slot a run displaces while it is out of its scheduled time."""

import pytest

from leaselib import Every
from leaselib._jobs.missing import backlog, displaced, lost_overlaps
from leaselib._jobs.missing.settling import Skipped, settle_lost_overlap
from leaselib._leases.records import IMPORT_RUNNER, PastAttempt
from leaselib._util.clock import from_ms
from tests.support.records.job_states import MINUTELY, NOW, ONE_OFF, M, job, lost, run

FIRST_ATTEMPT = PastAttempt(1, "dead", M, 2 * M + 5, "expired")
TAKEN_OVER = run(M, "running", attempt=2, started_ms=3 * M + 5, past=(FIRST_ATTEMPT,))
OVERLAP = [5 * M, "overlap", 1]


@pytest.mark.parametrize(("schedule", "expected"), [(MINUTELY, [(3 * M + 5, 3 * M)]), (ONE_OFF, [])])
def test_takeover_is_late_only_if_a_slot_came_due_before_it(schedule, expected):
    assert displaced.late_takeovers(schedule, TAKEN_OVER) == expected


@pytest.mark.parametrize(("past", "slot_ms"), [((FIRST_ATTEMPT,), 2 * M), ((), 4 * M)])
def test_attempt_that_is_not_on_record_displaces_no_slot(past, slot_ms):
    assert displaced.first_slot_during_ms(MINUTELY, TAKEN_OVER._replace(past=past), M) == slot_ms


@pytest.mark.parametrize(
    ("record", "lost_minute", "slots_ms"),
    [(TAKEN_OVER, 3, {4 * M}), (TAKEN_OVER._replace(started_ms=2 * M + 10), 2, set())],
    ids=["lost while the run was dead", "lost during the first attempt"],
)
def test_takeover_displaces_one_slot_only_if_another_was_lost_while_the_run_was_dead(record, lost_minute, slots_ms):
    state = job(record, since=0, lost=[lost(lost_minute, lost_minute)])
    assert displaced.slots_of_unfinished_runs(state, MINUTELY) == slots_ms


@pytest.mark.parametrize(("rerun_of", "is_lost"), [(0, True), (None, False)], ids=["rerun", "scheduled run"])
def test_slot_that_came_due_just_before_a_takeover_is_lost_only_behind_a_requested_run(rerun_of, is_lost):
    record = run(M, "running", rerun_of, attempt=2, started_ms=3 * M + 5, past=(FIRST_ATTEMPT,))
    state = job(record, since=0, skipped=[3 * M, "overlap", 1], due=4 * M)
    assert lost_overlaps.unlisted_slot_ms(state, MINUTELY, None) == (3 * M if is_lost else None)


def test_rerun_after_the_last_slot_displaces_nothing():
    assert displaced.slots_of_unfinished_runs(job(run(NOW, "running", rerun_of=8 * M)), ONE_OFF) == set()


@pytest.mark.parametrize(
    ("state", "known_ms", "is_lost"),
    [
        (job(run(4 * M + 5, rerun_of=M), skipped=OVERLAP), None, True),
        (job(run(6 * M), skipped=OVERLAP), 5 * M, True),
        (job(run(6 * M), skipped=OVERLAP), 4 * M, False),
        (job(skipped=OVERLAP), None, False),
        (job(run(6 * M)), 5 * M, False),
        (job(run(4 * M + 5, rerun_of=M), skipped=OVERLAP, since=5 * M + 5), None, True),
        (job(run(3 * M + 5, rerun_of=M), skipped=OVERLAP, since=4 * M + 5, lost=[lost(4, 4, "busy")]), None, True),
        (job(run(3 * M + 5, rerun_of=M), skipped=OVERLAP, since=5 * M, lost=[lost(4, 4, "busy")]), None, True),
    ],
    ids=[
        "on record",
        "known to the instance",
        "another slot is known",
        "runs deleted",
        "no skip",
        "last slot of the old schedule",
        "first slot of the new schedule",
        "slot at the moment of the change",
    ],
)
def test_overlap_is_listed_as_lost_if_the_record_or_the_instance_knows_it_was_displaced(state, known_ms, is_lost):
    settlement = settle_lost_overlap(state, MINUTELY, known_ms, NOW)
    assert (settlement and settlement.skipped) == ([Skipped(5 * M, 5 * M, "busy", 1)] if is_lost else None)


@pytest.mark.parametrize(
    ("number", "runner", "is_known"), [(1, "web", True), (2, "web", False), (1, IMPORT_RUNNER, False)]
)
def test_slots_count_as_queued_only_if_the_record_shows_the_real_start_of_the_run(number, runner, is_known):
    slot_ms = TAKEN_OVER.slot_ms
    first = TAKEN_OVER.past[0]._replace(number=number, runner=runner, started_ms=slot_ms + M)
    not_taken_over = TAKEN_OVER._replace(past=(), attempt=number, runner=runner, started_ms=slot_ms + M)
    for record in (TAKEN_OVER._replace(past=(first,)), not_taken_over):
        assert backlog.backlog_times(record) == (range(slot_ms + 1, slot_ms + M + 1) if is_known else range(0))


@pytest.mark.parametrize(
    ("lease_end_ms", "schedule", "last_minute"),
    [(NOW + M, MINUTELY, 7), (NOW - 1, MINUTELY, 5), (NOW + M, Every(60, start=from_ms(20 * M)), 5)],
    ids=["live run", "dead run", "new schedule that has not begun"],
)
def test_rest_of_a_backlog_is_given_up_only_if_it_waits_for_a_live_run(lease_end_ms, schedule, last_minute):
    late_run = run(4 * M, "running", started_ms=7 * M + 5, lease_end_ms=lease_end_ms)
    state = job(late_run, skipped=OVERLAP, due=schedule.next_ms(5 * M))
    (given_up,) = settle_lost_overlap(state, schedule, None, NOW).skipped
    assert (given_up.first_ms, given_up.last_ms) == (5 * M, last_minute * M)
