"""How a restore, an edit and a review change the work that a job has in doubt."""

import pytest

from leaselib import At
from leaselib._jobs.missing import doubt
from leaselib._leases.metadata import REPAIRED, Doubt, MissingRange
from leaselib._util.clock import from_ms
from tests.support.records.job_states import MINUTELY, NOW, ONE_OFF, M, job, run, stored_job
from tests.unit.missing.failed_runs import ONCE, failed, review

RESTORED = 8 * M + 30_000
PAUSE = [None, M, "ann", ""]
RETENTION = 30 * 86_400_000


def missed(minute):
    return MissingRange(minute * M, minute * M, "missed", 1)


def in_doubt(*minutes, due_ms=None):
    """Return the metadata of a job that has the slots at these minutes in doubt. With `due_ms`, the job is held."""
    return {"doubt": Doubt(RESTORED, due_ms, tuple(map(missed, minutes))).encode()}


@pytest.mark.parametrize(
    ("state", "is_in_doubt"),
    [
        (stored_job(text=ONCE, since=M, **in_doubt(8)), True),
        (stored_job(text=ONCE, since=NOW, **in_doubt(8)), False),
        (job(text=ONCE, since=NOW, **in_doubt(8)), True),
        (job(text=None, removed=NOW, **in_doubt(8)), False),
        (job(since=M, removed=NOW, **in_doubt(8)), True),
    ],
    ids=["restored", "put for a new time", "new time in code", "deleted", "hidden"],
)
def test_doubt_that_an_older_release_has_left_behind_is_ignored(state, is_in_doubt):
    assert (doubt.of_job(state) is not None) == is_in_doubt


@pytest.mark.parametrize(("reason", "afterwards"), [("missed", REPAIRED), ("paused", "paused")])
def test_restore_closes_the_last_skip_only_if_it_counts_as_missing_work(reason, afterwards):
    found = review(run(M), kind=stored_job, text=ONCE, skipped=[8 * M, reason, 1])
    assert doubt.hold(found, None, Doubt(NOW)).facts.last_skip.reason == afterwards


@pytest.mark.parametrize(("last_run", "expires_ms"), [(failed(8 * M), None), (run(8 * M), 60 * M)])
def test_finished_job_is_kept_for_the_review_only_if_it_has_work_in_doubt(last_run, expires_ms):
    found = review(last_run, kind=stored_job, text=ONCE, expires=60 * M)
    assert doubt.hold(found, None, Doubt(NOW)).facts.expires_ms == expires_ms


@pytest.mark.parametrize(
    ("metadata", "schedule", "keys"),
    [
        ({}, MINUTELY, {"paused"}),
        ({"paused": PAUSE}, MINUTELY, None),
        ({"keep": M}, MINUTELY, None),
        ({}, ONE_OFF, {"paused", "doubt"}),
        ({}, At(from_ms(RESTORED)), None),
        ({"since": M}, ONE_OFF, None),
    ],
    ids=["new", "paused", "has run", "new one-off", "one-off after the restore", "registered one-off"],
)
def test_first_load_changes_only_a_job_whose_runs_the_restore_may_have_forgotten(metadata, schedule, keys):
    change = doubt.plan_first_load(job(text=None, **metadata), schedule, RESTORED)
    assert (change and {key for key, value in change.changes.items() if value is not None}) == keys


@pytest.mark.parametrize("text", ["Custom()", None, ONCE])
def test_only_the_due_slot_is_in_doubt_unless_the_schedule_is_known_to_recur(text):
    assert doubt.slots_between(text, 9 * M, NOW) == [missed(9)]


@pytest.mark.parametrize(
    "state",
    [job(**in_doubt(8)), job(text=None, removed=M, **in_doubt(8)), stored_job(text=ONCE, since=NOW, **in_doubt(8))],
    ids=["job in code", "deleted job", "outdated doubt"],
)
def test_put_inherits_no_doubt_from_an_earlier_job(state):
    for has_new_schedule in (False, True):
        assert doubt.after_edit(state, NOW, has_new_schedule=has_new_schedule, has_new_call=False) is None


@pytest.mark.parametrize(
    ("metadata", "spans"),
    [
        (in_doubt(8, due_ms=9 * M), [(8 * M, 8 * M), (9 * M, 10 * M)]),
        (in_doubt(8, due_ms=9 * M) | {"paused": PAUSE}, [(8 * M, 8 * M)]),
        (in_doubt(8) | {"due": 11 * M}, [(8 * M, 8 * M)]),
    ],
    ids=["held", "held and paused", "released"],
)
def test_new_schedule_puts_the_slots_in_doubt_that_only_the_hold_has_stopped(metadata, spans):
    found = doubt.after_edit(stored_job(**metadata), NOW, has_new_schedule=True, has_new_call=False)
    assert [(entry.first_ms, entry.last_ms) for entry in found.slots] == spans
    assert found.due_ms is None


@pytest.mark.parametrize(
    ("state", "runs", "has_failed"),
    [
        (stored_job(text=ONCE, **in_doubt(8)), [], True),
        (stored_job(text=ONCE, **in_doubt(8)), [run(8 * M)], False),
        (stored_job(text=ONCE, **in_doubt(1, due_ms=8 * M)), [], False),
        (stored_job(**in_doubt(8)), [], False),
    ],
    ids=["one-off", "one-off that has succeeded", "held one-off", "recurring"],
)
def test_release_of_a_slot_fails_only_a_one_off_that_will_not_run_and_has_not(state, runs, has_failed):
    assert doubt.decide_slots(state, None, runs, NOW, release=True).facts.has_failed == has_failed


@pytest.mark.parametrize("release", [False, True])
@pytest.mark.parametrize(
    ("build", "metadata", "expires"),
    [
        (stored_job, in_doubt(8), True),
        (stored_job, in_doubt(7, 8), False),
        (stored_job, in_doubt(8, due_ms=9 * M), False),
        (stored_job, in_doubt(8) | {"due": 11 * M}, False),
        (job, in_doubt(8), False),
    ],
    ids=["finished", "another slot in doubt", "held", "released", "in code"],
)
def test_retention_of_a_finished_stored_job_begins_with_its_last_decision(build, metadata, expires, release):
    decided = doubt.decide_slots(build(retention=RETENTION, **metadata), 8 * M, [], NOW, release=release)
    assert decided.facts.expires_ms == (NOW + RETENTION if expires else None)


@pytest.mark.parametrize(
    ("text", "newest", "due_ms"),
    [
        (ONCE, run(8 * M), None),
        (ONCE, failed(9 * M, reason="manual"), 8 * M),
        (ONCE, run(7 * M), 8 * M),
        ("every 1 min", run(8 * M), 11 * M),
    ],
    ids=["one-off that has succeeded", "failed extra run", "success for an earlier time", "recurring"],
)
def test_released_job_is_due_unless_it_is_a_one_off_that_has_succeeded(text, newest, due_ms):
    state = stored_job(newest, text=text, **in_doubt(due_ms=8 * M))
    assert doubt.release_job(state, None, NOW).facts.due_ms == due_ms


@pytest.mark.parametrize("metadata", [{}, in_doubt(8)])
def test_release_changes_nothing_of_a_job_that_is_not_held(metadata):
    state = stored_job(due=9 * M, **metadata)
    assert doubt.release_job(state, None, NOW) == state
