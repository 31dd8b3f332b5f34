"""After an outage, healthy runners renew their leases before other instances claim."""

import random

import pytest

from leaselib._engine.core import ActiveAttempt
from tests.support.harness import (
    START_MS,
    Delivery,
    Instance,
    JobSpec,
    SentBatch,
    Work,
    World,
    lost_request,
    lost_response,
    spec,
)
from tests.support.harness.core_scenarios import HEARTBEAT_MS, SLOT_MS
from tests.support.plugins.tiers import slow_except


def runs_lost_in_outage(rng: random.Random) -> list[tuple[str, str | None]]:
    """Put a random cluster through outages in which no instance dies. Return its lost and interrupted events."""
    world = World()
    jobs = [random_job(rng, f"job-{number}") for number in range(rng.randint(1, 3))]
    work_by_run: dict[tuple[str, int], Work] = {}

    def work(_: Instance, attempt: ActiveAttempt) -> Work:
        ms = rng.choice([10, 1_000, rng.randrange(200_000), 600_000])
        return work_by_run.setdefault((attempt.record.job, attempt.record.slot_ms), Work(ms))

    def random_latency(_: SentBatch) -> Delivery:
        return Delivery(rng.randrange(200), rng.randrange(200))

    world.work = work
    world.delivery = random_latency
    names = "abcd"[: rng.randint(2, 4)]
    for name in names:
        world.instance(*jobs, name=name, share=None, workers=rng.choice([1, 2, 4]))
    world.advance(rng.choice([1_000, 60_000, 300_000]) - rng.randrange(500))
    if rng.random() < 0.3:
        world.instances[rng.choice(names)].run_now(jobs[0].name)
    for _ in range(rng.choice([1, 1, 2])):
        first = rng.choice(names)  # This instance is disconnected slightly before the others.
        world.delivery = lambda batch, first=first: (
            lost_request() if batch.requests[0].instance == first else random_latency(batch)
        )
        world.advance(rng.choice([0, rng.randrange(2_000)]))
        world.cut()
        half_ms = rng.choice([8_000, 61_000, rng.randrange(2_000, 200_000)]) // 2
        world.advance(half_ms)
        what = rng.choice(["nothing", "nothing", "start", "add again"])
        if what == "start" and "new" not in world.instances:
            world.instance(*jobs, name="new", share=None)
        elif what == "add again":
            world.instances["a"].remove(jobs[0].name)
            world.instances["a"].add(jobs[0])
        world.advance(half_ms)
        world.delivery = random_latency
        world.advance(rng.choice([1_000, 10_000, 30_000]))
        world.instances[rng.choice(names)].run_now(jobs[-1].name)
    world.advance(40_000)
    reported = [event for instance in world.instances.values() for event in instance.events("lost", "interrupted")]
    return [(event.name, event.reason) for event in reported if event.reason != "max_attempts"]


def random_job(rng: random.Random, name: str) -> JobSpec:
    return spec(
        name,
        every=rng.choice([5, 10, 30, 60, 300]),
        lease=rng.choice([6, 30]),
        jitter=rng.choice([0, 1, 3]),
        max_late=rng.choice([5, 20, 60]),
        catch_up=rng.choice([0, 300]),
        overlap=rng.choice(["skip", "skip", "allow"]),
        on_store_loss="continue",
    )


def test_runner_renews_as_soon_as_the_store_returns():
    world = World()
    world.work = lambda instance, attempt: Work(600_000)
    a = world.instance(spec(every=3_600))
    world.advance(6_000)
    world.cut()
    world.advance(16_000)
    world.restore()
    world.advance(2_100)
    back_ms = next(request.sent_ms for request in world.sent("probe") if request.sent_ms >= START_MS + 22_000)
    heartbeats = [request.sent_ms for request in world.sent("heartbeat") if request.sent_ms >= START_MS + 22_000]
    assert heartbeats[0] <= back_ms
    assert a.events("lost") == []


@pytest.mark.parametrize(("outage_ms", "times"), [(8_000, 1), (30_000, 1), (8_000, 2)])
def test_delayed_claim_lets_the_runner_record_its_finish_first(outage_ms: int, times: int):
    world = World()
    world.work = lambda instance, attempt: Work(1_000)
    a, b = (world.instance(spec(lease=5, catch_up=0), name=name, share=share) for name, share in (("a", 1.0), ("b", 0)))
    world.advance(1_000)
    world.cut("claim", of="b")
    world.advance(59_500)
    assert a.summary("start") == [("start", "scheduled")]
    world.cut()
    world.advance(outage_ms)
    for _ in range(times - 1):
        world.cut(of="a")
        while b.coordinator.main.is_down:
            world.advance(10)
        world.cut()  # The store fails again before the runner has renewed.
        world.advance(outage_ms)
    world.restore()
    world.advance(10_000)
    assert a.summary("success", "lost") == [("success", None)]
    assert b.events("start") == []


def with_lease_expired_in_an_outage(lease, work_ms):
    """Return a world, a runner that is still cut off, and a backup that has just reached the store again."""
    world = World()
    world.work = lambda instance, attempt: Work(work_ms)
    job = spec(every=3_600, lease=lease, on_store_loss="continue")
    a = world.instance(job, name="a", share=1.0)
    world.advance(0)
    b = world.instance(job, name="b", share=0)
    world.advance(5_000)
    world.cut()
    world.advance(lease * 1_000 + 5_000)
    world.cut(of="a")
    while not b.events("store_ok"):
        world.advance(10)
    return world, a, b


