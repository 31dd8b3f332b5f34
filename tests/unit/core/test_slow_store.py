"""A store that is slow, but answers, delays work. It is taken neither for an outage nor for a suspension."""

import itertools

import pytest

from leaselib import At
from leaselib._leases.time_limits import SLOW_BATCH_FACTOR
from leaselib._util.clock import from_ms
from leaselib.errors import StoreError
from tests.support.harness import START_MS, Delivery, Work, World, lost_request, spec
from tests.support.harness.core_scenarios import (
    ERROR_THEN_OK,
    HEARTBEAT_MS,
    LEASE_MS,
    MINUTE_MS,
    TAKEOVER_BOUND_MS,
    fail_requests,
    locked,
    running_attempt,
    store_events,
    without_catch_up,
)
from tests.support.harness.network import DELIVERED, transient_error

SLOT_MS = START_MS + 5_000


def slow_down(world, reply_ms):
    world.inject(Delivery(out_ms=reply_ms // 2, back_ms=reply_ms // 2))


def stored_run_and_backup():
    """Return a world, an instance that has just started a stored job, and its backup."""
    world = World()
    world.work = lambda instance, attempt: Work(60 * MINUTE_MS)
    world.store.put_job("job", "send", At(from_ms(SLOT_MS)))
    runner, backup = world.instance(name="runner"), world.instance(name="backup")
    for instance in (runner, backup):
        instance.add_handler(on_store_loss="continue")
    world.advance(SLOT_MS - START_MS + HEARTBEAT_MS)
    if backup.coordinator.attempts:
        runner, backup = backup, runner
    return world, runner, backup


@pytest.mark.parametrize("reply_ms", [1_200, 3_000, 4_800])
def test_crashed_stored_job_is_taken_over(reply_ms):
    world, runner, backup = stored_run_and_backup()
    slow_down(world, reply_ms)
    runner.kill()
    round_trips = 6  # Three polls, the load and the claim, and a batch that was in their way.
    world.advance(TAKEOVER_BOUND_MS + round_trips * reply_ms)
    assert backup.summary("start") == [("start", "takeover")]
    assert store_events(backup) == []


def test_crashed_stored_job_is_taken_over_although_no_search_finishes_beside_a_claim():
    world, runner, backup = stored_run_and_backup()
    world.work = lambda instance, attempt: Work(10)
    backup.add(spec("tick", every=5, overlap="allow"))
    batch_ms, search_ms = 8_000, 14_000  # At 2 seconds per reply, these need several round trips.

    def is_search(request):
        return request.kind == "find_jobs"

    def deliver(batch):
        if batch.channel != "main":
            return DELIVERED
        if not any(map(is_search, batch.requests)):
            return Delivery(back_ms=batch_ms)
        if not any(request.kind == "claim" for request in batch.requests):
            return Delivery(back_ms=search_ms)
        total_ms = SLOW_BATCH_FACTOR * batch.timeout_ms
        return Delivery(back_ms=total_ms, error=transient_error("timed out"), affects=is_search)

    world.delivery = deliver
    runner.kill()
    world.advance(3 * MINUTE_MS)
    assert (world.run(SLOT_MS).attempt, world.run(SLOT_MS).status) == (2, "success")

    starts_before = len(backup.events("start"))
    world.advance(MINUTE_MS)
    assert len(backup.events("start")) > starts_before  # The searches do not keep the claims out in turn.


def test_crashed_stored_job_is_taken_over_by_a_backup_that_keeps_being_paused():
    world, runner, backup = stored_run_and_backup()
    runner.kill()
    pause_ms, awake_ms = 3_000, 200
    for _ in range(2 * MINUTE_MS // (pause_ms + awake_ms)):
        backup.freeze(pause_ms)
        world.advance(pause_ms + awake_ms)
    assert backup.summary("start") == [("start", "takeover")]


@pytest.mark.parametrize("reply_ms", [0, 1_200])
@pytest.mark.parametrize("second_pause_ms", [3_000, 6_000, 2 * LEASE_MS])
def test_time_in_a_second_pause_is_not_time_for_the_runner_to_renew(reply_ms, second_pause_ms):
    world, runner, backup = stored_run_and_backup()
    slow_down(world, reply_ms)
    first_pause_ms, awake_ms = 2 * LEASE_MS, 200 + reply_ms
    runner.freeze(first_pause_ms + awake_ms + second_pause_ms + 200)
    backup.freeze(first_pause_ms)
    world.advance(first_pause_ms + awake_ms)
    backup.freeze(second_pause_ms)
    world.advance(second_pause_ms + MINUTE_MS)
    assert (backup.events("start"), world.run(SLOT_MS).attempt) == ([], 1)


def test_search_that_fails_beside_answered_requests_is_no_outage():
    world = World()
    a = world.instance(spec(every=10, catch_up=0))
    a.add_handler()
    world.advance(1_000)

    def is_search_for_dead_runs(request):
        return request.kind == "find_jobs" and request.body.index_name == "abandoned"

    fail_requests(world, transient_error("timed out"), is_search_for_dead_runs)
    world.advance(MINUTE_MS)
    assert (len(a.events("start")), store_events(a)) == (6, [])
    assert a.warnings == ["Cannot look for stored jobs to take over. Retrying. timed out"]


def test_write_that_is_refused_beside_answered_requests_is_an_outage():
    world = World()
    a = world.instance(spec(every=3_600, catch_up=0))
    a.add_handler()
    world.advance(1_000)
    fail_requests(world, transient_error("read-only"), lambda request: request.kind in ("put_entry", "probe"))
    world.advance(MINUTE_MS)
    assert store_events(a) == [("store_error", "unreachable")]


def test_lease_is_renewed_on_the_main_connection_while_the_other_takes_long_to_open():
    world, a, _ = running_attempt()
    reply = Delivery(back_ms=3_000)
    is_open = False

    def deliver(batch):
        nonlocal is_open
        if batch.channel == "main" or is_open:
            return reply
        if any(request.kind == "heartbeat" for request in batch.requests):
            return lost_request(after_ms=2 * batch.timeout_ms)
        is_open = True
        return Delivery(back_ms=8 * reply.back_ms)

    world.delivery = deliver
    world.advance(3 * MINUTE_MS)
    assert (a.signals, is_open) == ({}, True)


def test_probe_of_the_heartbeat_connection_has_the_limit_of_a_heartbeat():
    world, _, _ = running_attempt(lease=6, heartbeat=1)
    limits_ms = set()

    def deliver(batch):
        if batch.channel == "main":
            return DELIVERED
        limits_ms.add(batch.timeout_ms)
        return lost_request()

    world.delivery = deliver
    world.advance(10_000)
    assert limits_ms == {1_000}


def test_wait_for_a_slow_batch_does_not_cancel_the_scan_for_overdue_jobs():
    world = World()
    a = world.instance(spec(every=1, catch_up=0))
    slow_down(world, 9_000)  # A batch can take several round trips.
    world.advance(10 * MINUTE_MS)
    assert a.overdue_scans >= 9


@pytest.mark.parametrize("edit_interval_ms", [100, 300, 700])
def test_takeover_of_a_job_that_is_edited_meanwhile_starts_its_handler(edit_interval_ms):
    world, runner, backup = stored_run_and_backup()
    slow_down(world, 300)
    runner.kill()
    for _ in range(TAKEOVER_BOUND_MS // edit_interval_ms):
        world.store.put_job("job", "send", At(from_ms(world.store_ms + 2_000)))
        backup.decide(lambda _: backup.coordinator.refresh_job("job"))
        world.advance(edit_interval_ms)
    assert backup.summary("start", "interrupted") == [("start", "takeover")]


@pytest.mark.parametrize("start_ms", [0, 3_000, 6_000, 8_000])
def test_longest_jitter_leaves_time_for_the_claim_before_the_next_slot(start_ms):
    world = World()
    world.work = lambda instance, attempt: Work(13_000)
    world.advance(start_ms)
    slow_down(world, 200)
    a = world.instance(spec(every=10, jitter=10), share=1.0)
    world.advance(2 * MINUTE_MS)
    assert {event.reason for event in a.events("skip")} == {"overlap"}
    assert all(at_ms < event.slot_ms + 10_000 for at_ms, event in a.emitted if event.name == "start")


@pytest.mark.parametrize("interval_s", [10, 3_600])
@pytest.mark.parametrize("reply_ms", [1_200, 3_000, 4_800])
def test_polls_that_are_always_due_do_not_prolong_an_outage(reply_ms, interval_s):
    world = World()
    a = world.instance(spec(every=interval_s), *(spec(f"other{number}", every=3_600) for number in range(3)))
    a.add_handler()
    slow_down(world, reply_ms)
    world.advance(MINUTE_MS)
    world.cut()
    world.advance(20_000)
    starts_before = len(a.events("start"))
    slow_down(world, reply_ms)
    round_trips = 7
    world.advance(2 * HEARTBEAT_MS + round_trips * reply_ms)
    assert store_events(a) == ERROR_THEN_OK
    assert (len(a.events("start")) > starts_before) == (interval_s == 10)


def test_search_that_is_refused_beside_answered_requests_is_an_outage():
    world = World()
    a = world.instance(without_catch_up())
    world.advance(1_000)
    fail_requests(world, StoreError("permission denied"), lambda request: request.kind == "find_jobs")
    world.advance(5_000)
    assert store_events(a) == [("store_error", "permanent")]


def test_search_that_times_out_alone_is_an_outage():
    world = World()
    world.work = lambda instance, attempt: Work(10)
    for number in range(20):  # In a backlog, the instance also searches between its polls.
        world.store.put_job(f"job{number}", "send", At(from_ms(START_MS)))
    a = world.instance(workers=1)
    a.add_handler()
    world.delivery = lambda batch: (
        DELIVERED if any(sent.kind != "find_jobs" for sent in batch.requests) else lost_request()
    )
    world.advance(200)
    assert store_events(a)[:1] == ERROR_THEN_OK[:1]


def test_search_that_keeps_timing_out_without_a_claim_does_not_delay_the_next_claim():
    world = World()
    a = world.instance(without_catch_up(every=7))
    a.add_handler()
    reply_ms = 2_000
    error = transient_error("timed out")
    world.inject(Delivery(back_ms=reply_ms, error=error, affects=lambda request: request.kind == "find_jobs"))
    world.advance(40_000)
    assert max(at_ms - event.slot_ms for at_ms, event in a.emitted if event.name == "start") < 3 * reply_ms


@pytest.mark.parametrize(
    ("kind", "error"),
    [(None, None), ("find_jobs", StoreError("malformed", job="other")), ("finish", locked())],
    ids=["no error", "search is refused", "other request times out"],
)
def test_every_batch_carries_a_waiting_claim_unless_a_search_has_timed_out(kind, error):
    world = World()
    a = world.instance(without_catch_up(every=2, overlap="allow"))
    a.add_handler()
    reply_ms = 2_000
    world.inject(Delivery(back_ms=reply_ms, error=error, affects=lambda request: request.kind == kind))
    world.advance(20_000)
    starts_ms = [at_ms for at_ms, event in a.emitted if event.name == "start"]
    assert {later - earlier for earlier, later in itertools.pairwise(starts_ms)} == {reply_ms}
