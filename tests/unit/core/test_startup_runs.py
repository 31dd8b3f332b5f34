"""Startup runs that meet busy workers, removals, refusals and store errors."""

import weakref

import pytest

from leaselib import At
from leaselib._engine.core.claims.startup import RECHECK_MS, TOGETHER_MS
from leaselib._engine.core.shared_state import MAX_HUNG_HANDLERS
from leaselib._util.clock import from_ms
from leaselib.errors import StoreError
from tests.support.harness import START_MS, Delivery, Work, World, spec
from tests.support.harness.core_scenarios import (
    LEASE_MS,
    create_dead_run,
    create_finished_run,
    hourly,
    without_catch_up,
)


@pytest.fixture
def world():
    """Return a world in which no slot is recent enough to delay a startup run."""
    world = World()
    world.advance(120_000)
    return world


def on_start(name="job", **options):
    return without_catch_up(name, every=3_600, run_on_start=True, **options)


def with_busy_worker(world, duration_ms):
    world.work = lambda instance, attempt: Work(duration_ms)
    a = world.instance(hourly("other"), workers=1)
    world.advance(0)
    return a


def started_slots(world):
    """Return the slot of each attempt of the job, on all instances."""
    starts = [event for instance in world.instances.values() for event in instance.events("start")]
    return [event.slot_ms for event in starts if event.job == "job"]


def test_job_added_just_after_another_does_not_wait_while_a_worker_is_free(world):
    a = world.instance()
    for name in ("first", "second"):
        a.add(on_start(name))
        world.advance(10)
    assert [event.job for event in a.events("success")] == ["first", "second"]


