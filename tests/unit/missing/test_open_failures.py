"""Which failed and lost slots still need a rerun, for each kind of job."""

import pytest

from leaselib import At
from leaselib._jobs.missing import covering, edits, failed_runs, reviewing
from leaselib._jobs.one_offs import run_requests
from leaselib._leases.formats.checkpoints import DISCARDED_PAYLOAD
from leaselib._leases.metadata import REPAIRED, REPETITION_ID_PREFIX, RunRequest
from leaselib._leases.records import IMPORT_RUNNER
from leaselib._leases.requests import ListRuns
from leaselib._leases.rules.jobs import with_changes
from leaselib._util.clock import from_ms
from tests.support.records.job_states import NOW, M, job, lost, queued, run, stored_job
from tests.unit.missing.failed_runs import BETWEEN, COVERING, EXTRA, ONCE, TAKEN_OVER, failed, review

# The one-off has failed at minute 8, and has the second of three tries at minute 10.
SECOND_TRY = [8 * M, 10 * M, 2, 3]

FAILURES = {
    "recurring": ([failed(M), failed(2 * M), run(3 * M)], {}, [M, 2 * M]),
    "recurring and running": ([failed(M), run(2 * M, "running")], {}, [M]),
    "stored and due": ([failed(M)], {"kind": stored_job, "due": 2 * M}, [M]),
    "covering": ([failed(M), EXTRA], COVERING, [M]),
    "covered": ([failed(M), run(2 * M)], COVERING, []),
    "one-off tried twice": ([failed(M), failed(8 * M)], {"kind": stored_job, "text": ONCE}, [8 * M]),
    "one-off put again": ([failed(M)], {"kind": stored_job, "text": ONCE, "due": 8 * M}, []),
    "one-off in code and due": ([failed(8 * M)], {"text": ONCE, "due": 8 * M}, [8 * M]),
    "one-off running": ([failed(M), run(8 * M, "running")], {"text": ONCE}, []),
    "one-off failed after its success": ([run(8 * M), failed(9 * M)], {"text": ONCE}, [9 * M]),
    "one-off repeated in vain": ([run(8 * M + 1), failed(9 * M, rerun_of=8 * M)], {"text": ONCE}, []),
    "one-off that used to recur": ([failed(M), run(2 * M), failed(9 * M, reason="manual")], {"text": ONCE}, [M]),
    "only an extra run": ([EXTRA], {}, []),
}


@pytest.mark.parametrize("case", FAILURES)
def test_failed_slots_that_need_a_rerun(case):
    runs, metadata, expected = FAILURES[case]
    assert review(*runs, **metadata).open_slots(NOW) == expected


@pytest.mark.parametrize(
    ("second", "metadata", "is_slot"),
    [
        (EXTRA, {}, False),
        (TAKEN_OVER, {}, False),
        (failed(BETWEEN, rerun_of=2 * M), {}, True),
        (failed(5 * M, reason="takeover"), {}, True),
        (failed(5 * M, reason="manual", runner=IMPORT_RUNNER), {}, True),
        (TAKEN_OVER._replace(reason="manual", runner=IMPORT_RUNNER), {}, False),
        (TAKEN_OVER, {"text": "Custom()"}, False),
        (TAKEN_OVER, {"changed": 6 * M}, False),
        (TAKEN_OVER._replace(run_input=None), {}, True),
    ],
)
def test_failure_stands_for_a_slot_unless_it_is_known_to_be_extra(second, metadata, is_slot):
    assert (second in review(failed(M), second, **metadata).open_failures) == is_slot


def test_failed_rerun_stays_listed_after_a_later_success():
    assert review(failed(BETWEEN, rerun_of=M), run(6 * M)).open_slots(NOW) == [M]


def test_failed_reruns_are_kept_for_slots_that_nothing_else_lists():
    reruns = failed(BETWEEN, rerun_of=M), failed(BETWEEN + 1, rerun_of=2 * M)
    assert review(*reruns).open_slots(NOW) == [M, 2 * M]
    with_deleted_original = review(*reruns, failures=[M, BETWEEN, BETWEEN + 1])
    assert with_deleted_original.open_slots(NOW) == [M, 2 * M]


