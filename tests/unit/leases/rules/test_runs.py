"""Refused updates of a run, and the times at which its attempts held it."""

import pytest

from leaselib._leases.records import truncate_error
from leaselib._leases.rules import runs
from tests.support.records.job_states import NOW, M, run

RUNNING = run(M, "running", checkpoint="7")


def test_release_keeps_the_checkpoint_and_accepts_only_its_own_resend():
    released = runs.release(RUNNING, "token", None, NOW).record
    assert released.checkpoint == "7"
    assert [runs.release(released, token, None, NOW).accepted for token in ("token", "other")] == [True, False]


def test_missing_run_cannot_be_cancelled():
    assert not runs.cancel(None, "cancelled", NOW).accepted


def test_finish_shortens_a_long_error():
    error = "x" * 100_000
    assert runs.finish(RUNNING, "token", "failed", error, NOW).record.error == truncate_error(error) != error


def test_takeover_keeps_the_first_start():
    second = RUNNING._replace(attempt=2, started_ms=NOW, past=runs.extended_past(RUNNING))
    assert runs.first_start_ms(RUNNING) == runs.first_start_ms(second) == M


@pytest.mark.parametrize(
    ("lease_end_ms", "released", "last_ms"), [(NOW + 1, False, NOW), (5 * M, True, 5 * M), (5 * M, False, 4 * M)]
)
def test_run_is_held_until_now_or_its_release_or_its_last_heartbeat(lease_end_ms, released, last_ms):
    record = RUNNING._replace(lease_end_ms=lease_end_ms, released=released)
    assert runs.running_times(record, NOW) == [range(M + 1, last_ms + 1)]
