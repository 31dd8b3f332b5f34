"""The times at which a slot would have been refused because an unfinished run was in its way."""

import pytest

from leaselib._engine.core.planner import overlapped_times
from leaselib._leases.records import PastAttempt, RunRecord
from tests.support.harness import spec

RUN = RunRecord(
    job="job",
    slot_ms=1_000,
    status="running",
    attempt=1,
    handovers=0,
    token="token",
    runner="a",
    fence=1,
    lease_ms=30_000,
    lease_end_ms=80_000,
    released=False,
    reason="scheduled",
    started_ms=2_000,
)
FIRST_ATTEMPT = PastAttempt(number=1, runner="a", started_ms=2_000, ended_ms=32_000, outcome="expired")


@pytest.mark.parametrize(
    ("run", "store_ms", "first_ms", "last_ms"),
    [
        pytest.param(RUN, 60_000, 2_001, 60_000, id="live run until now"),
        pytest.param(RUN, 90_000, 2_001, 50_000, id="dead run until its last heartbeat"),
        pytest.param(RUN._replace(released=True), 90_000, 2_001, 80_000, id="released run until its release"),
        pytest.param(RUN._replace(started_ms=500), 60_000, 1_001, 60_000, id="early start from its slot"),
    ],
)
def test_run_blocks_slots_while_it_is_known_to_be_alive(run, store_ms, first_ms, last_ms):
    assert overlapped_times(spec().options, run, store_ms) == [range(first_ms, last_ms + 1)]


def test_run_blocks_nothing_between_its_attempts():
    run = RUN._replace(attempt=2, started_ms=40_000, past=(FIRST_ATTEMPT,))
    assert overlapped_times(spec().options, run, 60_000) == [range(2_001, 32_001), range(40_001, 60_001)]


def test_run_blocks_nothing_if_overlaps_are_allowed():
    assert not overlapped_times(spec(overlap="allow").options, RUN, 60_000)