def test_store_is_read_only_for_the_runs_that_could_get_a_busy_worker(world):
    a = with_busy_worker(world, 60_000)
    for number in range(10):
        a.add(on_start(f"job{number}"))
    world.advance(RECHECK_MS)
    world.requests.clear()
    for _ in range(50):
        a.decide(lambda _: a.coordinator.refresh_job("other"))  # Keeps the instance awake.
        world.advance(RECHECK_MS // 10)
    assert 0 < len([job for request in world.sent("states") for job in request.body.jobs if job != "other"]) <= 5


@pytest.mark.parametrize("is_unlisted", [False, True])
def test_run_that_waits_for_a_worker_starts_unless_its_job_is_removed(world, is_unlisted):
    a = with_busy_worker(world, RECHECK_MS // 2)
    a.add(on_start())
    world.advance(10)
    if is_unlisted:
        a.remove()
    world.advance(RECHECK_MS)
    assert [event.job for event in a.events("start")] == (["other"] if is_unlisted else ["other", "job"])


def test_run_that_waits_for_a_worker_is_skipped_if_its_job_is_paused_meanwhile(world):
    a = with_busy_worker(world, 5_000)
    a.add(on_start())
    world.advance(2_000)
    world.store.pause("job")
    world.advance(10_000)
    assert (started_slots(world), a.summary("skip")) == ([], [("skip", "paused")])


def test_waiting_run_gives_up_its_slot_for_that_of_a_later_start(world):
    """With the old slot, the two instances could each start a run."""
    a = with_busy_worker(world, TOGETHER_MS + 5_000)
    a.add(on_start(overlap="allow"))
    world.advance(TOGETHER_MS + 1_000)
    later_start_ms = world.now_ms
    world.inject(Delivery(out_ms=6_000), "claim", of="b")
    world.instance(on_start(overlap="allow"), name="b")
    world.advance(10_000)
    assert started_slots(world) == [later_start_ms]


def test_waiting_run_keeps_its_slot_when_the_first_instance_stops(world):
    """With a new slot, it could start a second run beside an instance that has already sent its claim."""
    first_start_ms = world.now_ms
    a = with_busy_worker(world, 3_000)
    first = world.instance(hourly("another"), name="first", workers=1)  # Its worker is busy too.
    world.advance(0)
    first.add(on_start(overlap="allow"))
    world.advance(100)
    a.add(on_start(overlap="allow"))
    world.advance(100)
    first.stop()
    world.advance(5_000)
    assert started_slots(world) == [first_start_ms]


def test_restart_of_an_instance_that_was_not_the_first_does_not_repeat_the_run(world):
    world.inject(Delivery(out_ms=100), "update_metadata", of="slow")
    slow = world.instance(on_start(), name="slow")
    world.advance(10)
    first_slot_ms = world.now_ms
    world.instance(on_start(), name="first")  # Its slot reaches the store before that of the slow instance.
    world.advance(2_000)
    slow.stop()
    world.advance(2_000)
    world.instance(on_start(), name="restarted")
    world.advance(2_000)
    assert started_slots(world) == [first_slot_ms]


def test_run_that_a_slot_has_replaced_is_not_revived_by_an_instance_that_starts_soon_after():
    world = World()
    world.advance(3_600_000 - 500)
    world.instance(on_start(overlap="allow"))
    world.advance(10_000)
    world.instance(on_start(overlap="allow"), name="b")
    world.advance(10_000)
    assert started_slots(world) == [START_MS + 3_600_000]


@pytest.mark.parametrize("rival", [None, create_dead_run, create_finished_run], ids=["won", "running", "finished"])
def test_run_that_has_started_is_not_repeated_if_the_store_then_loses_its_data(world, rival):
    slot_ms = world.now_ms
    world.inject(Delivery(out_ms=100), "claim")
    world.instance(on_start())
    world.advance(50)
    if rival is not None:
        rival(world, slot_ms)
    world.advance(RECHECK_MS // 2)
    world.reset_store()
    world.advance(5 * RECHECK_MS)
    assert started_slots(world) == ([slot_ms] if rival is None else [])


def test_run_that_a_slot_has_replaced_is_not_revived_if_the_store_then_loses_its_data():
    world = World()
    world.advance(3_600_000 - 500)
    world.instance(on_start())
    world.advance(10_000)
    world.reset_store()
    world.advance(10_000)
    assert started_slots(world) == [START_MS + 3_600_000]


def test_waiting_run_is_not_postponed_if_the_clock_of_the_store_is_set_back(world):
    world.inject(Delivery(back_ms=50), "update_metadata")  # Otherwise, endless proposals would hang the test.
    a = with_busy_worker(world, 10_000)
    a.add(on_start())
    world.advance(100)
    world.store_offset_ms = -1_800_000
    world.advance(20_000)
    assert [slot_ms <= world.store_ms for slot_ms in started_slots(world)] == [True]


def test_run_waits_until_a_hung_handler_returns(world):
    a = world.instance(on_start())
    a.coordinator.core.hung_handlers["job"] = MAX_HUNG_HANDLERS
    world.advance(3 * RECHECK_MS)
    assert world.sent("claim") == []
    a.coordinator.core.hung_handlers.clear()
    world.advance(2 * RECHECK_MS)
    assert a.summary() == [("start", "manual"), ("success", None)]


@pytest.mark.parametrize(("finished_ms", "waits"), [(START_MS, False), (START_MS - 1, True)])
def test_run_waits_for_a_recent_slot_only_until_that_has_started(finished_ms, waits):
    world = World()
    create_finished_run(world, finished_ms)
    world.advance(1_100)
    a = world.instance(on_start(jitter=0.5, max_late=1))
    world.advance(10)
    assert a.summary("start") == ([] if waits else [("start", "manual")])


def test_run_does_not_supersede_a_slot_that_an_older_instance_can_still_start():
    world = World()
    world.advance(3_590_000)
    older = world.instance(without_catch_up(every=3_600), name="older")
    world.advance(9_000)
    older.freeze(10_000)
    world.advance(5_000)
    world.instance(on_start(), name="new")
    world.advance(70_000)
    assert started_slots(world) == [START_MS + 3_600_000]


def test_claim_that_can_never_win_is_not_repeated(world):
    create_finished_run(world, world.now_ms + 500)
    world.advance(1)
    world.instance(on_start())
    world.advance(5 * RECHECK_MS)
    (claim,) = world.sent("claim")
    assert world.run(claim.body.slot_ms) is None


def test_run_survives_an_outage_with_a_permanent_error(world):
    world.inject(Delivery(error=StoreError("wrong password")), "update_metadata", times=1)
    a = world.instance(on_start())
    world.advance(60_000)
    assert a.summary("store_error", "skip", "start") == [("store_error", "permanent"), ("start", "manual")]


@pytest.mark.parametrize(("overlap", "waits"), [("skip", True), ("allow", False)])
def test_run_waits_for_a_live_run_only_if_they_must_not_overlap(world, overlap, waits):
    world.work = lambda instance, attempt: Work(20_000)
    a = world.instance(spec("job", every=3_600, overlap=overlap))
    world.advance(5_000)
    assert len(a.events("start")) == 1
    world.requests.clear()
    b = world.instance(on_start(overlap=overlap))
    world.advance(5_000)
    manual_claims = [request for request in world.sent("claim") if request.body.reason == "manual"]
    assert len(manual_claims) == (0 if waits else 1)
    world.advance(20_000)
    assert [event.reason for event in b.events("start")] == ["manual"]


@pytest.mark.parametrize("kind", ["states", "update_metadata", "claim"])
@pytest.mark.parametrize("transient", [False, True])
def test_error_of_the_job_is_retried_only_if_it_is_transient(world, kind, transient):
    error = StoreError("refused", transient=transient, job="job")
    world.inject(Delivery(error=error), kind, times=1)
    a = world.instance(on_start())
    world.advance(10 * RECHECK_MS)
    expected = ("start", world.now_ms - 10 * RECHECK_MS, None)
    if not transient:
        expected = ("skip", expected[1], "refused")
    assert [(event.name, event.slot_ms, event.error) for event in a.events("start", "skip")] == [expected]


@pytest.mark.parametrize("error", [None, StoreError("malformed", job="job")])
@pytest.mark.parametrize("change", ["stop", "remove"])
def test_run_is_dropped_silently_if_its_job_ends_while_it_is_read(world, change, error):
    world.inject(Delivery(back_ms=100, error=error), "states")
    a = world.instance(on_start())
    world.advance(50)
    getattr(a, change)()
    world.advance(2 * RECHECK_MS)
    assert (a.events("start", "skip"), world.sent("update_metadata")) == ([], [])


def test_run_yields_to_the_takeover_of_a_dead_run(world):
    create_dead_run(world, world.now_ms)
    world.advance(LEASE_MS + 1)
    a = world.instance(on_start(jitter=3, overlap="allow"), share=1.0)
    world.advance(5 * RECHECK_MS)
    assert a.summary("start") == [("start", "takeover")]
    assert [request.body.reason for request in world.sent("claim")] == ["takeover"]


@pytest.mark.parametrize(("age_ms", "waits"), [(500, True), (60_000, False), (-60_000, False)])
def test_run_waits_for_the_last_slot_of_a_schedule_while_another_instance_may_claim_it(world, age_ms, waits):
    a = world.instance(on_start(max_late=0.1)._replace(schedule=At(from_ms(world.now_ms - age_ms))))
    world.advance(10)
    assert a.summary("start") == ([] if waits else [("start", "manual")])
    world.advance(2 * RECHECK_MS)
    assert a.summary("start") == [("start", "manual")]


def test_run_starts_as_soon_as_a_worker_is_free(world):
    a = with_busy_worker(world, RECHECK_MS // 2)
    a.add(on_start())
    world.advance(RECHECK_MS // 2)
    assert [event.job for event in a.events("start")] == ["other", "job"]


def test_job_that_is_removed_while_its_run_waits_does_not_stay_in_memory(world):
    a = with_busy_worker(world, 600_000)

    def handler():
        pass

    reference = weakref.ref(handler)
    a.add((*on_start()._replace(schedule=At(from_ms(START_MS))), handler))
    del handler
    world.advance(10)
    a.remove()
    world.advance(3 * RECHECK_MS)
    assert reference() is None
