"""Startup: unfinished runs, catch-up and an unavailable store."""

import pytest

from leaselib._engine.core.jobs.loading import MAX_JOBS_PER_QUERY
from leaselib._util.clock import from_ms
from leaselib.errors import StoreError
from tests.support.harness import START_MS, Delivery, Work, World, spec
from tests.support.harness.core_scenarios import ACTION_POLL_MS, LEASE_MS, create_dead_run


def test_dead_run_in_the_future_does_not_hide_the_latest_run():
    """The store's clock has been set back."""
    world = World()
    world.store_offset_ms = 3_600_000
    create_dead_run(world, START_MS + 3_600_000)
    world.store_offset_ms = 0
    create_dead_run(world)
    world.advance(LEASE_MS + 1_000)
    a = world.instance(spec(overlap="allow"))
    world.advance(10)
    assert [(event.slot_ms, event.reason) for event in a.events("start")] == [(START_MS, "takeover")]


def test_overlap_in_the_future_does_not_prevent_catch_up():
    """The store's clock has been set back."""
    world = World()
    world.store_offset_ms = 3_600_000
    ahead_ms = START_MS + 3_600_000
    create_dead_run(world, ahead_ms)
    world.advance(1)
    assert world.store.claim("job", from_ms(ahead_ms + 1), "other", "other").outcome == "overlap"
    assert world.store.finish("job", from_ms(ahead_ms), f"dead-{ahead_ms}", "success")
    world.store_offset_ms = 0
    a = world.instance(spec())
    world.advance(10_000)
    assert [(event.slot_ms, event.reason) for event in a.events("start")] == [(START_MS, "catch-up")]


def test_catch_up_zero_disables_catch_up():
    world = World()
    a = world.instance(spec(catch_up=0))
    world.advance(59_999)
    assert world.sent("claim") == []
    world.advance(1)
    assert a.summary("start") == [("start", "scheduled")]


def test_manual_run_does_not_replace_a_catch_up():
    world = World()
    world.work = lambda instance, attempt: Work(10_000)
    a = world.instance(spec(catch_up=0))
    world.advance(500)
    a.run_now()
    world.advance(500)
    b = world.instance(spec(overlap="allow", every=3_600), name="b")
    world.advance(1_000)
    assert [(event.slot_ms, event.reason) for event in b.events("start")] == [(START_MS, "catch-up")]


def test_job_added_after_startup_is_caught_up():
    world = World()
    a = world.instance()
    world.advance(5_000)
    a.add(spec())
    world.advance(0)
    assert a.summary("start") == [("start", "catch-up")]


@pytest.mark.slow
def test_job_states_are_loaded_in_groups_without_removed_jobs():
    world = World()
    a = world.instance(*(spec(f"job{n}", every=86_400) for n in range(1_000)), start=False)
    for n in range(499):
        a.remove(f"job{n}")
    a.start()
    world.advance(1_000)
    assert sorted(map(len, world.loads())) == [1, 500]
    assert all(job.next_claim for job in a.coordinator.jobs.values())


@pytest.mark.parametrize("how", ["paused", "cut off"])
def test_catch_up_after_an_interruption_yields_to_an_imminent_slot(how: str):
    world = World()
    world.work = lambda instance, attempt: Work(5_000)
    a = world.instance(spec(max_late=20, catch_up=200))
    world.advance(10_000)
    if how == "paused":
        a.freeze(169_700)
    else:
        world.cut()
        world.advance(169_000)
        world.restore()
    world.advance(START_MS + 189_000 - world.now_ms)
    assert [event.slot_ms - START_MS for event in a.events("start")] == [0, 180_000]


@pytest.mark.parametrize("kinds", [(), ("states",)], ids=["unreachable", "only reads fail"])
def test_outage_at_startup_is_reported_once_and_jobs_start_afterwards(kinds: tuple[str, ...]):
    world = World()
    world.cut(*kinds)
    a = world.instance(spec())
    world.advance(20_000)
    assert a.summary() == [("store_error", "unreachable")]
    assert world.batch_count <= (45 if kinds else 30), "retries must back off"  # A probe precedes each read.
    world.restore()
    world.advance(2_000)
    assert sorted(a.summary()) == [
        ("start", "catch-up"),
        ("store_error", "unreachable"),
        ("store_ok", None),
        ("success", None),
    ]


def test_malformed_records_stop_only_their_own_job():
    world = World()
    damaged = StoreError("the record of bad is malformed", job="bad")
    world.delivery = lambda batch: Delivery(
        error=damaged, affects=lambda c: c.kind == "states" and "bad" in c.body.jobs
    )
    a = world.instance(spec("bad"), spec("good"))
    world.advance(29_000)
    assert [(event.job, event.reason) for event in a.events("store_error")] == [("bad", "malformed")]
    assert {event.job for event in a.events("success")} == {"good"}
    assert len(world.loads()) == 1
    world.restore()
    world.advance(2_000)
    assert {event.job for event in a.events("success")} == {"good", "bad"}, "it is tried again half a minute later"
    assert [event.job for event in a.events("store_ok")] == ["bad"]


def test_store_that_is_down_at_startup_is_retried_even_if_its_errors_name_a_job():
    world = World()
    world.inject(Delivery(error=StoreError("timed out", transient=True, job="job")))
    a = world.instance(spec(catch_up=0))
    world.advance(20_000)
    assert a.summary() == [("store_error", "unreachable")]
    assert 10 < world.batch_count <= 30, "retries must back off"
    world.restore()
    world.advance(45_000)
    assert a.summary("store_ok", "success") == [("store_ok", None), ("success", None)]


def test_probe_that_fails_for_one_job_is_repeated_with_another():
    world = World()
    damaged = StoreError("wrong value type", job="bad")
    world.inject(Delivery(error=damaged, affects=lambda request: request.job == "bad"))
    a = world.instance(spec("bad", catch_up=0), spec("good", catch_up=0))
    world.advance(65_000)
    assert [(event.job, event.reason) for event in a.events("store_error")] == [("bad", "malformed")]
    assert {event.job for event in a.events("success")} == {"good"}
    assert world.batch_count < 20 + 65_000 // ACTION_POLL_MS


@pytest.mark.slow
def test_jobs_are_refreshed_periodically_without_duplicating_retries():
    world = World()
    world.instance(*(spec(f"job{n}", every=86_400, catch_up=0) for n in range(1_000)))
    world.advance(601_000)
    assert list(map(len, world.loads())) == [500] * 2 * 2
    damaged = StoreError("malformed", job="job7")
    world.delivery = lambda batch: Delivery(
        error=damaged, affects=lambda c: c.kind == "states" and "job7" in c.body.jobs
    )
    world.advance(600_000)
    assert sum("job7" in names for names in world.loads()) <= 1 + 1 + 2 + 600 // 30


def test_many_jobs_are_loaded_in_queries_of_bounded_size():
    world = World()
    world.instance(*[spec(f"job-{n}", every=86_400, catch_up=0) for n in range(MAX_JOBS_PER_QUERY + 1)])
    world.advance(10)
    assert [len(query.body.jobs) for query in world.sent("states")] == [MAX_JOBS_PER_QUERY, 1]
