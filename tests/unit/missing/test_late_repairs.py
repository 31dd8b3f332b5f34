"""What a cancellation, a late success and the single call of a function without `ctx` mean for missing work."""

import pytest

from leaselib._jobs.missing import covering, edits, successes
from leaselib._leases.metadata import QUEUED_DEADLINE_MS, SINGLE_CALL_ID_PREFIX
from leaselib._leases.records import CANCELLED_PREFIX, IMPORT_RUNNER
from tests.support.records.job_states import NOW, M, job, lost, queued, run
from tests.unit.missing.failed_runs import BETWEEN, COVERING, EXTRA, ONCE, TAKEN_OVER, failed, review

SINGLE_CALL = f"request:{SINGLE_CALL_ID_PREFIX}a"


def cancelled(slot_ms, **fields):
    return failed(slot_ms, error=CANCELLED_PREFIX + "ann", **fields)


CASES = {
    "cancelled": ([failed(M), cancelled(2 * M)], {}, [M, 2 * M], 2 * M),
    "cancelled and covering": ([failed(M), cancelled(2 * M)], COVERING, [2 * M], 2 * M),
    "cancelled one-off": ([failed(M), cancelled(8 * M)], {"text": ONCE}, [8 * M], 8 * M),
    "failed one-off": ([failed(8 * M)], {"text": ONCE}, [8 * M], None),
    "rerun of a cancelled slot": (
        [cancelled(M), failed(BETWEEN, rerun_of=M), failed(NOW, rerun_of=2 * M)],
        {},
        [M, 2 * M],
        2 * M,
    ),
    "extra run of a covering job": ([EXTRA], COVERING, [], BETWEEN),
    "extra run after a covered failure": ([failed(M), run(2 * M), EXTRA], COVERING, [], BETWEEN),
    "extra run that was taken over": ([TAKEN_OVER], {"changed": 0}, [], BETWEEN),
    "recovered": ([failed(M), run(2 * M)], {}, [M], None),
    "failure no longer kept": ([run(M, "running")], {}, [], None),
}


@pytest.mark.parametrize("case", CASES)
def test_missing_slots_and_the_slot_of_the_last_error(case):
    runs, metadata, missing_ms, last_error_ms = CASES[case]
    found = review(*runs, **metadata)
    assert (found.open_slots(NOW), found.last_error_slot_ms()) == (missing_ms, last_error_ms)


def test_rerun_without_a_slot_takes_a_cancelled_one_only_as_the_last_error():
    assert review(cancelled(M)).latest_slot_ms(NOW) is None
    assert review(failed(M), cancelled(2 * M)).latest_slot_ms(NOW) == M


@pytest.mark.parametrize(
    ("runs", "metadata", "cancelled_ms"),
    [
        ([failed(M), cancelled(2 * M)], {}, {2 * M}),
        ([cancelled(M), failed(2 * M)], {}, {M}),
        ([cancelled(M), failed(BETWEEN, rerun_of=M)], {}, set()),
        ([cancelled(M), failed(BETWEEN, rerun_of=M), failed(NOW, rerun_of=2 * M)], {}, set()),
        ([cancelled(BETWEEN, rerun_of=2 * M)], {"lost": [lost(2, 3)]}, {2 * M}),
        ([run(3 * M)], {"lost": [lost(1, 1, "cancelled"), lost(2, 2, "failed")]}, {M}),
    ],
)
def test_last_try_decides_whether_a_slot_counts_as_cancelled(runs, metadata, cancelled_ms):
    assert review(*runs, **metadata).cancelled_slots() == cancelled_ms


@pytest.mark.parametrize(
    ("success", "metadata", "until_ms"),
    [
        (run(2 * M), {}, 2 * M),
        (run(2 * M, attempt=2, started_ms=4 * M), {}, 4 * M),
        (run(2 * M, started_ms=4 * M), {}, 2 * M),  # Its lease lapsed, but the call began earlier.
        (run(2 * M, attempt=2, started_ms=4 * M, runner=IMPORT_RUNNER), {}, 2 * M),
        (run(2 * M), {"done_until": 3 * M}, 3 * M),
    ],
)
def test_function_without_ctx_has_done_the_slots_before_its_last_successful_call(success, metadata, until_ms):
    assert review(failed(M), success, **metadata).done_until_ms == until_ms


