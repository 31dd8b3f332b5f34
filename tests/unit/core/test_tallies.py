"""Instances count each handler's runs exactly, with at most one write a minute."""

import itertools

import pytest

from leaselib import At, Every, Scheduler
from leaselib._engine.core import InstanceSettings, Timing, WorkerCapacity
from leaselib._engine.core.io import tallies
from leaselib._engine.runtime.housekeeping.overdue import find_overdue
from leaselib._leases.formats.entries import EntryKind
from leaselib._leases.requests import PutEntry
from leaselib._monitoring.reports.activity import HOUR, read_activity, read_handler_history
from leaselib._util.clock import from_ms, to_ms
from leaselib.testing import Simulation
from tests.support.harness import START_MS, Delivery, Work, World, lost_request, lost_response, spec
from tests.support.harness.core_scenarios import MINUTE_MS, TAKEOVER_BOUND_MS

HOUR_MS = 60 * MINUTE_MS
RARE_POLLS = Timing(poll_interval_ms=MINUTE_MS).with_poll_interval(MINUTE_MS)


def worker(world, name="a", timing=RARE_POLLS, heartbeat=60, lease=300, **options):
    instance = world.instance(name=name, workers=InstanceSettings(name, WorkerCapacity(4), timing))
    instance.add_handler(heartbeat=heartbeat, lease=lease, **options)
    return instance


def put_jobs(world, count, prefix="job", delay_ms=0):
    for number in range(count):
        world.store.put_job(f"{prefix}{number}", "send", At(from_ms(world.store_ms + delay_ms)))


def writes(world):
    return [sent for sent in world.sent("put_entry") if sent.body.kind == EntryKind.TALLIES]


def counts(store, handler="send"):
    day = read_activity(store._bind(), to_ms(store.now())).of(handler).day
    return day.succeeded, day.failed


def backlog(world):
    history = read_handler_history(world.store._bind(), "send", world.store_ms)
    return [count.value for count in history.backlogs[HOUR]]


def test_busy_instance_writes_once_a_minute_also_when_the_hour_changes():
    world = World()
    world.advance(HOUR_MS - START_MS % HOUR_MS - 3 * MINUTE_MS)
    world.store.put_job("often", "send", Every(seconds=20))
    a = worker(world)
    world.advance(6 * MINUTE_MS)
    assert {later.sent_ms - earlier.sent_ms for earlier, later in itertools.pairwise(writes(world))} == {MINUTE_MS}
    a.stop()
    world.advance(0)
    assert len(world.store.list_entries(EntryKind.TALLIES)) == 2
    assert counts(world.store) == (len(a.events("success")), 0) > (15, 0)


def test_nothing_is_written_while_idle_or_for_jobs_in_code():
    world = World()
    put_jobs(world, 3)
    a = worker(world)
    a.add(spec())
    world.advance(5 * MINUTE_MS)
    a.stop()
    world.advance(0)
    assert len(writes(world)) == 1
    assert read_activity(world.store._bind(), world.store_ms).handlers == {"send"}
    assert counts(world.store) == (3, 0)


def test_counts_are_exact_through_a_deploy():
    """One run ends before the stop, one during it, and one is handed over to an instance of the same name."""
    world = World()
    work = {"job0": Work(100), "job1": Work(2_000), "job2": Work(2_000, abort_delay_ms=0)}
    world.work = lambda instance, attempt: work[attempt.job.name]
    put_jobs(world, 3)
    old = worker(world)
    world.advance(1_000)
    old.stop()
    world.advance(2_000)
    assert counts(world.store) == (2, 0)
    worker(world, name="b")
    world.advance(3 * MINUTE_MS)
    assert counts(world.store) == (3, 0)


@pytest.mark.parametrize("kind", ["finish", "put_entry"])
@pytest.mark.parametrize("fault", [lost_request, lost_response])
def test_lost_messages_change_no_count(fault, kind):
    world = World()
    put_jobs(world, 3)
    world.work = lambda instance, attempt: Work(1_000, error="boom" if attempt.job.name == "job0" else None)
    worker(world)
    world.advance(900 if kind == "finish" else 5_900)
    world.inject(fault(), kind, times=1)
    world.advance(3 * MINUTE_MS)
    assert counts(world.store) == (2, 1)
    assert len(writes(world)) == (1 if kind == "finish" else 2)


