"""What the record of a job says about its early start and its requests."""

import pytest

from leaselib._jobs.one_offs import early_starts, run_requests
from tests.support.records.job_states import NOW, ONE_OFF, M, job, queued, stored_job


@pytest.mark.parametrize(("moved_ms", "changes"), [(7 * M, {"early": [8 * M, 7 * M]}), (8 * M, {})])
def test_start_is_marked_as_early_only_if_it_moves_the_one_off(moved_ms, changes):
    assert early_starts.mark(stored_job(text=ONE_OFF.describe()), moved_ms) == changes


@pytest.mark.parametrize("is_paused", [False, True])
def test_queued_rerun_asks_for_no_takeover_during_a_pause(is_paused):
    assert run_requests.has_waiting_request(job(**queued(M)), NOW, is_paused=is_paused) == (not is_paused)