def test_cancelled_rerun_does_not_change_where_the_next_repair_begins():
    found = review(failed(BETWEEN, rerun_of=M), cancelled(NOW, rerun_of=3 * M), lost=[lost(3, 3)])
    assert found.slot_of_last_failed_rerun_ms() == M


def test_export_keeps_the_cancelled_rerun_of_a_lost_slot():
    found = review(cancelled(BETWEEN, rerun_of=M), lost=[lost(1, 1)])
    assert found.portable_state().facts.failure_slots == [BETWEEN]


def test_pending_cancellation_has_not_ended_the_run():
    assert not cancelled(M)._replace(status="running").was_cancelled


def test_single_call_repairs_all_earlier_slots():
    request = {SINGLE_CALL: [QUEUED_DEADLINE_MS, BETWEEN, 3 * M]}
    assert review(failed(M), run(BETWEEN, rerun_of=3 * M), lost=[lost(2, 3)], **request).latest_slot_ms(NOW) is None


@pytest.mark.parametrize(
    ("last", "metadata", "changes"),
    [
        (failed(5 * M), {}, {}),
        (run(2 * M), {"failures": [M]}, {}),
        (run(5 * M), {}, {SINGLE_CALL: None}),
        (run(5 * M), {"failed": True, "failures": [6 * M]}, {SINGLE_CALL: None}),
        (run(5 * M), {"failed": True, "failures": [M]}, {SINGLE_CALL: None, "failed": None, "failures": None}),
    ],
)
def test_any_later_success_serves_a_queued_single_call(last, metadata, changes):
    state = job(**metadata, **{SINGLE_CALL: [QUEUED_DEADLINE_MS, None, 3 * M]})
    assert covering.cover(state, last, covers_missed=False) == changes


def test_late_success_withdraws_only_the_rerun_of_its_slot():
    assert successes.record_late_success(job(**queued(M), **queued(2 * M)), run(M), None, "each-slot") == {
        f"request:{M}": None
    }


def test_success_of_a_one_off_withdraws_its_queued_rerun_although_nothing_is_listed():
    state = job(text=ONCE, **queued(8 * M))
    assert covering.cover(state, run(NOW), covers_missed=False) == {f"request:{8 * M}": None}


def test_update_expects_the_time_of_the_lost_list_in_place_of_the_list():
    assert edits.guarded(job(lost=[lost(1, 1)], lost_at=M), {"lost": None, "lost_at": None}).expected == {"lost_at": M}


def test_single_call_that_names_no_slot_covers_nothing():
    state = job(failures=[M], **{SINGLE_CALL: [QUEUED_DEADLINE_MS, None, None]})
    assert covering.cover(state, run(5 * M), covers_missed=False) == {}


def test_cancelled_rerun_is_forgotten_once_its_slot_was_tried_again():
    found = review(failed(M), cancelled(BETWEEN, rerun_of=M), failed(BETWEEN + 1, rerun_of=M))
    assert found.changes == {"failures": [M, BETWEEN + 1]}


@pytest.mark.parametrize(
    ("metadata", "changes"),
    [
        ({}, {}),
        ({"failures": [M]}, {"done_until": 5 * M}),
        ({"failures": [M], "done_until": 4 * M}, {"done_until": 5 * M}),
        ({"failures": [M], "done_until": 6 * M}, {}),
    ],
)
def test_late_success_without_ctx_is_noted_if_it_is_the_latest_and_work_is_missing(metadata, changes):
    assert successes.record_late_success(job(**metadata), run(5 * M), None, "no-context") == changes


def test_late_success_with_ctx_does_not_mark_earlier_slots_as_done():
    assert successes.record_late_success(job(failures=[M]), run(5 * M), None, "each-slot") == {}
