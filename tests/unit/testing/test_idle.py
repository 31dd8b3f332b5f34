"""A simulation skips idle time, and its results are the same as if its instances had polled throughout."""

import random
from contextlib import suppress
from datetime import timedelta

import pytest

from leaselib import At, Cron, Every, Scheduler, StoreError
from leaselib.testing import Simulation, _cluster

JOBS = ("plain", "slow", "failing", "recurring")


def create_scheduler(draw, calls):
    scheduler = Scheduler("memory://", max_workers=draw.choice([1, 4]), lease=draw.choice([30, 30, 47, 600]))

    def work(ctx, seconds=0):
        calls.append((ctx.job, ctx.slot, ctx.attempt, describe_instances(scheduler.store)))
        ctx.sleep(seconds)

    scheduler.add(work, Cron("*/20 * * * *"), name="plain", run_on_start=draw.random() < 0.3)
    scheduler.add(lambda ctx: work(ctx, draw.choice([3, 70, 400])), Every(minutes=30), name="slow")
    scheduler.add(lambda: 1 / 0, Cron(minute=7), name="failing", covers_missed=True)
    scheduler.handler("work")(work)
    return scheduler


def take_random_action(draw, scheduler, simulation):
    store, job = simulation.store, draw.choice(JOBS)
    later = simulation.now + timedelta(seconds=draw.randrange(1, 1_500))
    runner = scheduler.runner
    actions = [
        simulation.start,
        scheduler.stop,
        lambda: simulation.kill(runner),
        lambda: simulation.freeze(draw.choice([20, 290, 310, 1_500]), runner),
        lambda: simulation.at_check(1, simulation.kill),
        lambda: simulation.at_check(1, scheduler.stop),
        lambda: simulation.at_check(1, lambda: simulation.freeze(100)),
        lambda: store.put_job(f"once-{draw.randrange(3)}", "work", At(later), kwargs={"seconds": 10}),
        lambda: store.pause(job, until=later),
        lambda: store.pause(handler="work", until=later),
        lambda: store.reschedule(job, Every(minutes=draw.randrange(5, 50))),
        lambda: scheduler.run_now(job),
    ]
    with suppress(StoreError):
        (draw.choice(actions) if runner else simulation.start)()


def observe(seed):
    """Return what a test can see after each step of a random scenario."""
    draw, calls, seen = random.Random(seed), [], []
    scheduler = create_scheduler(draw, calls)
    with Simulation(scheduler, instances=draw.randint(1, 3), raise_errors=False) as simulation:
        store = simulation.store
        store.put_job("recurring", "work", Every(minutes=15))
        for _ in range(8):
            take_random_action(draw, scheduler, simulation)
            simulation.advance(draw.randrange(1_500_000) / 1000)
            seen += [*map(describe_event, simulation.events), *calls, simulation.now, describe_instances(store)]
            seen += [(run.slot, run.status, run.runner, run.lease_end) for job in JOBS for run in store.runs(job)]
            seen += [(state.facts.due_ms, state.facts.missing_ranges) for state in store.job_states(JOBS, 0).values()]
    return seen


def describe_instances(store):
    return sorted((each.name, each.seen, each.alive, each.alive and sorted(each.jobs)) for each in store.instances())


def describe_event(event):
    return event.at, event.name, event.runner, event.job, event.slot, event.attempt, event.reason, event.count


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(40))
def test_skipping_idle_time_changes_no_result(seed, monkeypatch):
    with_skipping = observe(seed)
    monkeypatch.setattr(_cluster, "skip_idle_time", lambda *_: None)
    assert with_skipping == observe(seed)


def test_skipping_idle_time_does_not_change_when_an_instance_was_last_seen(monkeypatch):
    def instances_after_idle_time():
        scheduler = Scheduler("memory://", lease=47)
        scheduler.add(lambda: None, Cron(hour=4), name="report")
        with Simulation(scheduler) as simulation:
            simulation.advance(minutes=5)
            return describe_instances(simulation.store)

    with_skipping = instances_after_idle_time()
    monkeypatch.setattr(_cluster, "skip_idle_time", lambda *_: None)
    assert with_skipping == instances_after_idle_time()


@pytest.mark.parametrize("instances", [1, 3])
def test_idle_days_cost_no_requests(instances, monkeypatch):
    scheduler = Scheduler("memory://")
    scheduler.add(lambda: None, Cron("0 4 15 * *"), name="monthly")
    scheduler.handler("remind")(lambda: None)
    with Simulation(scheduler, instances=instances) as simulation:
        scheduler.put_job("reminder", "remind", At(simulation.now + timedelta(days=20)))
        batches, execute = [], simulation.store.execute

        def count(requests, timeout):
            batches.append(requests)
            assert len(batches) < 60 * instances
            return execute(requests, timeout)

        monkeypatch.setattr(simulation.store, "execute", count)
        simulation.advance(days=30)
    assert [(event.job, event.at.day) for event in simulation.events if event.name == "success"] == [
        ("monthly", 15),
        ("reminder", 21),
    ]


def test_downtime_is_not_mistaken_for_idle_time():
    scheduler = Scheduler("memory://")
    scheduler.add(lambda: None, Cron(hour=1), name="report")
    with Simulation(scheduler) as simulation:
        began = simulation.now
        simulation.kill()
        simulation.advance(hours=3)
        simulation.start()
        simulation.advance(hours=3)
        assert [(event.name, event.slot.hour) for event in simulation.events] == [("skip", 1)]
        assert len(simulation.store.job_states(["report"], 0)["report"].facts.missing_ranges) == 1
        assert {(instance.since, instance.alive) for instance in simulation.store.instances()} == {
            (began, False),
            (began + timedelta(hours=3), True),
        }


def test_outage_and_recovery_are_noticed_at_the_next_poll(monkeypatch):
    scheduler = Scheduler("memory://")
    scheduler.add(lambda: None, Cron(hour=4), name="report")
    with Simulation(scheduler) as simulation:
        error = StoreError("Connection refused.", transient=True)
        monkeypatch.setattr(simulation.store, "execute", lambda requests, _: [error] * len(requests))
        simulation.advance(minutes=2)
        monkeypatch.undo()
        simulation.advance(hours=1)
    assert [event.at.strftime("%H:%M") for event in simulation.events] == ["00:00", "00:02"]
