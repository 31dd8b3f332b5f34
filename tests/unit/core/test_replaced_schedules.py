"""Which past slots run or are listed as lost when a job in code has had more than one schedule."""

import pytest

from leaselib import At, Every
from leaselib._util.clock import from_ms
from tests.support.harness import START_MS, Work, World, spec
from tests.support.harness.core_scenarios import MINUTE_MS, SLOT_MS, hourly, without_catch_up
from tests.support.records.stored_runs import state_of

HOUR_MS = 60 * MINUTE_MS


def lost_ranges(world):
    """Return the first slot, the last slot and the reason of each range of lost slots."""
    return [(each.first_ms, each.last_ms, each.reason) for each in state_of(world.store, "job").facts.missing_ranges]


def running_every_minute():
    """Return a world and an instance that has registered the job, and has run its slot at `START_MS`."""
    world = World()
    old = world.instance(spec(), name="old")
    world.advance(2_000)
    return world, old


@pytest.mark.parametrize(
    "schedule",
    [At(from_ms(START_MS + 3 * MINUTE_MS)), Every(hours=1, start=from_ms(START_MS + 3 * MINUTE_MS))],
    ids=["one-off", "recurring"],
)
def test_overdue_slots_are_listed_although_the_new_schedule_has_not_begun(schedule):
    world, old = running_every_minute()
    old.kill()
    world.advance(2 * MINUTE_MS)
    new = world.instance(spec()._replace(schedule=schedule), name="new")
    world.advance(MINUTE_MS)
    assert lost_ranges(world) == [(SLOT_MS, SLOT_MS + MINUTE_MS, "missed")]
    assert [event.slot_ms for event in new.events("success")] == [START_MS + 3 * MINUTE_MS]


def test_new_schedule_does_not_list_a_shared_slot_that_ran_before_an_extra_run():
    world, old = running_every_minute()
    old.run_now()
    world.advance(1_000)
    old.kill()
    world.advance(10 * MINUTE_MS)
    new = world.instance(hourly(), name="new")
    world.advance(2_000)
    assert [(event.name, event.slot_ms, event.count) for event in new.events()] == [("skip", SLOT_MS, 10)]
    assert lost_ranges(world) == [(SLOT_MS, START_MS + 10 * MINUTE_MS, "missed")]


def test_job_that_is_replaced_before_its_registration_runs_no_past_slot_on_any_instance():
    world = World()
    world.advance(45 * MINUTE_MS)
    a = world.instance(without_catch_up(every=3_600))
    world.advance(100)
    a.remove()
    a.add(spec(every=1_800, catch_up=3_600))
    world.advance(2_000)
    b = world.instance(spec(every=1_800, catch_up=3_600), name="b")
    world.advance(2_000)
    assert (a.events(), b.events()) == ([], [])


def test_downtime_under_an_override_is_reported_as_one_range():
    world, old = running_every_minute()
    world.store.reschedule("job", Every(120))
    old.kill()
    world.advance(7 * MINUTE_MS + 30_000)
    new = world.instance(without_catch_up(), name="new")
    world.advance(2_000)
    assert [(event.slot_ms, event.count) for event in new.events("skip")] == [(START_MS + 2 * MINUTE_MS, 3)]


def test_rollback_lists_no_slots_of_a_schedule_whose_instances_have_stopped():
    world = World()
    world.advance(2 * MINUTE_MS)
    world.instance(without_catch_up(every=300), name="old")
    world.advance(2 * MINUTE_MS + 30_000)
    new = world.instance(without_catch_up(), name="new")
    world.advance(2_000)
    new.stop()
    world.advance(3 * MINUTE_MS)  # The old instance runs minute 5. No instance has the slots of minutes 6 and 7.
    restarted = world.instance(without_catch_up(every=300), name="old again")
    world.advance(2_000)
    assert (restarted.events(), lost_ranges(world)) == ([], [])


def test_busy_instance_lists_adjacent_slots_as_one_range_although_a_newer_schedule_is_registered():
    world, old = running_every_minute()
    old.kill()
    world.work = lambda instance, attempt: Work(HOUR_MS)
    world.advance(2 * MINUTE_MS)
    world.instance(hourly("long"), spec(), name="old again", workers=1)
    world.advance(2_000)
    world.instance(hourly("other"), spec(every=120), name="new", workers=1)
    world.advance(90_000)
    assert lost_ranges(world) == [(SLOT_MS, SLOT_MS + MINUTE_MS, "missed")]


@pytest.mark.parametrize("restarts", [1, 2])
def test_downtime_is_listed_once_after_an_old_instance_has_run_the_last_shared_slot(restarts):
    world = World()
    old = world.instance(spec(every=3_600, jitter=0), name="old")
    world.advance(HOUR_MS - 30_000)
    new = world.instance(spec(jitter=10), name="new")
    world.advance(50_000)
    shared_ms = START_MS + HOUR_MS
    assert world.run(shared_ms).runner == "old"
    old.kill()
    new.kill()
    world.advance(5 * MINUTE_MS)
    for number in range(restarts):
        successor = world.instance(spec(), name=f"successor-{number}")
        world.advance(5_000)
        successor.kill()
    assert lost_ranges(world) == [(shared_ms + MINUTE_MS, shared_ms + 4 * MINUTE_MS, "missed")]
    assert world.run(shared_ms + 5 * MINUTE_MS).status == "success"
