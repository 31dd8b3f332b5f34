"""The time zone of `ctx.local_slot`: the job's own, or else the scheduler's."""

import dataclasses
import json

import pytest

from leaselib import At, Cron, Every, Schedule, Scheduler
from leaselib._jobs.definitions.registry import STORED_DEFINITION_KEY
from leaselib.testing import Simulation

SITE, OWN = "America/Los_Angeles", "Asia/Tokyo"
HOURLY = Every(hours=1)
SCHEDULES = [
    (Every(hours=6), SITE),
    (Every(hours=6, tz=OWN), OWN),
    (Every(hours=6, tz="UTC"), "UTC"),
    (Every(hours=6, start="2026-01-01 03:00Z"), SITE),
    (At("2026-01-01 09:00Z"), SITE),
    (At("2026-01-01 18:00", OWN), OWN),
    (Cron(hour=9), SITE),
    (Cron(hour=18, tz=OWN), OWN),
]


class Custom(Schedule):
    next_ms, latest_ms, count_ms = HOURLY.next_ms, HOURLY.latest_ms, HOURLY.count_ms

    def describe(self):
        return "custom"


class CustomWithZone(Custom):
    tz = Cron("@daily", OWN).tz


class Site:
    def __init__(self):
        self.scheduler = Scheduler("memory://", tz=SITE)
        self.zones = set()
        self.scheduler.handler(self.note)

    def note(self, ctx):
        assert ctx.local_slot == ctx.slot
        self.zones.add(str(ctx.local_slot.tzinfo))


@pytest.fixture
def site():
    return Site()


@pytest.mark.parametrize(("schedule", "zone"), [*SCHEDULES, (Custom(), SITE), (CustomWithZone(), OWN)])
def test_job_in_code(site, schedule, zone):
    site.scheduler.add(site.note, schedule, name="job")
    with Simulation(site.scheduler) as simulation:
        simulation.advance(hours=20)
    assert site.zones == {zone}


@pytest.mark.parametrize(("schedule", "zone"), SCHEDULES)
def test_stored_job_and_its_copy(site, schedule, zone):
    with Simulation(site.scheduler) as simulation:
        site.scheduler.put_job("job", "note", schedule)
        site.scheduler.put_jobs([dataclasses.replace(site.scheduler.get_job("job"), name="copy")])
        simulation.advance(hours=20)
    assert site.zones == {zone}


def test_enqueued_job(site):
    with Simulation(site.scheduler) as simulation:
        site.scheduler.enqueue("note")
        simulation.advance(minutes=1)
    assert site.zones == {SITE}


@pytest.mark.parametrize("is_stored", [False, True])
@pytest.mark.parametrize("old", [Every(hours=6, tz=OWN), At("2026-02-01 18:00", OWN), Cron(hour=18, tz=OWN)])
@pytest.mark.parametrize("new", ["every 2h", "in 2h"])
def test_new_schedule_without_a_zone_keeps_that_of_the_job(site, is_stored, old, new):
    if not is_stored:
        site.scheduler.add(site.note, old, name="job")
    with Simulation(site.scheduler) as simulation:
        if is_stored:
            site.scheduler.put_job("job", "note", old)
        site.scheduler.reschedule("job", new)
        simulation.advance(hours=3)
    assert site.zones == {OWN}


@pytest.mark.parametrize("order", [1, -1])
def test_finished_job_ignores_a_put_that_changes_only_its_zone(site, caplog, order):
    first, second = [At("2026-01-01 09:00Z"), At("2026-01-01 18:00", OWN)][::order]
    with Simulation(site.scheduler) as simulation:
        site.scheduler.put_job("job", "note", first)
        simulation.advance(days=1)
        assert not site.scheduler.put_job("job", "note", second)
    assert not caplog.messages


def test_store_keeps_a_zone_only_if_the_description_lacks_it(store):
    schedules = {"own": At("2090-01-01 09:00", OWN), "none": At("2090-01-01 09:00Z"), "cron": Cron(hour=9, tz=OWN)}
    store.put_jobs([(name, "note", schedule) for name, schedule in schedules.items()])
    states = store.job_states(list(schedules), 0)
    zones = {name: json.loads(state.metadata[STORED_DEFINITION_KEY]).get("tz") for name, state in states.items()}
    assert zones == {"own": OWN, "none": None, "cron": None}
    assert str(store.get_job("own").schedule.tz) == OWN