def test_failure_that_is_also_lost_is_kept_but_reported_once():
    found = review(failed(M), failed(2 * M), lost=[lost(1, 1)])
    assert (found.changes, found.failed_slots_to_show(NOW)) == ({}, [2 * M])


def test_export_omits_closed_failures_except_those_of_a_waiting_one_off():
    assert review(failed(M), EXTRA).portable_state().facts.failure_slots == [M]
    assert review(failed(M), kind=stored_job, text=ONCE, due=8 * M).portable_state().facts.failure_slots == [M]
    assert review(failed(M), text=ONCE, due=8 * M).portable_state().facts.failure_slots == [M]


def test_history_is_read_after_an_extra_run_without_a_request():
    assert reviewing.reads(job(EXTRA, failures=[BETWEEN]), 50) == [ListRuns("job", 50)]
    assert reviewing.reads(job(failed(BETWEEN, rerun_of=M), failures=[BETWEEN]), 50) == reviewing.reads(job(), 50) == []


def test_job_without_failures_needs_no_review():
    assert not failed_runs.may_have_open_failures(job(run(M)))


def test_failure_under_an_old_release_counts():
    assert failed_runs.counts_as_failed(job(failed(M), text=None))
    assert not failed_runs.counts_as_failed(job(text=None))


def test_dismissing_a_slot_also_dismisses_failed_extra_runs():
    found = review(failed(M), EXTRA)
    assert edits.dismiss(found.state, found, "lost", NOW) == (None, 0)
    assert edits.dismiss(found.state, found, M, NOW)[0].changes == {
        "failures": None,
        "failed": None,
        "last_request": f"dismissed-{NOW}",
    }


def test_dismissing_a_slot_that_is_not_missing_changes_nothing():
    found = review(EXTRA)
    assert edits.dismiss(found.state, found, M, NOW) == (None, 0)


@pytest.mark.parametrize(
    ("runs", "due_ms"),
    [([failed(8 * M)], 11 * M), ([failed(8 * M), run(9 * M, "running")], None)],
    ids=["waiting", "running"],
)
def test_one_off_that_still_counts_as_failed_is_not_dismissed_while_a_try_can_do_its_work(runs, due_ms):
    found = review(*runs, kind=stored_job, text=ONCE, due=due_ms, failed=True)
    assert edits.dismiss(found.state, found, 8 * M, NOW) == (None, 0)


@pytest.mark.parametrize("counts_as_failed", [True, None])
def test_dismissing_a_lost_try_also_drops_the_failed_tries(counts_as_failed):
    metadata = {"retry": SECOND_TRY, "lost": [lost(10, 10)], "failed": counts_as_failed}
    found = review(failed(8 * M), kind=stored_job, text=ONCE, **metadata)
    facts = with_changes(found.state, edits.dismiss(found.state, found, 8 * M, NOW)[0].changes).facts
    assert (facts.missing_ranges, facts.failure_slots) == ([], [])


def test_dismissing_a_slot_from_when_a_one_off_recurred_leaves_the_one_off_listed():
    found = review(failed(M), failed(8 * M), kind=stored_job, text=ONCE)
    facts = with_changes(found.state, edits.dismiss(found.state, found, M, NOW)[0].changes).facts
    assert (facts.failure_slots, facts.has_failed) == ([8 * M], True)


@pytest.mark.parametrize(
    ("request_id", "covers_missed", "slot_ms"), [("a", True, None), ("a", False, M), (REPETITION_ID_PREFIX, True, M)]
)
def test_only_the_repair_of_a_covering_job_becomes_an_extra_run(request_id, covers_missed, slot_ms):
    assert (
        run_requests.as_served(request_id, RunRequest(NOW, None, M), covers_missed=covers_missed).rerun_of_ms == slot_ms
    )


def test_extra_run_that_serves_a_request_counts_as_its_rerun():
    assert run_requests.slots_being_rerun(job(run(BETWEEN, "running"), **queued(M, BETWEEN)), NOW) == {M}


