"""What the record of a job says about its time, its early start, its tries and its requests."""

import pytest

from leaselib import At
from leaselib._jobs.definitions.registry import StoredDefinition
from leaselib._jobs.definitions.slots import is_waiting_one_off_in_code
from leaselib._jobs.one_offs import early_starts, later_tries, run_requests
from leaselib._jobs.one_offs.later_tries import RetryPolicy, Step, next_step
from leaselib._leases.metadata import LaterTry
from leaselib._leases.run_input import RunInput
from leaselib._util.clock import from_ms
from tests.support.records.job_states import MINUTELY, NOW, ONE_OFF, M, job, queued, run, stored_job

MOVED = At(from_ms(7 * M))
STORED_TRY = {"retry": [8 * M, 12 * M, 2, 3], "due": 12 * M}
DEFINITION = StoredDefinition("send", ONE_OFF.describe(), {}, {})
THIRD_TRY = LaterTry(9 * M, 10 * M, 3, 5)
WITH_CHECKPOINT = {"retry": list(THIRD_TRY), **later_tries.keeping_checkpoint(THIRD_TRY, DEFINITION, '"page 2"')}


def run_of_one_off(slot_ms, **run_input):
    return run(slot_ms, "running")._replace(run_input=RunInput(definition=DEFINITION.encode(), **run_input).encode())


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


def test_early_start_is_kept_if_it_only_drops_the_fraction_of_a_second():
    state = stored_job(text=ONE_OFF.describe(), early=[8 * M + 500, 8 * M])
    original = StoredDefinition("send", At(from_ms(8 * M + 500)).describe(), {}, {})
    assert early_starts.moved_time(state, original, None) == ONE_OFF


@pytest.mark.parametrize(("slot_ms", "time_ms"), [(7 * M, None), (9 * M, 8 * M)])
def test_extra_run_does_the_work_of_a_one_off_only_after_its_time(slot_ms, time_ms):
    assert later_tries.one_off_time_ms(run_of_one_off(slot_ms, is_extra=True)) == time_ms


@pytest.mark.parametrize(
    ("record", "number", "checkpoint"),
    [
        (run_of_one_off(9 * M), 2, '"page 2"'),
        (run_of_one_off(10 * M), 3, '"page 2"'),
        (run_of_one_off(NOW), 1, None),
        (run_of_one_off(NOW, rerun_of_ms=10 * M), 1, None),
    ],
    ids=["failed try", "stored try", "new time", "rerun"],
)
def test_stored_try_gives_its_number_and_checkpoint_to_no_other_run(record, number, checkpoint):
    state = stored_job(record, text=ONE_OFF.describe(), **WITH_CHECKPOINT)
    assert later_tries.number_for_handler(state, record.slot_ms) == number
    assert later_tries.checkpoint_of_run(state, record) == checkpoint


def test_checkpoint_is_ignored_without_its_try_or_a_readable_definition():
    assert later_tries.checkpoint_for_try(stored_job(**WITH_CHECKPOINT | {"retry": None}), DEFINITION) is None
    assert later_tries.checkpoint_for_try(stored_job(**WITH_CHECKPOINT), None) is None
