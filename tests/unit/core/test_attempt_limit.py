"""Attempts count against max_attempts unless stop() hands them over."""

import pytest

from tests.support.harness import START_MS, Work, World, spec, transient_error
from tests.support.harness.core_scenarios import (
    DEADLINE_MS,
    END_EVENTS,
    TAKEOVER_BOUND_MS,
    fail_requests,
    locked,
    running_attempt,
    set_checkpoint,
)


@pytest.mark.slow
@pytest.mark.parametrize("names", ["a", "abc"])
@pytest.mark.parametrize("error", [transient_error("timed out"), locked()], ids=["store", "job"])
def test_failing_heartbeats_do_not_bypass_the_limit(names, error):
    world = World()
    world.work = lambda instance, attempt: Work(600_000, abort_delay_ms=10)
    fail_requests(world, error, lambda request: request.kind == "heartbeat")
    instances = [world.instance(spec(every=3_600), name=name, share=None) for name in names]
    world.advance(300_000)
    assert sum(len(instance.events("start")) for instance in instances) == 3
    run = world.run(START_MS)
    assert (run.status, run.error, run.handovers) == ("interrupted", "max_attempts", 0)


def test_attempts_that_cannot_start_are_reported_and_limited():
    world = World()
    a = world.instance(spec(every=3_600))
    a.start_attempt = lambda attempt: world.at(world.now_ms, a, lambda: a.handler_ended(attempt, None))
    world.advance(300_000)
    assert a.summary() == [("lost", None)] * 3 + [("interrupted", "max_attempts")]
    assert a.free_workers == 4


def test_attempt_aborted_as_unreachable_counts_but_keeps_its_checkpoint():
    world, a, attempt = running_attempt(Work(600_000, abort_delay_ms=10))
    world.cut()
    set_checkpoint(a, attempt, "7")
    world.advance(DEADLINE_MS + 1_000)
    world.restore()
    world.advance(2_000 + TAKEOVER_BOUND_MS)
    assert a.summary(*END_EVENTS) == [("lost", "unreachable")]
    record = a.attempt().record
    assert (record.reason, record.handovers, record.resume_checkpoint) == ("takeover", 0, "7")
