"""When the startup run of a job with `run_on_start` happens, in virtual time."""

from datetime import UTC, datetime, timedelta
from random import Random
from typing import Any

import pytest

from leaselib import ConfigurationError, Every, RunContext, Scheduler
from leaselib._leases.requests import UpdateJobMetadata
from leaselib.testing import Simulation

MIDNIGHT = datetime(2030, 1, 1, tzinfo=UTC)
NOON = MIDNIGHT + timedelta(hours=12)


def daily(handler: Any = lambda: None, **options: Any) -> Scheduler:
    scheduler = Scheduler("memory://", **options)
    scheduler.add(handler, Every(days=1), name="warm", run_on_start=True)
    return scheduler


def starts(simulation: Simulation) -> list[str | None]:
    return [event.reason for event in simulation.events if event.name == "start"]


@pytest.mark.parametrize("overlap", ["skip", pytest.param("allow", marks=pytest.mark.slow)])
@pytest.mark.parametrize(("delay_s", "runs"), [(0, 1), (0.001, 1), (60, 1), (61, 2)])
def test_instances_that_start_within_a_minute_share_one_run(delay_s: float, runs: int, overlap: str) -> None:
    with Simulation(daily(overlap=overlap), at=NOON) as simulation:
        assert starts(simulation) == ["manual"]
        simulation.advance(delay_s)
        simulation.start()
        simulation.start()
        simulation.advance(hours=1)
        assert starts(simulation) == ["manual"] * runs


def test_restart_runs_the_job_again() -> None:
    scheduler = daily()
    with Simulation(scheduler, at=NOON) as simulation:
        scheduler.stop()
        simulation.advance(1)
        simulation.start()
        simulation.advance(1)
        assert starts(simulation) == ["manual", "manual"]


@pytest.mark.parametrize(("offset_s", "reason"), [(10, "catch-up"), (-0.5, "scheduled")])
def test_slot_that_is_due_at_startup_takes_the_place_of_the_run(offset_s: float, reason: str) -> None:
    with Simulation(daily(), at=MIDNIGHT + timedelta(seconds=offset_s), instances=0) as simulation:
        simulation.start()
        simulation.advance(minutes=5)
        assert starts(simulation) == [reason]
        assert [run.slot for run in simulation.store.runs("warm")] == [MIDNIGHT]


def test_run_yields_to_a_slot_that_another_instance_may_be_about_to_claim() -> None:
    with Simulation(daily(catch_up=0), at=MIDNIGHT + timedelta(seconds=0.2)) as simulation:
        simulation.advance(1.5)
        assert starts(simulation) == []
        simulation.advance(3)
        assert starts(simulation) == ["manual"]


@pytest.mark.parametrize("overlap", ["skip", "allow"])
def test_handed_over_run_is_continued_and_not_superseded(overlap: str) -> None:
    def handler(ctx: RunContext) -> None:
        if ctx.attempt == 1:
            scheduler.stop()
            ctx.check()

    scheduler = daily(handler, overlap=overlap)
    with Simulation(scheduler, at=NOON) as simulation:
        simulation.advance(5)
        simulation.start()
        simulation.advance(minutes=5)
        assert starts(simulation) == ["manual", "hand-over"]
        assert [run.status for run in simulation.store.runs("warm")] == ["success"]


def test_run_waits_for_a_worker_beyond_max_late() -> None:
    scheduler = Scheduler("memory://", max_workers=1, max_late=5, run_on_start=True)
    for name in "abc":
        scheduler.add(lambda ctx: ctx.sleep(200), Every(days=1), name=name)
    with Simulation(scheduler, at=NOON) as simulation:
        simulation.advance(hours=1)
        assert sorted(event.job for event in simulation.events if event.name == "success") == ["a", "b", "c"]
        assert not [event for event in simulation.events if event.name == "skip"]


def test_paused_job_does_not_run() -> None:
    with Simulation(daily(), at=NOON) as simulation:
        simulation.store.pause("warm")
        simulation.advance(minutes=2)
        simulation.start()
        simulation.advance(minutes=2)
        assert starts(simulation) == ["manual"]
        assert [event.reason for event in simulation.events if event.name == "skip"] == ["paused"]


def test_job_that_is_added_to_a_started_scheduler_runs() -> None:
    scheduler = daily()
    with Simulation(scheduler, at=NOON) as simulation:
        simulation.advance(10)
        scheduler.add(lambda: None, Every(days=1), name="later", run_on_start=True)
        simulation.advance(1)
        assert [run.slot for run in simulation.store.runs("later")] == [NOON + timedelta(seconds=10)]


@pytest.mark.parametrize("stored", ["soon", [1], {"at": 1}, 0, 10**15])
def test_unusable_stored_slot_is_replaced(stored: object) -> None:
    with Simulation(daily(), at=NOON, instances=0) as simulation:
        simulation.store.send_request(UpdateJobMetadata.of("warm", {"startup": stored}))
        simulation.start()
        simulation.advance(1)
        assert [run.slot for run in simulation.store.runs("warm")] == [NOON]


@pytest.mark.parametrize("seed", range(40))
def test_any_interleaving_of_simultaneous_starts_has_one_run(seed: int) -> None:
    random = Random(seed)
    scheduler = daily(overlap="allow")
    with Simulation(scheduler, at=NOON, instances=0) as simulation:
        for _ in range(3):
            simulation.start()
        instances = simulation._cluster.running_instances()
        for _ in range(100):
            now_ms = simulation._clock.now_ms = simulation._clock.now_ms + 1
            core = random.choice(instances).coordinator
            if batch := core.build_batch(core.main, now_ms, now_ms):
                core.handle_responses(batch, simulation.store.execute(batch.requests, 1), now_ms)
        simulation.advance(minutes=2)
        assert starts(simulation) == ["manual"]


def test_option_must_be_a_boolean() -> None:
    with pytest.raises(ConfigurationError, match="run_on_start must be True or False"):
        Scheduler("memory://", run_on_start="sometimes")
