"""Store errors: a runner can miss several heartbeats, whether the store is silent or rejects it."""

from itertools import pairwise

import pytest

from leaselib import StoreError
from leaselib._leases.store_errors import RejectionError
from tests.lease_rules.one_job import HEARTBEAT, LEASE
from tests.support.harness import Delivery, Work, lost_request, lost_response

SURVIVED = LEASE - 3 * HEARTBEAT
"""How many seconds of errors a run must survive."""
WRONG_PASSWORD = Delivery(error=StoreError("wrong password"))
ERRORS = {
    "refused connection": lost_request(),
    "lost response": lost_response(after_ms=1_000),
    "lock": Delivery(error=StoreError("database is locked", transient=True, locked=True)),
    "no replica": Delivery(error=StoreError("not replicated", transient=True, unreplicated=True), executed=True),
    "rejection by a proxy": Delivery(error=RejectionError("tenant not found", transient=True)),
    "wrong password": WRONG_PASSWORD,
}
PHASES = (0, 0.001, 1.3, 2.5, 4.999)
"""When the errors begin, in seconds after a heartbeat."""
SHARES = (0.0, 1.0, None)

each_error = pytest.mark.parametrize("delivery", ERRORS.values(), ids=ERRORS)
each_phase = pytest.mark.parametrize("phase", PHASES)
each_share = pytest.mark.parametrize("share", SHARES)


def start_run(job, seconds, share):
    """Start a run that takes some seconds, with one backup. Return its runner."""
    job.work = Work(seconds * 1000, abort_delay_ms=0)
    job.define()
    runner = job.start_instance(share=share)
    job.advance_to(1)
    job.start_instance(share=0.0)
    return runner


def fail_requests(job, delivery, since, seconds, of=None):
    job.advance_to(since)
    job.world.inject(delivery, of=of)
    job.advance(seconds)
    job.world.restore()


def assert_first_attempt_succeeds(job, runner):
    job.advance(2 * LEASE)
    assert (runner.signals, job.starts()) == ({}, [(0, "scheduled")])
    assert (job.run().status, job.run().attempt) == ("success", 1)


@each_error
@each_phase
@each_share
def test_run_survives_fifteen_seconds_of_any_error(job, delivery, phase, share):
    runner = start_run(job, 45, share)
    fail_requests(job, delivery, HEARTBEAT + phase, SURVIVED)
    assert_first_attempt_succeeds(job, runner)


@each_error
@each_phase
@each_share
def test_outcome_is_stored_before_a_backup_that_had_no_errors_can_take_over(job, delivery, phase, share):
    runner = start_run(job, 15, share)  # The handler returns during the errors.
    fail_requests(job, delivery, HEARTBEAT + phase, SURVIVED, of=runner.name)
    assert_first_attempt_succeeds(job, runner)


@each_share
def test_password_that_stays_wrong_is_reported_once_and_then_tried_rarely(job, share):
    runner = start_run(job, 600, share)
    tried_ms = {"main": [], "heartbeat": []}

    def reject(batch):
        if batch.requests[0].instance == runner.name:
            tried_ms[batch.channel].append(job.world.now_ms)
        return WRONG_PASSWORD

    job.world.delivery = reject
    job.advance_to(LEASE - HEARTBEAT)
    assert max(waits(tried_ms["heartbeat"])) <= HEARTBEAT

    job.advance_to(2 * LEASE)  # The runner has given up its run.
    for times_ms in tried_ms.values():
        times_ms.clear()
    job.advance(600)
    assert tried_ms["main"]
    assert all(min(waits(times_ms), default=15) >= 15 for times_ms in tried_ms.values())
    assert [event.reason for event in runner.events("store_error")] == ["permanent"]
    assert not runner.events("store_ok")


def waits(times_ms):
    return [(later_ms - earlier_ms) / 1000 for earlier_ms, later_ms in pairwise(times_ms)]