def test_backup_still_waits_for_the_runner_if_a_short_outage_follows_a_long_one():
    world, a, b = with_lease_expired_in_an_outage(lease=5, work_ms=40_000)
    world.cut()  # The store fails again before the runner has renewed.
    world.advance(1_250)
    world.restore()
    world.advance(30_000)
    assert len(b.events("store_error")) == 2
    assert b.events("start") == []
    assert a.summary("success", "lost") == [("success", None)]


def test_backup_waits_for_the_runner_after_a_second_outage_of_several_retries():
    world, a, b = with_lease_expired_in_an_outage(lease=30, work_ms=60_000)
    world.cut()  # The store fails again before the runner has renewed.
    world.advance(3_000)
    world.cut(of="a")
    world.advance(3_000)
    world.restore()
    world.advance(20_000)
    assert len(b.events("store_error")) == 2
    assert b.events("start") == []
    assert a.summary("success", "lost") == [("success", None)]


def test_next_slot_waits_for_the_runner_to_renew():
    world = World()
    world.work = lambda instance, attempt: Work(25_000)
    job = spec(every=10, lease=6, catch_up=0, on_store_loss="continue")
    a, b = world.instance(job, name="a"), world.instance(job, name="b")
    world.inject(Delivery(out_ms=300), of="b")
    world.advance(18_000)
    world.cut()
    world.advance(7_000)
    world.cut(of="a")  # The runner reconnects later than the backup.
    world.advance(1_000)
    world.restore()
    world.advance(14_000)
    assert a.summary("success", "lost", "interrupted") == [("success", None)]
    assert b.events("interrupted") == []


def test_outage_length_counts_from_the_last_response():
    """An idle instance notices an outage late, but must still wait for runners."""
    world = World()
    world.work = lambda instance, attempt: Work(100_000)
    job = spec(lease=10, heartbeat=4, catch_up=0, on_store_loss="continue")
    a, b = (world.instance(job, name=name) for name in "ab")
    world.advance(2_000)
    a.run_now()  # Instance b does not know about this run.
    world.advance(38_000)
    world.cut()
    world.advance(20_500)
    world.cut(of="a")
    world.advance(500)
    world.restore()
    world.advance(20_000)
    assert a.events("lost") == b.events("interrupted") == []
    assert b.coordinator.health._silence_ms >= 20_500


@pytest.mark.parametrize("heartbeat", [5, 14])
def test_deferred_slot_runs_even_after_max_late(heartbeat: float):
    world = World()
    world.work = lambda instance, attempt: Work(600_000 if instance.name == "a" else 10)
    job = spec(max_late=1, catch_up=0, heartbeat=heartbeat, max_attempts=1)
    a, b = (world.instance(job, name=name, share=0.99) for name in "ab")
    world.advance(10)
    a.run_now()
    world.advance(15_000)
    a.kill()
    world.cut()
    world.advance(44_500)
    world.restore()
    world.advance(35_000)
    assert b.summary("start", "skip") == [("start", "scheduled")]


def end_outage(world, instance):
    """Restore the store, and return just after the instance has reached it."""
    world.restore()
    while instance.coordinator.main.is_down:  # The `store_ok` event can come later, once a claim gets through.
        world.advance(10)
    world.advance(100)


def test_slot_whose_claim_won_just_before_an_outage_does_not_wait_for_a_runner():
    world = World()
    a = world.instance(spec(catch_up=0))
    world.advance(SLOT_MS - 1 - world.now_ms)
    world.inject(lost_response())
    world.advance(2 * HEARTBEAT_MS)
    end_outage(world, a)
    assert a.summary("start") == [("start", "scheduled")]


@pytest.mark.parametrize("is_refresh_due", [False, True])
def test_slot_replaces_a_run_that_was_handed_over_during_an_outage_without_waiting(is_refresh_due):
    world = World()
    world.work = lambda instance, attempt: Work(600_000, abort_delay_ms=0)
    a, b = (world.instance(spec(), name=name) for name in "ab")
    world.advance(25_000)
    world.cut(of="b")
    world.advance(25_000)
    a.stop()
    world.advance(11_000)
    if is_refresh_due:
        b.decide(lambda _: b.coordinator.refresh_job("job"))
    end_outage(world, b)
    assert [(event.slot_ms, event.reason) for event in b.events("start", "skip")] == [(SLOT_MS, "scheduled")]


@pytest.mark.parametrize(
    ("options", "runner_dies"), [({"overlap": "allow", "lease": 600}, False), ({}, True)], ids=["overlap", "dead run"]
)
def test_slot_after_an_outage_awaits_the_outcome_only_of_a_live_run_in_its_way(options, runner_dies):
    world = World()
    world.work = lambda instance, attempt: Work(600_000)
    job = spec(heartbeat=5, max_late=20, **options)
    a = world.instance(job)
    world.advance(10)
    b = world.instance(job, name="b", share=0)
    world.advance(50_000)
    a.remove()  # Its run continues, but it claims no further slot.
    world.cut(of="b")
    world.advance(20_000)
    if runner_dies:
        a.kill()
    world.advance(51_000)  # The outage ends a second after the slot of minute 2.
    end_outage(world, b)
    world.advance(HEARTBEAT_MS)
    assert [event.slot_ms for event in b.events("start")] == [SLOT_MS + 60_000]


@pytest.mark.parametrize("seed", slow_except(range(60), 0))
def test_random_outages_cost_no_healthy_runner_its_run(seed):
    assert runs_lost_in_outage(random.Random(seed)) == []