def test_failed_write_does_not_hold_up_a_stop():
    world = World()
    put_jobs(world, 1)
    a = worker(world)
    world.advance(1_000)
    world.cut()
    a.stop()
    world.advance(1_000)
    assert a.coordinator.is_drained()


@pytest.mark.parametrize(("max_attempts", "expected"), [(1, (0, 1)), (2, (1, 0))])
def test_run_of_a_frozen_instance_counts_once(max_attempts, expected):
    world = World()
    world.work = lambda instance, attempt: Work(1_000)
    put_jobs(world, 1)
    options = {"timing": Timing(), "heartbeat": 5, "lease": 30, "max_attempts": max_attempts}
    a = worker(world, **options)
    world.advance(500)
    a.freeze(TAKEOVER_BOUND_MS + 5_000)
    worker(world, name="b", **options)
    world.advance(TAKEOVER_BOUND_MS + 15_000)
    assert counts(world.store) == expected


def test_each_try_counts_but_no_discarded_or_cancelled_run():
    scheduler = Scheduler("memory://")
    tries = []

    @scheduler.handler("send", discard_on=LookupError)
    def send(ctx, case):
        if case == "discarded":
            raise LookupError
        if case == "cancelled":
            scheduler.store.cancel("cancelled")
            ctx.sleep(60)
        with ctx.retry_later(on=OSError):
            tries.append(case)
            if len(tries) < 3:
                raise OSError

    with Simulation(scheduler, raise_errors=False) as simulation:
        for case in ("discarded", "cancelled", "retried"):
            scheduler.put_job(case, "send", At(simulation.now), kwargs={"case": case})
        simulation.advance(hours=2)
        reasons = [event.reason for event in simulation.events if event.name == "failed"]
        assert sorted(reasons, key=str) == [None, None, "cancelled", "discarded"]
        assert counts(simulation.store) == (1, 2)


def test_backlog_of_a_downtime_is_the_same_before_and_after_its_jobs_have_run():
    world = World()
    world.advance(-START_MS % HOUR_MS)
    put_jobs(world, 2, "first", delay_ms=MINUTE_MS)
    put_jobs(world, 3, "second", delay_ms=10 * MINUTE_MS)
    put_jobs(world, 1, "future", delay_ms=2 * HOUR_MS)
    world.advance(16 * MINUTE_MS)
    assert backlog(world)[-5:] == [0, 2, 2, 5, 5]
    worker(world)
    world.advance(MINUTE_MS)
    assert counts(world.store) == (5, 0)
    assert backlog(world)[-5:] == [0, 2, 2, 5, 0]


def test_store_evicts_old_entries_if_nobody_deletes_them(monkeypatch):
    monkeypatch.setattr(tallies, "MAX_ENTRIES", 2)
    world = World()
    for name in "abcd":
        put_jobs(world, 1, name)
        instance = worker(world, name)
        world.advance(1_000)
        instance.stop()
        world.advance(3 * MINUTE_MS)
    assert len(world.store.list_entries(EntryKind.TALLIES)) == 2


def test_housekeeping_deletes_entries_after_a_day():
    world = World()
    for name in ("old", "recent"):
        world.store.send_request(PutEntry(EntryKind.TALLIES, name, "{}"))
        world.advance(13 * HOUR_MS)
    assert list(find_overdue(world.store, lambda: True)) == []
    assert [entry.name for entry in world.store.list_entries(EntryKind.TALLIES)] == ["recent"]


def test_failure_in_the_same_batch_as_a_write_is_stored_by_the_next_one():
    """The read that precedes the failure's report returns just as the first write is due."""
    world = World()
    put_jobs(world, 2)
    work = {"job0": Work(1_000), "job1": Work(5_500, error="boom")}
    world.work = lambda instance, attempt: work[attempt.job.name]
    world.inject(Delivery(back_ms=500), "states")
    worker(world)
    world.advance(3 * MINUTE_MS)
    assert (counts(world.store), len(writes(world))) == ((1, 1), 2)


def test_peak_shows_a_backlog_that_comes_and_goes_within_one_bucket():
    world = World()
    world.advance(HOUR_MS - START_MS % HOUR_MS + 1_000)
    world.work = lambda instance, attempt: Work(100)
    put_jobs(world, 30)
    world.advance(10_000)
    worker(world)
    world.advance(2 * MINUTE_MS)
    history = read_handler_history(world.store._bind(), "send", world.store_ms)
    assert [peaks[-1].value for peaks in history.peaks.values()] == [30, 30]
    assert backlog(world) == [0] * 12
