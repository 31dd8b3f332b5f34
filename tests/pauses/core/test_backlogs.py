"""A pause of all jobs loses no more of a backlog than a downtime of the same length."""

from datetime import timedelta

import pytest

from leaselib import Cron, Every, Scheduler
from leaselib._util.clock import from_ms
from leaselib.testing import Simulation
from tests.support.harness import START_MS, Work, World, spec

USERS = 10


def count_digests(interruption, seconds, options):
    """Interrupt a backlog after eight minutes. Its `rate` spreads it over twenty."""
    scheduler, sent = Scheduler("memory://"), []
    scheduler.handler("digest", rate="30/h", **options)(lambda ctx: sent.append(ctx.job))
    with Simulation(scheduler) as simulation:
        for user in range(USERS):
            scheduler.put_job(f"digest:{user}", "digest", Cron(hour=1))
        simulation.advance(hours=1, minutes=8, seconds=30)
        if interruption == "downtime":
            scheduler.stop()
        else:
            scheduler.pause(until=f"{seconds}s" if interruption == "timed pause" else None)
        simulation.advance(seconds)
        if interruption == "downtime":
            simulation.start()
        elif interruption == "pause":
            scheduler.resume()
        simulation.advance(minutes=25)
        listed = sum(bool(scheduler.view(f"digest:{user}").lost) for user in range(USERS))
    assert len(sent) == len(set(sent)) == USERS - listed
    return len(sent)


@pytest.mark.slow
@pytest.mark.parametrize("interruption", ["pause", "timed pause", "downtime"])
@pytest.mark.parametrize(
    ("seconds", "options", "count"),
    [
        (10, {}, USERS),
        (240, {}, USERS),
        (600, {}, 5),
        (10, {"max_late": "1h"}, USERS),
        (600, {"catch_up": "1h"}, USERS),
    ],
)
def test_slots_that_wait_for_a_rate(interruption, seconds, options, count):
    assert count_digests(interruption, seconds, options) == count


@pytest.mark.slow
@pytest.mark.parametrize("is_timed", [False, True])
@pytest.mark.parametrize(
    ("pause_ms", "options", "count"), [(10_000, {}, 3), (10_000, {"max_late": 3_000}, 3), (400_000, {}, 2)]
)
def test_slots_in_code_that_wait_for_a_thread(is_timed, pause_ms, options, count):
    world = World()
    world.advance(3_590_000)
    jobs = [spec(name, every=3_600, **options) for name in "abc"]
    instance = world.instance(*jobs, workers=1)
    world.work = lambda *_: Work(400_000)
    world.advance(500_000)
    world.store.pause(until=from_ms(world.store_ms + pause_ms) if is_timed else None)
    world.advance(pause_ms)
    if not is_timed:
        world.store.resume()
    world.advance(900_000)
    assert [event.slot_ms for event in instance.events("start")] == [START_MS + 3_600_000] * count


@pytest.mark.parametrize("pauses", [["job"], [None], ["job", None]], ids=["own", "of all jobs", "both"])
def test_last_slot_of_a_stored_job_outlasts_short_pauses(pauses):
    scheduler, slots = Scheduler("memory://"), []
    scheduler.handler("send")(lambda ctx: slots.append(ctx.slot))
    with Simulation(scheduler) as simulation:
        last = simulation.now + timedelta(minutes=10)
        scheduler.put_job("job", "send", Every(minutes=10, end=last + timedelta(seconds=1)))
        simulation.advance(minutes=9)
        for name in pauses:
            scheduler.pause(name)
        for name in reversed(pauses):
            simulation.advance(minutes=2)
            scheduler.resume(name)
        simulation.advance(minutes=10)
        assert (slots.count(last), scheduler.view("job").needs_rerun) == (1, False)
