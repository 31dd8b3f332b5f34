"""Puts and deletions of stored jobs in unusual states."""

import pytest

from leaselib import At, Every, overview
from leaselib._model.registry import StoredDefinition
from leaselib._model.slots import only_moves_the_start
from leaselib._operations.stored_jobs.put_planning import keep_exact_time, plan_delete, plan_put
from leaselib._util.clock import from_ms
from tests.support.job_records import HOUR, START
from tests.support.job_states import NOW, ONE_OFF, M, queued, stored_job

LATER = At(START + HOUR)


def test_moved_one_off_keeps_the_failures_from_when_it_recurred():
    state = stored_job(text=ONE_OFF.describe(), failures=[M, 8 * M])
    moved = StoredDefinition("send", At(from_ms(20 * M)).describe(), {}, {})
    assert plan_put(state, moved, 0, "2", NOW).changes["failures"] == [M]


def test_deletion_leaves_the_request_of_a_caller_whose_run_has_started():
    changes = plan_delete(stored_job(**{"request:caller": [NOW, 9 * M, None]}, **queued(M, 9 * M)), NOW).changes
    assert [key for key in changes if key.startswith("request:")] == [f"request:{M}"]


def test_finished_recurring_job_can_become_a_one_off():
    one_off = StoredDefinition("send", ONE_OFF.describe(), {}, {})
    assert keep_exact_time(stored_job(), one_off) == one_off


def test_job_can_have_no_retention(scripted):
    scripted.store.put_job("job", "remind", LATER, retention=0)
    assert scripted.store.get_job("job").retention == 0


@pytest.mark.parametrize(("seconds_later", "has_lost_slots"), [(1, False), (5, True)])
def test_start_that_is_put_off_loses_no_slot_unless_a_second_one_has_come(scripted, seconds_later, has_lost_slots):
    scripted.store.put_job("job", "remind", Every(3, start=scripted.now))
    scripted.sleep(seconds_later)
    scripted.store.put_job("job", "remind", Every(3, start=scripted.now))
    assert ("lost" in scripted.metadata("job")) == has_lost_slots


@pytest.mark.parametrize(("moved_by_s", "lost"), [(10, []), (11, [START]), (8 * 3_600, [START])])
def test_due_first_slot_is_listed_as_lost_unless_its_start_moves_by_only_a_moment(scripted, moved_by_s, lost):
    scripted.store.put_job("job", "remind", Every(days=1, start=START))
    scripted.set_time(0, 0, moved_by_s)
    scripted.store.put_job("job", "remind", Every(days=1, start=scripted.now))
    assert [slots.first for slots in overview(scripted.store)[0].lost] == lost


@pytest.mark.parametrize(
    ("state", "new_due_ms"),
    [(stored_job(), NOW), (stored_job(due=NOW), None), (stored_job(text="Custom()", due=NOW - 1), NOW)],
)
def test_start_is_not_merely_delayed_if_either_first_slot_is_unknown(state, new_due_ms):
    assert not only_moves_the_start(state, new_due_ms, NOW)
