"""Which reruns a bulk repair queues, and why it leaves others out."""

import pytest

from leaselib._model.fleet import Fleet
from leaselib._model.metadata import QUEUED_DEADLINE_MS, run_requests_of
from leaselib._model.missing import reviewing
from leaselib._model.missing.work import MissingWork
from leaselib._model.rules.jobs import with_changes
from leaselib._operations.repair.job_plan import plan_job
from leaselib._operations.repair.job_repair import JobRepair
from leaselib._operations.repair.older_flags import select_work
from leaselib._operations.repair.queueing import MAX_QUEUED_RERUNS, MIN_RETENTION_MS, plan_drop, plan_queue
from tests.support.job_states import NOW, ONE_OFF, M, job, lost, queued, registered, run, stored_job

HISTORY = [run(M, "failed"), run(2 * M, "failed"), run(9 * M, "failed", rerun_of=4 * M)]
UNKNOWN = [0, 9, "missed", 3, "Custom()"]
OLD_FAILURES = [5 * M, 6 * M, "failed", 2]
FULL = range(1, MAX_QUEUED_RERUNS + 1)
FULL_QUEUE = {key: request for slot_ms in FULL for key, request in queued(slot_ms).items()}


@pytest.mark.parametrize(
    ("selected", "state", "minutes", "cause"),
    [
        ("failed", job(failed=True, failures=[M], expires=NOW), [1], None),
        ("failed", job(failed=True, failures=[M, 2 * M]), [2], "earlier"),
        ("failed", job(failed=True, text=ONE_OFF.describe()), [8], None),
        ("failed", job(failed=True, failures=[M], **queued(M)), [], "queued"),
        ("failed", job(run(NOW, "running"), failed=True, failures=[M]), [], "running"),
        ("failed", job(failed=True, failures=[3 * M]), [], "deleted"),
        ("failed", job(failures=[M]), [], None),
        ("failures", job(failures=[2 * M, M, 9 * M], **queued(4 * M)), [1, 2], None),
        ("failures", job(text=ONE_OFF.describe()), [8], None),
        ("failures", job(failures=[3 * M]), [], "deleted"),
        ("failures", job(failures=[M], removed=NOW), [], "removed"),
        ("failures", stored_job(text=ONE_OFF.describe(), due=8 * M, failures=[M]), [], "waiting"),
        ("failures", job(failures=[M], lost=[OLD_FAILURES, lost(7, 7)]), [1, 5, 6], None),
        ("failures", job(failures=[9 * M], lost=[lost(4, 4, "failed")]), [4], None),
        ("failures", job(run(NOW, "running"), failed=True, failures=[3 * M]), [], "running"),
        ("lost", job(), [], None),
        ("lost", job(lost=[OLD_FAILURES, lost(7, 7)]), [7], None),
        ("lost", job(lost=[lost(1, 3)], **registered(covers_missed=True)), [3], None),
        ("lost", job(lost=[lost(3, 6)], failures=[M, 9 * M]), [5, 6, 3, 4], None),
        ("lost", job(lost=[lost(3, 3)], **queued(3 * M)), [], "queued"),
        ("lost", job(run(NOW, "running", 3 * M), lost=[lost(3, 3)]), [], "running"),
        ("lost", job(lost=[lost(1, MAX_QUEUED_RERUNS)]), FULL, None),
        ("lost", job(lost=[UNKNOWN, lost(1, 500)]), FULL, "limit"),
        ("lost", job(lost=[lost(3, 3)], **FULL_QUEUE), [], "limit"),
        ("lost", job(lost=[UNKNOWN, lost(3, 3)]), [3], "schedule"),
    ],
)
def test_older_flag_queues_the_slots_that_need_a_rerun(selected, state, minutes, cause):
    review = reviewing.review(state, HISTORY)
    repair = JobRepair(select_work(review, selected, Fleet([]), NOW))
    change = repair.next_change(review.work(NOW), NOW, is_last=True)
    repair.on_stored()
    slots_ms = [minute * M for minute in minutes]
    assert (repair.added, repair.left_out(NOW)) == (len(slots_ms), [cause] if cause else [])
    requests = list(run_requests_of(change.changes).values()) if change else []
    assert requests == [(QUEUED_DEADLINE_MS + turn, None, slot_ms) for turn, slot_ms in enumerate(sorted(slots_ms))]


@pytest.mark.parametrize(
    ("outcomes", "queue_length"),
    [
        ([], 3),
        (["failed"], 2),
        (["success"], 4),
        (["success", "success", "failed"], 4),
        (["success", "success", "failed", "failed", "success"], 4),
    ],
    ids=str,
)
def test_queue_of_a_repair_grows_only_with_successes_in_a_row(outcomes, queue_length):
    state = job(lost=[lost(minute, minute) for minute in range(1, 21)], **registered())
    repair = JobRepair(plan_job(reviewing.review(state, []), Fleet([]), 40 * M))

    def poll(state):
        for _ in range(2):  # The second poll finds the reruns of the first still queued.
            if change := repair.next_change(MissingWork(state), 40 * M, is_last=False):
                state = with_changes(state, change.changes)
                repair.on_stored()
        return state

    state = poll(state)
    for number, status in enumerate(outcomes):
        requests = run_requests_of(state.metadata)
        slot_ms, key = min((request.rerun_of_ms, key) for key, request in requests.items())
        still_lost = [entry for entry in state.metadata["lost"] if entry[0] != slot_ms or status == "failed"]
        state = with_changes(state, {f"request:{key}": None, "lost": still_lost})
        state = poll(state._replace(newest=run(39 * M + number, status, slot_ms)))
    assert len(run_requests_of(state.metadata)) == queue_length


@pytest.mark.parametrize(
    ("before_ms", "after_ms"),
    [(None, None), (NOW, NOW + MIN_RETENTION_MS), (9 * MIN_RETENTION_MS, 9 * MIN_RETENTION_MS)],
)
def test_queued_rerun_extends_a_retention_but_never_shortens_it(before_ms, after_ms):
    assert plan_queue(stored_job(expires=before_ms), [M], NOW).changes.get("expires") == after_ms


def test_queueing_is_guarded_against_edits_and_other_requests():
    changes, expected = plan_queue(stored_job(expires=NOW, last_request="a"), [M], NOW)
    assert expected == {"version": "1", "removed": None, "expires": NOW, "last_request": "a"}
    assert list(run_requests_of(changes)) == [changes["last_request"]]


def test_only_reruns_that_have_not_started_are_dropped():
    assert plan_drop(job(**queued(1), **queued(2, NOW)), NOW) == ({"request:1": None}, queued(1))
    assert plan_drop(job(**queued(2, NOW)), NOW) is None
