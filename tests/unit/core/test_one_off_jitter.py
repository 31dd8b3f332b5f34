"""Which `jitter` applies to a one-off, which has no interval to limit it."""

import pytest

from leaselib import At, MemoryStore, Scheduler
from leaselib._util.clock import from_ms
from tests.support.harness import START_MS, World

SPREAD = {"jitter": 300, "max_late": 600}


@pytest.mark.parametrize(
    ("of_handler", "of_job", "delay_s"),
    [({"jitter": 20}, {}, 20), ({}, {"jitter": 20}, 20), (SPREAD, {}, 300), ({}, {"jitter": 300}, 30)],
)
def test_one_off_waits_out_its_own_jitter_up_to_half_of_max_late(of_handler, of_job, delay_s):
    world = World()
    a = world.instance(share=1.0)
    a.add_handler(**of_handler)
    world.advance(1_000)
    world.store.put_job("job", "send", At(from_ms(world.store_ms + 2_000)), **of_job)
    world.advance(2_000 + (delay_s - 2) * 1000)
    assert a.events("start") == []
    world.advance(3_000)
    assert a.summary("start") == [("start", "scheduled")]


@pytest.mark.parametrize(("own", "jitter_ms"), [({}, 7_500), ({"jitter": 100}, 100_000)])
def test_schedulers_long_jitter_does_not_hold_up_a_one_off_in_code(own, jitter_ms):
    scheduler = Scheduler(MemoryStore(), **SPREAD)
    scheduler.add(print, At(from_ms(START_MS)), name="job", **own)
    (job,) = scheduler._internals.application.create_jobs()
    assert job.options.jitter(None) == jitter_ms
