"""The stages of run requests, and how the outcome of a rerun changes a job's record."""

import pytest

from leaselib import Every
from leaselib._jobs.missing import covering, failed_runs, reviewing
from leaselib._jobs.one_offs import run_requests
from leaselib._leases.metadata import QUEUED_DEADLINE_MS
from leaselib._leases.requests import GetRun, ListRuns
from tests.support.records.job_states import NOW, ONE_OFF, M, job, lost, queued, run, stored_job

ONCE = ONE_OFF.describe()


class Custom(Every):
    def describe(self):
        return "Custom()"


def failed(slot_ms, rerun_of=None):
    return run(slot_ms, "failed", rerun_of)


def test_each_request_is_in_one_stage_and_waiting_callers_go_first():
    callers = {"request:b": [NOW + 1, None, None], "request:a": [NOW, None, 5], "request:late": [NOW - 1, None, 6]}
    state = job(run(20, "running", 3), **queued(2), **queued(1), **queued(3, 20), **queued(4, 10), **callers)
    assert list(run_requests.pending(state, NOW)) == ["a", "b", "1", "2"]
    assert list(run_requests.queued(state, NOW)) == ["request:1", "request:2"]
    assert list(run_requests.ended(state)) == ["request:4"]
    assert run_requests.slots_being_rerun(state, NOW) == {1, 2, 3, 5}


def test_only_a_started_rerun_outlives_its_caller():
    assert run_requests.after_caller_left(20, 1) == (QUEUED_DEADLINE_MS, 20, 1)
    assert run_requests.after_caller_left(20, None) is None
    assert run_requests.after_caller_left(None, 1) is None


@pytest.mark.parametrize(
    ("state", "expected"),
    [
        (job(failed(2), failures=[1, 2]), [GetRun("job", 1)]),
        (job(last_request="1", **queued(1, 20), **queued(None, 30)), [GetRun("job", 20)]),
        (job(last_request="1", failures=[1]), [GetRun("job", 1), ListRuns("job", 50)]),
    ],
)
def test_history_is_read_only_for_failures_that_may_have_been_rerun(state, expected):
    assert reviewing.reads(state, 50) == expected


@pytest.mark.parametrize("response", [failed(NOW, 3 * M), None])
def test_slot_stays_lost_if_its_rerun_failed_or_was_deleted(response):
    review = reviewing.review(job(lost=[lost(1, 3)], skipped=[3 * M, "missed", 3], **queued(3 * M, NOW)), [response])
    assert review.changes == {f"request:{3 * M}": None}
    assert review.needs(3 * M, NOW)


def test_successful_rerun_is_recorded_once():
    request = {"request:caller": [NOW, NOW, 3 * M]}
    review = reviewing.review(
        job(run(NOW, rerun_of=3 * M), lost=[lost(1, 3)], skipped=[3 * M, "missed", 3], **request), []
    )
    assert review.changes == {"lost": [lost(1, 2)], "lost_at": 1, "skipped": [3 * M, "repaired", 3]}
    assert [review.needs(minute * M, NOW) for minute in (2, 3)] == [True, False]
    assert review.latest_slot_ms(NOW) == 2 * M
    assert reviewing.review(review.state, []).changes == {}


def test_instance_can_split_a_range_of_its_custom_schedule():
    state = job(run(NOW, rerun_of=2 * M), lost=[[M, 3 * M, "missed", 3, "Custom()"]], **queued(2 * M, NOW))
    assert "lost" not in reviewing.review(state, []).changes
    assert reviewing.review(state, [], Custom(60)).changes["lost"] == [lost(1, 1), lost(3, 3)]


FAILURES = {
    "no rerun": ([failed(1), failed(2)], {}, [1, 2]),
    "all repaired": ([failed(1), run(10, rerun_of=1)], {"failures": None, "failed": None}, []),
    "earlier repaired": ([failed(1), failed(2), run(10, rerun_of=1)], {"failures": [2]}, [2]),
    "latest repaired": ([failed(1), failed(2), run(10, rerun_of=2)], {"failures": [1], "failed": None}, [1]),
    "later slot still failed": ([failed(2), failed(10, 1), run(11, rerun_of=1)], {"failures": [2]}, [2]),
    "failed again": ([failed(1), failed(2), failed(10, 1), failed(11, 1)], {"failures": [1, 2, 11]}, [2, 1]),
    "each failed again": ([failed(1), failed(2), failed(10, 1), failed(11, 2)], {"failures": [1, 2, 11]}, [1, 2]),
    "failed again after a later success": (
        [failed(1), run(2), failed(10, 1), failed(11, 1)],
        {"failures": [1, 11]},
        [1],
    ),
    "only the rerun is kept": ([failed(1), failed(10, 2), failed(11)], {}, [1, 2, 11]),
    "listed as lost": ([failed(2 * M, M), failed(3 * M, M), failed(4 * M)], {"failures": [3 * M, 4 * M]}, [M, 4 * M]),
}


