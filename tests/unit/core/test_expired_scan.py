"""The periodic scan that finds dead runs."""

import collections

import pytest

from leaselib import MemoryStore
from leaselib._leases.requests import ScanExpired
from leaselib._util.clock import from_ms
from tests.support.harness import START_MS, Work, World, spec
from tests.support.harness.core_scenarios import (
    HEARTBEAT_MS,
    LEASE_MS,
    MINUTE_MS,
    TAKEOVER_BOUND_MS,
    create_dead_run,
    hourly,
    runner_and_backup,
    takeover_times,
    without_catch_up,
)


@pytest.mark.slow
def test_backup_requests_do_not_grow_with_the_number_of_runs():
    world = World()
    world.work = lambda instance, attempt: Work(600_000)
    jobs = [hourly(f"job{number}") for number in range(100)]
    for name in "abcdefghij":
        world.instance(*jobs, name=name, workers=100, share=None)
    world.advance(60_000)
    before = len(world.requests)
    world.advance(60_000)
    kinds = collections.Counter(request.kind for request in world.requests[before:])
    assert kinds["heartbeat"] > 1_000
    polls = {"ping", "list_entries", "find_jobs", "put_entry"}
    assert kinds.keys() == {"heartbeat", "scan", *polls}
    assert max(kinds[kind] for kind in polls) < 250, "each of the ten instances polls about 20 times a minute"
    assert kinds["scan"] < 150


@pytest.mark.parametrize("end", ["remove", "stop", "reset"])
def test_dead_run_is_not_started_after_removal_stop_or_reset(end: str):
    world, a, b = runner_and_backup()
    a.kill()
    if end == "reset":
        world.reset_store()
    else:
        getattr(b, end)()
    world.advance(200_000)
    assert b.events("start", "lost", "interrupted") == []
    assert len(takeover_times(world)) == (1 if end == "reset" else 0), "only the claim planned at startup is sent"


def test_instance_that_had_no_job_for_a_while_still_takes_over():
    world, a, b = runner_and_backup()
    b.remove()
    world.advance(MINUTE_MS)
    b.add(hourly())
    world.advance(2 * MINUTE_MS)
    a.kill()
    world.advance(TAKEOVER_BOUND_MS)
    assert b.summary("start") == [("start", "takeover")]


def test_finished_run_is_no_longer_watched():
    world, _, b = runner_and_backup(work_ms=60_000)
    assert b.coordinator.backups_held() == 0, "no scan has run yet"
    world.advance(40_000)
    assert (b.coordinator.backups_held(), b.watched) == (1, [START_MS])
    world.advance(20_000 + 2 * HEARTBEAT_MS)
    assert (b.coordinator.backups_held(), b.watched) == (0, [])


@pytest.mark.parametrize("own", [0, 1, 3])
def test_backup_with_its_own_runs_takes_over_on_a_store_that_scans_only_named_jobs(own: int):
    world = World()
    world.work = lambda instance, attempt: Work(600_000)

    def respond(request):
        (found,) = MemoryStore.execute(world.store, [request], 1)
        if not isinstance(request, ScanExpired):
            return found
        expired = tuple(record for record in found.expired if record.job in request.jobs)
        return found._replace(running=len(world.store.unfinished(request.jobs)), expired=expired)

    world.store.execute = lambda requests, timeout: [respond(request) for request in requests]
    job = spec(every=10, lease=3, heartbeat=0.5, catch_up=0)
    a = world.instance(job, name="a")
    b = world.instance(job, *(hourly(f"own{number}") for number in range(own)), name="b")
    world.advance(9_990)
    b.freeze(20)
    world.advance(2_000)
    assert (len(a.coordinator.attempts), len(b.coordinator.attempts)) == (1, own)
    a.kill()
    world.advance(3_000 + 2 * 500)
    assert b.summary("start")[own:] == [("start", "takeover")]


def test_adding_a_job_with_a_shorter_heartbeat_speeds_up_the_scan():
    world = World()
    world.work = lambda instance, attempt: Work(600_000)
    quick = spec("quick", every=3_600, lease=2, heartbeat=0.3)
    a = world.instance(quick, name="a")
    b = world.instance(name="b")
    world.advance(1_000)
    b.add(hourly("slow"))
    world.advance(1_000)
    b.add(quick)
    world.advance(1_000)
    a.kill()
    world.advance(2_000 + 600)
    assert [(event.job, event.reason) for event in b.events("start")] == [("slow", "catch-up"), ("quick", "takeover")]


@pytest.mark.parametrize("dies_ms", [1_000, 100_000])
def test_dead_manual_run_is_found_by_another_instance(dies_ms: int):
    world = World()
    world.work = lambda instance, attempt: Work(600_000)
    rare = spec(every=86_400, catch_up=0)
    a, b = (world.instance(rare, name=name) for name in "ab")
    world.advance(10)
    a.run_now()
    world.advance(dies_ms)
    a.kill()
    world.advance(TAKEOVER_BOUND_MS)
    assert b.summary("start") == [("start", "takeover")]


def test_dead_run_older_than_the_latest_run_is_not_started():
    world = World()
    a = world.instance(spec(every=600, catch_up=0))
    world.advance(601_000)
    world.store.claim("job", from_ms(START_MS + 599_000), "dead", "dead", overlap="allow")
    world.advance(200_000)
    assert a.summary("start") == [("start", "scheduled")]


def test_scan_names_every_job_although_no_run_is_known():
    world = World()
    world.instance(without_catch_up("one"), without_catch_up("two"))
    world.advance(2 * HEARTBEAT_MS)
    assert [request.body.jobs for request in world.sent("scan")] == [("one", "two")]


def test_first_scan_finds_a_lease_that_expired_during_a_long_outage():
    world = World()
    a = world.instance(without_catch_up(every=3_600))
    world.advance(1_000)
    create_dead_run(world)
    world.cut()
    world.advance(200_000)
    world.restore()
    world.advance(15_000)
    assert a.summary("start") == [("start", "takeover")]


def test_waiting_slot_that_overlapped_a_handed_over_run_does_not_start():
    world = World()
    world.work = lambda instance, attempt: Work(600_000 if instance.name == "a" else 0, abort_delay_ms=0)
    a = world.instance(spec(jitter=20, catch_up=0), share=0.0)
    b = world.instance(spec(jitter=20, catch_up=0), name="b", share=1.0)
    world.advance(121_000)
    a.stop()
    world.advance(25_000)
    assert b.summary("start") == [("start", "hand-over")]


def test_slot_whose_claim_travels_with_the_scan_is_not_given_up_for_a_handed_over_run():
    world = World()
    world.work = lambda instance, attempt: Work(600_000 if instance.name == "a" else 0, abort_delay_ms=0)
    a = world.instance(spec(jitter=20, catch_up=0), share=0.0)
    b = world.instance(spec(jitter=20, catch_up=0), name="b", share=1.0)
    world.advance(121_000)
    b.freeze(20_000)  # When it wakes up, both its scan and its claim are due.
    a.stop()
    world.advance(25_000)
    assert b.summary("start", "success") == [("start", "scheduled"), ("success", None)]


def test_outage_that_is_shorter_than_a_lease_does_not_delay_a_takeover_beyond_its_end():
    world = World()
    a = world.instance(without_catch_up(every=3_600))
    world.advance(4_000)
    create_dead_run(world)
    world.advance(LEASE_MS - 500)
    world.cut()
    world.advance(15_000)
    world.restore()
    world.advance(2_100)
    assert a.summary("start") == [("start", "takeover")]
