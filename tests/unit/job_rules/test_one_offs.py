"""What the record of a job says about its time, its early start, its tries and its requests."""

import pytest

from leaselib import At
from leaselib._jobs.definitions.registry import StoredDefinition
from leaselib._jobs.definitions.slots import is_waiting_one_off_in_code
from leaselib._jobs.one_offs import early_starts, run_requests
from leaselib._jobs.one_offs.later_tries import RetryPolicy, Step, next_step
from leaselib._util.clock import from_ms
from tests.support.records.job_states import MINUTELY, NOW, ONE_OFF, M, job, queued, run, stored_job

MOVED = At(from_ms(7 * M))
STORED_TRY = {"retry": [8 * M, 12 * M, 2, 3], "due": 12 * M}


@pytest.mark.parametrize(("moved_ms", "changes"), [(7 * M, {"early": [8 * M, 7 * M]}), (8 * M, {})])
def test_start_is_marked_as_early_only_if_it_moves_the_one_off(moved_ms, changes):
    assert early_starts.mark(stored_job(text=ONE_OFF.describe()), moved_ms) == changes


@pytest.mark.parametrize("is_paused", [False, True])
def test_queued_rerun_asks_for_no_takeover_during_a_pause(is_paused):
    assert run_requests.has_waiting_request(job(**queued(M)), NOW, is_paused=is_paused) == (not is_paused)


@pytest.mark.parametrize(
    ("current", "wanted", "expected"), [(MOVED, ONE_OFF, MOVED), (MINUTELY, ONE_OFF, MOVED), (MOVED, MINUTELY, None)]
)
def test_early_start_affects_only_a_put_for_the_original_time(current, wanted, expected):
    state = stored_job(text=current.describe(), early=[8 * M, 7 * M])
    assert early_starts.moved_time(state, StoredDefinition("send", wanted.describe(), {}, {}), None) == expected


@pytest.mark.parametrize(("slot_ms", "waits"), [(7 * M, True), (8 * M, False)])
def test_one_off_in_code_waits_until_its_own_slot_has_started(slot_ms, waits):
    assert is_waiting_one_off_in_code(job(run(slot_ms), text=ONE_OFF.describe(), due=8 * M)) == waits


@pytest.mark.parametrize(
    ("status", "error", "metadata", "step"),
    [
        ("running", None, {}, Step.STORE_TRY),
        ("running", "cancelled by ann", {}, Step.NOTHING),
        ("failed", "OSError: 451", STORED_TRY, Step.NOTHING),
        ("failed", "cancelled by ann", STORED_TRY, Step.WITHDRAW_TRY),
    ],
)
def test_cancelled_run_gets_no_further_try(status, error, metadata, step):
    state = stored_job(run(8 * M, status, error=error), text=ONE_OFF.describe(), **metadata)
    assert next_step(state, run(8 * M, "running"), ONE_OFF, RetryPolicy(3, M), None) == step