def test_success_covers_only_earlier_work():
    state = stored_job(lost=[lost(1, 1)], failures=[2 * M, 6 * M], **queued(M), **queued(6 * M))
    changes = covering.cover(state, run(5 * M), covers_missed=True)
    assert changes == {"lost": None, "lost_at": None, f"request:{M}": None, "failures": [6 * M]}


@pytest.mark.parametrize(
    ("state", "last"),
    [
        (stored_job(failures=[M]), failed(5 * M)),
        (stored_job(failures=[M]), run(5 * M, rerun_of=2 * M)),
        (stored_job(**queued(None)), run(5 * M)),
        (job(failures=[M], **COVERING), run(5 * M)),
    ],
    ids=["failure", "rerun", "queued extra run", "failure kept for its traceback"],
)
def test_run_that_covers_nothing_changes_nothing(state, last):
    assert covering.cover(state, last, covers_missed=True) == {}


def test_later_success_covers_the_lost_slot_of_a_one_off():
    assert not review(run(9 * M, reason="manual"), text=ONCE, lost=[lost(8, 8)]).needs(8 * M, NOW)


def test_success_before_a_lost_try_does_not_cover_it():
    found = review(run(9 * M, reason="manual"), kind=stored_job, text=ONCE, retry=SECOND_TRY, lost=[lost(10, 10)])
    assert found.needs(10 * M, NOW)


def test_success_covers_a_lost_one_off_in_code_that_has_the_name_of_a_deleted_job_with_tries():
    assert not review(run(NOW, reason="manual"), text=ONCE, retry=SECOND_TRY, lost=[lost(8, 8)]).needs(8 * M, NOW)


def test_later_success_drops_a_failed_extra_run():
    assert review(EXTRA, run(6 * M)).failures == []


def test_failed_extra_run_does_not_cover_the_lost_slot_of_a_one_off():
    state = job(text=ONCE, lost=[lost(8, 8)])
    assert covering.cover(state, failed(9 * M, reason="manual"), covers_missed=False) == {}


@pytest.mark.parametrize(
    ("moved_to_ms", "success", "is_covered"),
    [
        (9 * M, run(9 * M), True),
        (9 * M, run(NOW, rerun_of=9 * M), True),
        (9 * M, run(7 * M), False),
        (9 * M, run(NOW, rerun_of=7 * M), False),
        (7 * M, run(7 * M), False),
    ],
    ids=["new time", "rerun of the new time", "earlier time", "rerun of an earlier time", "before the loss"],
)
def test_lost_time_in_code_is_covered_only_by_a_success_for_a_later_time(moved_to_ms, success, is_covered):
    override = [At(from_ms(moved_to_ms)).describe(), M, "ann", ""]
    state = job(text=ONCE, schedule=override, lost=[lost(8, 8)])
    assert covering.cover(state, success, covers_missed=False) == (
        {"lost": None, "lost_at": None} if is_covered else {}
    )


@pytest.mark.parametrize(("rerun_of", "reason"), [(M, REPAIRED), (2 * M, "missed")])
def test_discard_closes_the_last_skip_only_if_that_is_its_own_slot(rerun_of, reason):
    discarded = failed(BETWEEN, rerun_of=rerun_of, checkpoint=DISCARDED_PAYLOAD)
    assert review(discarded, skipped=[M, "missed", 1]).state.facts.last_skip.reason == reason


@pytest.mark.parametrize(("metadata", "reason"), [({"text": ONCE}, REPAIRED), ({"due": 9 * M}, "missed")])
def test_dismissal_closes_the_last_skip_only_if_that_is_the_schedules_last_slot(metadata, reason):
    found = review(run(M), lost=[lost(8, 8)], skipped=[8 * M, "missed", 1], **metadata)
    facts = with_changes(found.state, edits.dismiss(found.state, found, "lost", NOW)[0].changes).facts
    assert (facts.missing_ranges, facts.last_skip.reason) == ([], reason)
