"""What an instance reports and does when the store refuses its claim."""

from leaselib import Cron
from leaselib._engine.core.claims.slots import ZONE_MISMATCH
from leaselib._leases.requests import UpdateJobMetadata
from leaselib._util.clock import from_ms
from tests.support.harness import START_MS, LocalTimes, Work, World, spec
from tests.support.harness.core_scenarios import (
    LEASE_MS,
    MINUTE_MS,
    SLOT_MS,
    TAKEOVER_BOUND_MS,
    create_dead_run,
    create_finished_run,
    fail_requests,
    finish_run,
    locked,
    runner_and_backup,
    without_catch_up,
)


def test_new_run_reports_the_dead_run_that_it_supersedes():
    world = World()
    a = world.instance(without_catch_up())
    world.advance(MINUTE_MS - LEASE_MS)
    dead_slot_ms = world.now_ms
    create_dead_run(world, dead_slot_ms)
    world.advance(LEASE_MS)
    assert [(event.slot_ms, event.reason) for event in a.events("interrupted")] == [(dead_slot_ms, "superseded")]


def test_takeover_after_a_newer_run_reports_the_attempt_as_superseded():
    world, a, b = runner_and_backup()
    assert world.store.claim("job", from_ms(START_MS + 1), "newer", "c", lease=600, overlap="allow").outcome == "won"
    assert world.store.finish("job", from_ms(START_MS + 1), "newer", "success")
    a.kill()
    world.advance(TAKEOVER_BOUND_MS)
    assert [(event.name, event.slot_ms, event.attempt, event.reason) for event in b.events()] == [
        ("interrupted", START_MS, 1, "superseded")
    ]


def test_takeover_of_a_cancelled_run_reports_its_failure():
    world, a, b = runner_and_backup()
    a.kill()
    world.store.cancel("job", actor="ann", reason="already paid")
    world.advance(TAKEOVER_BOUND_MS)
    assert [(event.name, event.slot_ms, event.reason, event.error) for event in b.events()] == [
        ("failed", START_MS, "cancelled", "cancelled by ann: already paid")
    ]


def test_repeated_local_time_is_skipped_and_explained_once():
    world = World()
    for name, behind_ms in (("a", 0), ("b", 10_000)):
        world.instance(without_catch_up()._replace(schedule=LocalTimes(60, behind_ms)), name=name)
    world.advance(2 * MINUTE_MS + 10_000)
    skips = world.instances["b"].events("skip")
    assert [(event.reason, event.error) for event in skips[-2:]] == [("repeated", ZONE_MISMATCH), ("repeated", None)]


def test_claim_refused_as_rescheduled_makes_the_instance_load_the_new_schedule():
    world = World()
    a = world.instance(spec())
    world.advance(1_000)
    world.store.reschedule("job", "every 90 s")
    world.advance(MINUTE_MS + 30_000)
    assert [event.slot_ms for event in a.events("start")] == [START_MS, START_MS + 90_000]
    assert a.summary("rescheduled", "skip") == [("rescheduled", None)]


def test_slot_before_a_deleted_run_is_claimed_once_and_then_lost():
    world = World()
    a = world.instance(spec(overlap="allow", jitter=10))
    world.advance(MINUTE_MS)
    create_finished_run(world, SLOT_MS + 1)
    world.store.purge("job")
    world.advance(10_000)
    assert [claim.body.slot_ms for claim in world.sent("claim")] == [START_MS, SLOT_MS]
    assert a.summary("skip") == [("skip", "late")]


def test_catch_up_is_skipped_if_its_slot_has_overlapped_a_run_that_has_ended_since():
    world = World()
    a = world.instance(spec(jitter=5))
    world.advance(1_000)
    create_dead_run(world, START_MS - 1_000)
    assert world.store.claim("job", from_ms(START_MS), "token", "other").outcome == "overlap"
    finish_run(world, START_MS - 1_000)
    world.advance(MINUTE_MS + 5_000)
    assert a.summary("skip", "start") == [("skip", "overlap"), ("start", "scheduled")]


def test_slot_after_an_ordinary_overlap_runs_although_the_job_cannot_be_read():
    world = World()
    world.work = lambda instance, attempt: Work(15_000)
    a = world.instance(spec(every=10))
    world.advance(5_000)
    fail_requests(world, locked(), lambda request: request.kind == "states")
    world.advance(16_000)
    assert [event.slot_ms - START_MS for event in a.events("start")] == [0, 20_000]


def test_last_slot_of_a_stored_job_is_reported_if_it_repeats_a_local_time():
    world = World()
    # `SLOT_MS` is 22:01 in London.
    schedule = Cron("1 22 * * *", "Europe/London", end=from_ms(SLOT_MS + 1_000))
    world.store.put_job("job", "send", schedule)
    # An instance with other time zone data has run the job for that local time a minute earlier.
    world.store.send_request(UpdateJobMetadata.of("job", {"local": [START_MS, schedule.local(SLOT_MS)]}))
    a = world.instance()
    a.add_handler()
    world.advance(MINUTE_MS + 1_000)
    assert a.summary() == [("skip", "repeated")]
