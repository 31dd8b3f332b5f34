"""Gaps are shown only where the history proves that a slot has no run."""

import pytest

from leaselib._jobs.definitions.registry import StoredDefinition
from leaselib._leases.records import IMPORT_RUNNER, JobState, RunRecord
from leaselib._leases.run_input import RunInput
from leaselib._monitoring.reports.gaps import find_gaps
from leaselib._util.clock import to_ms
from tests.support.records import job_states

MINUTE_MS = 60_000
TRIMMED = {"ran": [0, 0]}


def run(minute, status="success", rerun_of=None, runner="a"):
    slot_ms = round(minute * MINUTE_MS)
    record = RunRecord(
        "job", slot_ms, status, 1, 0, "token", runner, 1, 1, slot_ms, False, "scheduled", slot_ms, slot_ms
    )
    return record._replace(run_input=RunInput(rerun_of and rerun_of * MINUTE_MS).encode()).to_run()


def gaps(runs, **metadata):
    """Return the first and last minute of each gap of a minutely job, at minute 10.9."""
    state = JobState("job", metadata={"imported_schedule": "every 1 min", "due": 11 * MINUTE_MS, **metadata})
    found = find_gaps(state, runs, round(10.9 * MINUTE_MS))
    return [(to_ms(gap.first) // MINUTE_MS, to_ms(gap.last) // MINUTE_MS) for gap in reversed(found)]


def stored(schedule):
    return {"version": "1", "stored": StoredDefinition("send", schedule, {}, {}).encode()}


@pytest.mark.parametrize(("status", "expected"), [("success", [(2, 4), (6, 9)]), ("failed", [(2, 9)])])
def test_only_a_successful_rerun_fills_a_gap(status, expected):
    assert gaps([run(1), run(10), run(10.5, status, rerun_of=5)]) == expected


@pytest.mark.parametrize(
    "metadata",
    [
        {"schedule": ["every 1 min", 6 * MINUTE_MS, "ann", ""]},
        {"changed": 6 * MINUTE_MS},
        {"since": 6 * MINUTE_MS, **stored("every 1 min")},
    ],
)
def test_schedule_has_no_gaps_before_it_applied(metadata):
    assert gaps([run(1), run(10)], **metadata) == [(6, 9)]


def test_runs_that_an_export_omitted_are_no_gaps():
    assert gaps([run(1, runner=IMPORT_RUNNER), run(5, "failed", runner=IMPORT_RUNNER), run(10)]) == [(6, 9)]


def test_trimmed_runs_between_survivors_are_no_gaps():
    last_success, just_unlisted, kept = run(1), run(3, "failed"), run(5, "failed")
    runs = [last_success, just_unlisted, kept, run(6), run(7), run(10)]
    assert gaps(runs, failures=[5 * MINUTE_MS], **TRIMMED) == [(8, 9)]


def test_trimmed_runs_between_repaired_failures_are_no_gaps():
    failures = [run(1, "failed"), run(1.5, "failed", rerun_of=1), run(2, "failed"), run(3, "failed")]
    reruns = [run(10 + minute / 10, rerun_of=minute) for minute in (1, 2, 3)]
    assert gaps([*failures, run(5), run(6), run(7), run(10), *reruns], **TRIMMED) == [(8, 9)]


@pytest.mark.parametrize(("schedule", "expected"), [("at 1970-01-01T00:02:00Z", []), ("every 1 min", [(2, 10)])])
def test_pause_skips_recurring_slots_but_not_a_one_off(schedule, expected):
    assert gaps([run(1)], due=2 * MINUTE_MS, paused=[None, 90_000, "ann", ""], **stored(schedule)) == expected


def test_each_gap_says_why_its_slots_have_no_run():
    late = job_states.run(MINUTE_MS, started_ms=3 * MINUTE_MS, ended_ms=4 * MINUTE_MS)
    state = job_states.job(due=11 * MINUTE_MS, lost=[job_states.lost(6, 8, "busy")])
    found = find_gaps(state, [run(9), late.to_run()], job_states.NOW)
    skipped = (1, "skipped", "")
    assert {to_ms(gap.first) // MINUTE_MS: (gap.slot_count, gap.kind, gap.reason) for gap in found} == {
        2: skipped,
        3: (2, "overlap", "overlap"),
        5: skipped,
        6: (3, "lost", "busy"),
        10: skipped,
    }


@pytest.mark.parametrize(("overlap", "kind"), [("skip", "overlap"), ("allow", "skipped")])
def test_running_attempt_explains_gaps_unless_overlaps_are_allowed(overlap, kind):
    definition = StoredDefinition("send", "every 1 min", {}, {"overlap": overlap}).encode()
    state = job_states.stored_job(stored=definition, due=11 * MINUTE_MS)
    [gap] = find_gaps(state, [job_states.run(MINUTE_MS, "running").to_run()], 10 * MINUTE_MS)
    assert (gap.slot_count, gap.kind) == (9, kind)


def test_slots_that_may_still_run_after_a_pause_are_no_gaps():
    assert gaps([run(1)], due=5 * MINUTE_MS, paused=[5 * MINUTE_MS, 90_000, "ann", ""]) == [(2, 4)]


@pytest.mark.parametrize("runs", [[], [run(2)]])
def test_one_off_has_no_gaps(runs):
    assert gaps(runs, **stored("at 1970-01-01T00:02:00Z")) == []


def test_successful_reruns_show_where_the_history_is_complete():
    reruns = [run(5 + minute / 10, rerun_of=minute) for minute in (1, 2, 3)]
    assert gaps([*reruns, run(10)], **TRIMMED) == [(6, 9)]
