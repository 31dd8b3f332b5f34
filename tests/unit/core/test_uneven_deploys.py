"""A deploy that leaves a day without a run, or gives it two, warns once, however its instances restart."""

import pytest

from leaselib import Cron
from tests.support.harness import World, spec
from tests.support.harness.core_scenarios import MINUTE_MS

DAY_MS = 24 * 60 * MINUTE_MS
# Virtual time starts at 22:00. The deploys happen at 22:02, between these two slots.
EARLY = spec()._replace(schedule=Cron("1 22 * * *"))
LATE = spec()._replace(schedule=Cron("30 22 * * *"))
both_directions = pytest.mark.parametrize(
    ("old", "new", "expected"), [(LATE, EARLY, "without a run"), (EARLY, LATE, "a second run")], ids=["none", "two"]
)


def start(world, release):
    instance = world.instance(release, name=f"instance-{len(world.instances)}")
    world.advance(3_000)
    return instance


def stop(world, instance):
    instance.stop()
    world.advance(1_000)


def world_running(release):
    """Return a world at 22:02 with one instance. The job has had its runs since yesterday."""
    world = World()
    world.store_offset_ms = release.schedule.latest_ms(world.now_ms) - world.now_ms
    stop(world, start(world, release))
    world.store_offset_ms = 0
    instance = start(world, release)
    world.advance(2 * MINUTE_MS)
    return world, instance


def warnings_in(world):
    return [text for instance in world.instances.values() for text in instance.warnings if "The last slot was" in text]


@both_directions
def test_instances_that_start_together_and_restart_warn_once(old, new, expected):
    world, old_instance = world_running(old)
    stop(world, old_instance)
    new_instances = [world.instance(new, name=name) for name in "abc"]
    world.advance(3_000)
    for instance in new_instances:
        stop(world, instance)
    start(world, new)
    (warning,) = warnings_in(world)
    assert expected in warning
    assert "old schedule" not in warning


@both_directions
def test_rolling_deploy_warns_once_although_both_releases_restart(old, new, expected):
    world, _ = world_running(old)
    start(world, new)
    for release in (old, new, old, new):
        stop(world, start(world, release))
    (warning,) = warnings_in(world)
    assert expected in warning
    assert "Instances that still have the old schedule" in warning


@both_directions
@pytest.mark.parametrize("is_rolling", [False, True])
def test_rollback_that_restores_the_day_is_not_reported(old, new, expected, is_rolling):
    world, instance = world_running(old)
    for release in (new, old):
        if is_rolling:
            successor = start(world, release)
            stop(world, instance)
        else:
            stop(world, instance)
            successor = start(world, release)
        instance = successor
    (warning,) = warnings_in(world)
    assert expected in warning


def test_rollback_on_a_later_day_is_a_change_of_its_own():
    world, old_instance = world_running(LATE)
    new_instance = start(world, EARLY)
    stop(world, old_instance)
    stop(world, new_instance)
    world.store_offset_ms = DAY_MS
    start(world, EARLY)
    start(world, LATE)
    deploy, rollback = warnings_in(world)
    assert "leaves the day 2023-11-14 without a run" in deploy
    assert "gives the day 2023-11-15 a second run" in rollback


@both_directions
def test_deploy_under_an_override_changes_nothing(old, new, expected):
    world, old_instance = world_running(old)
    world.store.reschedule("job", Cron("45 22 * * *"))
    stop(world, old_instance)
    start(world, new)
    assert warnings_in(world) == []
