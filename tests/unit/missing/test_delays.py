"""Which slots a pause of all jobs keeps due, and which it settles at its end."""

import pytest

from leaselib import Every
from leaselib._jobs.definitions.effective_options import RecordedOptions
from leaselib._jobs.definitions.slots import schedule_of
from leaselib._jobs.missing import delays, failed_runs, settling
from leaselib._jobs.missing.settling import Inherited
from leaselib._jobs.missing.unsettled import passed_slot_ms
from leaselib._leases.records import IMPORT_RUNNER
from leaselib._util.clock import from_ms
from tests.support.records.job_states import MINUTELY, NOW, M, job, run, stored_job
from tests.unit.missing.failed_runs import ONCE

SINCE = 7 * M + 30_000
AHEAD = 60 * M
ENDS_AT_TEN = Every(60, end=from_ms(NOW)).describe()
OWN_PAUSE = [None, 9 * M + 30_000, "ann", ""]
EXTRA_RUN = run(10 * M + 5, reason="manual")


def pause_of_all(since_ms=SINCE, until_ms=None):
    return {"paused": [until_ms, since_ms, "ann", ""], "bulk_pause": [since_ms], "delayed_from": [since_ms, since_ms]}


def imported(slot_ms, **fields):
    return run(slot_ms, reason="manual", runner=IMPORT_RUNNER, **fields)


# Each case is a job's state, and the minute of the first delayed slot that its due time has passed.
PASSED = {
    "in code": (job(due=9 * M, **pause_of_all()), 8),
    "one-off in code": (job(text=ONCE, since=0, **pause_of_all()), 8),
    "unregistered": (job(**pause_of_all()), None),
    "stored": (stored_job(due=9 * M, **pause_of_all()), 8),
    "stored and finished": (stored_job(text=ENDS_AT_TEN, since=0, **pause_of_all()), None),
    "stored one-off with a later try": (stored_job(text=ONCE, due=9 * M, **pause_of_all()), None),
    "after an imported run": (job(imported(8 * M), due=10 * M, **pause_of_all()), 9),
    "before an imported rerun": (job(imported(9 * M + 5, rerun_of=M), due=10 * M, **pause_of_all()), 8),
    "before a run with the clock ahead": (job(run(AHEAD), due=AHEAD + M, **pause_of_all()), 8),
    "paused with the clock ahead": (job(due=AHEAD + M, **pause_of_all(AHEAD)), None),
}


@pytest.mark.parametrize("case", PASSED)
def test_delayed_slot_that_the_due_time_has_passed(case):
    state, minute = PASSED[case]
    assert passed_slot_ms(state, schedule_of(state), NOW) == (minute and minute * M)


@pytest.mark.parametrize("text", ["every 1 min", ONCE])
@pytest.mark.parametrize("build", [job, stored_job])
def test_instance_saves_and_ends_the_delay_of_every_job_but_a_stored_one_off(build, text):
    unsaved = build(text=text, due=8 * M, **pause_of_all() | {"delayed_from": None})
    ended = build(text=text, due=8 * M, **pause_of_all(until_ms=10 * M))
    saving = delays.preserve(unsaved, schedule_of(unsaved), NOW)
    ending = delays.end(ended, schedule_of(ended), 8 * M, NOW, has_limit=False)
    if build is stored_job and text == ONCE:
        assert (saving, ending) == (None, None)
    else:
        assert saving.changes["delayed_from"][0] == SINCE
        assert (ending.changes["paused"], ending.changes["delayed_until"]) == (None, 10 * M)


def test_corrected_due_time_keeps_the_start_of_a_delay():
    state = job(due=AHEAD, **pause_of_all())
    assert settling.correct_due_time(state, MINUTELY, 8 * M, NOW).changes == {"due": 8 * M}


# Each case is a job's state, and the first minute, last minute and reason of the slots that get no run.
ENDINGS = {
    "several slots": (job(due=8 * M), (8, 9, "missed")),
    "last slots of a stored job": (stored_job(text=ENDS_AT_TEN, due=8 * M), (8, 9, "missed")),
    "slot in a stored job's own pause": (stored_job(due=10 * M, paused=OWN_PAUSE), (10, 10, "paused")),
    "last slot in the own pause of a job in code": (
        job(text=ENDS_AT_TEN, due=10 * M, paused=OWN_PAUSE),
        (10, 10, "paused"),
    ),
    "slot of a stored job before an extra run": (stored_job(EXTRA_RUN, due=10 * M), (10, 10, "missed")),
    "last slot in code before an extra run": (job(EXTRA_RUN, text=ENDS_AT_TEN, due=10 * M), (10, 10, "missed")),
    "last slot of a stored job before an extra run": (stored_job(EXTRA_RUN, text=ENDS_AT_TEN, due=10 * M), None),
}


def settle(state, delay):
    first_ms = state.facts.due_ms
    return delays.settle_delayed(state, schedule_of(state), first_ms, delay, Inherited(), RecordedOptions(), NOW)


@pytest.mark.parametrize("case", ENDINGS)
def test_end_of_a_delay_settles_the_slots_that_cannot_be_caught_up(case):
    state, expected = ENDINGS[case]
    settlement = settle(state, range(SINCE, NOW))
    spans = settlement and [(span.first_ms / M, span.last_ms / M, span.reason) for span in settlement.skipped]
    assert spans == (expected and [expected])


def test_end_of_a_delay_settles_no_later_slot():
    assert settle(stored_job(text=ENDS_AT_TEN, due=10 * M, paused=OWN_PAUSE), range(SINCE, 9 * M)) is None


@pytest.mark.parametrize(
    ("metadata", "is_missed"),
    [
        ({"due": 8 * M}, True),
        (pause_of_all(), False),
        ({"due": 8 * M, "delayed_until": 10 * M}, False),
        ({"delayed_until": 10 * M}, True),
    ],
    ids=["never paused", "paused", "due after the pause", "not due after the pause"],
)
def test_overdue_one_off_in_code_is_missed_unless_a_pause_keeps_it_waiting(metadata, is_missed):
    assert failed_runs.missed_last_slot_ms(job(text=ONCE, **metadata), NOW) == (8 * M if is_missed else None)


@pytest.mark.parametrize("metadata", [{}, pause_of_all(), pause_of_all(until_ms=11 * M)])
def test_instance_ends_no_delay_before_its_pause_has_run_out(metadata):
    assert delays.end(job(due=8 * M, **metadata), MINUTELY, 8 * M, NOW, has_limit=False) is None
