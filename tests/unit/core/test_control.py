"""Operator actions, presence and the overdue scan election."""

import pytest

from leaselib._engine.core import InstanceSettings, Timing, WorkerCapacity
from leaselib._leases.metadata import RunRequest
from leaselib._leases.requests import UpdateJobMetadata
from leaselib._util.clock import from_ms
from tests.support.harness import (
    START_MS,
    Delivery,
    Instance,
    SentBatch,
    Work,
    World,
    lost_response,
    spec,
    transient_error,
)
from tests.support.harness.core_scenarios import MINUTE_MS

POLLING = Timing(presence_interval_ms=None, overdue_scan_interval_ms=None)


def request_run(world, job="job", deadline_ms=None):
    """Store an operator's run request without waiting for the run."""
    request = RunRequest(deadline_ms or world.now_ms + 30_000).to_json()
    world.store.send_request(UpdateJobMetadata.of(job, {f"request:{world.now_ms}": request}))


def polling_instance(world: World, name: str = "a", **options: object) -> Instance:
    """Create an instance that polls for operator actions every three seconds."""
    return world.instance(
        spec(catch_up=0, **options), name=name, workers=InstanceSettings(name, WorkerCapacity(4), POLLING)
    )


def test_run_cancelled_before_its_claim_is_confirmed_never_starts() -> None:
    world = World()
    a = polling_instance(world)
    world.inject(lost_response(1_000), "claim", times=1)
    world.advance(MINUTE_MS + 500)
    (run,) = world.store.cancel("job", actor="ann", reason="already paid")
    world.advance(5_000)
    assert a.summary("start", "failed") == [("failed", "cancelled")]
    ended = world.store.get("job", run.slot)
    assert (ended.status, ended.error, ended.attempt) == ("failed", "cancelled by ann: already paid", 1)
    assert a.free_workers == 4


def test_run_request_received_after_stop_is_ignored() -> None:
    world = World()
    a = polling_instance(world)
    world.work = lambda instance, attempt: Work(20_000)
    world.advance(MINUTE_MS + 500)
    world.delivery = lambda batch: Delivery(
        back_ms=300 if any(request.kind == "list_entries" for request in batch.requests) else 0
    )
    slot_ms = world.now_ms
    request_run(world)
    while not any(request.kind == "list_entries" and request.sent_ms >= slot_ms for request in world.requests):
        world.advance(1)
    a.stop()
    claims = len(world.sent("claim"))
    world.advance(30_000)
    assert len(world.sent("claim")) == claims
    assert "manual" not in {run.reason for run in world.store.runs("job")}


def test_schedule_reset_is_applied_even_if_the_first_poll_failed() -> None:
    world = World()
    world.instance(spec(every=7), name="first")
    world.advance(8_000)
    world.store.reschedule("job", "every 5 s", actor="ann")

    def first_poll_fails(batch: SentBatch) -> Delivery:
        early = world.now_ms < START_MS + 9_000
        error = transient_error("timed out") if early else None
        return Delivery(error=error, affects=lambda request: request.kind == "list_entries")

    world.delivery = first_poll_fails
    a = polling_instance(world, "second")
    world.advance(1_500)
    assert a.coordinator.jobs["job"].schedule_text == "every 5 s"
    world.store.reschedule("job", None, actor="ann")
    world.advance(10_000)
    assert a.coordinator.jobs["job"].schedule_text != "every 5 s"


def test_override_is_dropped_when_the_store_loses_it() -> None:
    world = World()
    a = polling_instance(world)
    world.advance(MINUTE_MS + 500)
    world.store.reschedule("job", "every 7 s", actor="ann")
    world.advance(10_000)
    assert a.coordinator.jobs["job"].schedule_text == "every 7 s"
    world.reset_store()
    world.advance(10_000)
    assert a.coordinator.jobs["job"].schedule_text == "every 1 min"


def test_instance_stopped_before_its_first_response_shuts_down() -> None:
    world = World()
    world.cut()
    settings = InstanceSettings("a", WorkerCapacity(4))
    a = world.instance(spec(), workers=settings)
    a.stop()
    world.advance(1_000)
    world.restore()
    world.advance(10_000)
    assert a.coordinator.is_drained()


def test_actions_during_a_suspension_are_applied_afterwards() -> None:
    world = World()
    a = polling_instance(world, every=3_600)
    world.store.claim("job", from_ms(START_MS - 1), "token", "another", lease=600)
    world.delivery = lambda batch: Delivery(back_ms=10)
    while len(world.sent("list_entries")) < 3:
        world.advance(1)
    a.freeze(20_000)
    world.advance(1_000)
    world.store.reschedule("job", "every 7 s", actor="ann")
    world.advance(19_000 + 4_000)
    assert a.coordinator.jobs["job"].schedule_text == "every 7 s"