@pytest.mark.parametrize("case", FAILURES)
def test_record_keeps_the_failures_that_need_a_rerun(case):
    runs, changes, slots_ms = FAILURES[case]
    failures = [record.slot_ms for record in runs if record.status == "failed"]
    review = reviewing.review(job(*runs, since=0, failed=True, failures=failures, lost=[lost(1, 1)]), [runs])
    assert (review.changes, review.open_slots(NOW)) == (changes, slots_ms)


def test_failed_rerun_stands_in_for_a_deleted_failure():
    review = reviewing.review(job(failures=[1, 10, 11]), [None, failed(10, 1), failed(11)])
    assert (review.changes, review.open_slots(NOW)) == ({}, [1, 11])


@pytest.mark.parametrize(
    ("state", "expected"),
    [
        (job(failed(2), text=None, failures=[1]), [1, 2]),
        (job(run(2, "interrupted"), text=None), [2]),
        (job(failed(2), text=None, failures=[2]), [2]),
        (job(failed(2), text=None, since=0), []),
        (job(failed(2)), []),
        (job(failed(2, 1), text=None), []),
        (job(run(2), text=None), []),
    ],
)
def test_failure_from_before_outcomes_were_recorded_is_kept(state, expected):
    assert failed_runs.kept_failure_slots(state) == expected


@pytest.mark.parametrize(
    ("state", "is_missed"),
    [
        (stored_job(run(M), text=ONCE, skipped=[8 * M, "missed", 1]), True),
        (stored_job(text=ONCE, skipped=[8 * M, "paused", 1]), False),
        (job(due=9 * M, skipped=[8 * M, "missed", 1]), False),
        (job(text=ONCE), True),
        (job(text=ONCE, overdue_after=NOW - 8 * M), False),
        (job(text=ONCE, ran=[0, 0]), False),
        (job(run(8 * M), text=ONCE), False),
    ],
)
def test_last_slot_needs_a_rerun_if_it_can_no_longer_start(state, is_missed):
    review = reviewing.review(state, [])
    assert review.needs(8 * M, NOW) == is_missed
    assert review.latest_slot_ms(NOW) == (8 * M if is_missed else None)


@pytest.mark.parametrize("rerun_of", [None, 7 * M])
def test_one_off_for_a_past_time_covers_no_slot_that_was_lost_while_the_job_recurred(rerun_of):
    state = stored_job(text=ONCE, lost=[lost(7, 7), lost(9, 10)], **queued(9 * M))
    assert covering.cover(state, run(NOW, rerun_of=rerun_of), covers_missed=False) == {}


def test_slot_is_repaired_by_a_rerun_of_the_run_that_served_its_request():
    state = job(run(NOW + 1, rerun_of=NOW), lost=[lost(3, 3)], **queued(3 * M, NOW))
    assert not reviewing.review(state, [failed(NOW)]).needs(3 * M, NOW)


@pytest.mark.parametrize(
    "runs",
    [[run(NOW, rerun_of=2 * M)], [failed(NOW, 3 * M), run(NOW + 1, rerun_of=3 * M)]],
    ids=["continued rerun of another slot", "another rerun of the slot"],
)
def test_requested_slot_is_repaired_if_the_requests_run_or_another_run_of_the_slot_succeeds(runs):
    state = job(*runs, lost=[lost(3, 3)], **queued(3 * M, NOW))
    assert not reviewing.review(state, [runs]).needs(3 * M, NOW)


@pytest.mark.parametrize(("text", "expected"), [("every 1 min", [ListRuns("job", 50)]), (ONCE, [])])
def test_last_success_of_a_function_without_ctx_is_read_only_if_the_job_recurs(text, expected):
    state = job(run(8 * M, "running"), text=text, ignores_slot=True, lost=[lost(1, 1)])
    assert reviewing.reads(state, 50) == expected


def test_last_success_of_a_function_without_ctx_is_also_read_for_a_failed_slot():
    state = job(run(8 * M, "running"), ignores_slot=True, failures=[M])
    assert reviewing.reads(state, 50) == [GetRun("job", M), ListRuns("job", 50)]


def test_history_of_a_function_without_ctx_is_not_read_if_its_newest_run_has_succeeded():
    assert reviewing.reads(job(run(8 * M), ignores_slot=True, lost=[lost(1, 1)]), 50) == []