def test_idle_instance_reads_clock_epoch_and_actions_in_one_batch() -> None:
    world = World()
    a = polling_instance(world, every=3_600, lease=900, heartbeat=300)
    world.advance(1_000)
    before = world.batch_count
    world.advance(30_000)
    assert world.batch_count - before == 10
    world.store_offset_ms += 5_000
    world.reset_store()
    world.advance(3_000)
    assert a.coordinator.health.clock.store_ms(a.boot_ms) == world.store_ms
    assert a.summary("store_error") == [("store_error", "reset")]


def test_first_slot_of_an_override_runs_even_if_it_precedes_the_next_poll() -> None:
    world = World()
    polling_instance(world, every=7)
    world.advance(MINUTE_MS - 1)
    world.store.reschedule("job", "every 1 min", actor="ann")
    world.advance(10_000)
    assert world.store.get("job", from_ms(START_MS + MINUTE_MS)) is not None


def test_run_request_waits_for_a_worker_until_its_deadline() -> None:
    world = World()
    world.instance(
        spec(every=10**9), spec("long", every=10**9), workers=InstanceSettings("a", WorkerCapacity(1), POLLING)
    )
    world.work = lambda instance, attempt: Work(2 * MINUTE_MS)
    for job in ("long", "job"):
        world.advance(5_000)
        request_run(world, job, deadline_ms=world.now_ms + 10 * MINUTE_MS)
    world.advance(3 * MINUTE_MS)
    assert [run.reason for run in world.store.runs("job")] == ["manual"]


def test_run_request_is_claimed_once_although_several_polls_return_it():
    world = World()
    a = polling_instance(world)
    world.advance(1_000)
    request_run(world)
    world.advance(30_000)
    assert len(world.sent("claim")) == 1
    assert a.summary("start") == [("start", "manual")]


def test_presence_follows_job_changes_data_loss_and_stop():
    world = World()
    a = world.instance(spec(), workers=InstanceSettings("a", WorkerCapacity(4)))
    world.advance(1_000)
    a.add(spec("other"))
    world.advance(1_000)
    assert [sorted(instance.jobs) for instance in world.store.instances()] == [["job", "other"]]
    world.reset_store()
    world.advance(31_000)
    assert [sorted(instance.jobs) for instance in world.store.instances()] == [["job", "other"]]
    a.stop()
    world.advance(0)
    assert [instance.stopped for instance in world.store.instances()] == [True]


def test_one_instance_per_minute_scans_for_overdue_jobs():
    world = World()
    a, b = (world.instance(spec(), name=name, workers=InstanceSettings(name, WorkerCapacity(4))) for name in "ab")
    world.advance(3 * MINUTE_MS)
    assert a.overdue_scans + b.overdue_scans == 3


def test_short_lived_instance_scans_for_overdue_jobs():
    world = World()
    a = world.instance(spec(), workers=InstanceSettings("a", WorkerCapacity(4)))
    world.advance(5_000)
    assert a.overdue_scans == 0
    world.advance(10_000)
    assert a.overdue_scans == 1


@pytest.mark.parametrize("event", ["suspension", "outage"])
def test_overdue_scan_waits_until_jobs_have_caught_up(event):
    world = World()
    a = world.instance(spec(), workers=InstanceSettings("a", WorkerCapacity(4)))
    world.advance(1_000)
    if event == "suspension":
        a.freeze(100_000)
        world.advance(100_000)
    elif event == "outage":
        world.cut()
        world.advance(100_000)
        world.restore()
    world.advance(58_000)
    assert a.overdue_scans == 0
    world.advance(MINUTE_MS)
    assert a.overdue_scans in (1, 2)  # These 60 seconds are part of two minutes.


@pytest.mark.slow
@pytest.mark.parametrize(
    "share", [pytest.param(0.0, marks=pytest.mark.slow), pytest.param(0.5, marks=pytest.mark.slow), 0.99]
)
@pytest.mark.parametrize("start_ms", [0, 25_000, 55_000])
def test_single_instance_scans_in_every_minute(share, start_ms):
    world = World()
    world.advance(start_ms)
    a = world.instance(spec(), workers=InstanceSettings("a", WorkerCapacity(4)), share=share)
    world.advance(2 * MINUTE_MS - start_ms - 1)
    for _ in range(10):
        before = a.overdue_scans
        world.advance(MINUTE_MS)
        assert a.overdue_scans == before + 1


def test_cancellation_brings_forward_only_the_heartbeat_of_its_run():
    world = World()
    world.work = lambda instance, attempt: Work(600_000)
    a = polling_instance(world, every=10, overlap="allow", lease=600, heartbeat=100)
    a.add(spec("other", every=20, catch_up=0, lease=600, heartbeat=100))
    world.advance(20_100)
    world.store.cancel("job", from_ms(START_MS + 20_000))
    world.advance(4_000)
    assert [(sent.job, sent.body.slot_ms) for sent in world.sent("heartbeat")] == [("job", START_MS + 20_000)]
