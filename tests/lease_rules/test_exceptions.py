"""Where leaselib departs from the lease rules, and why.

The sections follow the table under "Exceptions to the rules" in `leaselib/docs/guarantees.md`.
"""

import pytest

from leaselib import At
from leaselib._jobs.config.options import job_options
from tests.contract.store_driver import StoreDriver, reported_run
from tests.lease_rules.one_job import HOUR, LEASE, OneJob, date_of
from tests.support.harness import START_MS, Delivery, JobSpec, Work, World, lost_request, spec
from tests.support.harness.core_scenarios import (
    END_EVENTS,
    HEARTBEAT_MS,
    LEASE_MS,
    heartbeat_times,
    hourly,
    running_attempt,
    takeover_times,
)

# A runner that cannot renew its lease


@pytest.mark.parametrize(
    ("lease", "heartbeat", "deadline_ms"), [(30, 5, 25_000), (30, 14, 22_500), (0.4, 0.1, 300), (10, 1, 9_000)]
)
def test_disconnected_runner_is_aborted_before_its_lease_can_expire(lease: float, heartbeat: float, deadline_ms: int):
    """The handler must stop before a takeover. The margin is the shorter of a heartbeat and a quarter of the lease."""
    world, a, attempt = running_attempt(lease=lease, heartbeat=heartbeat)
    world.cut()
    world.advance(deadline_ms - 1)
    assert (a.signals, attempt.is_expired(a.boot_ms)) == ({}, False)
    assert attempt.is_expired(a.boot_ms + 1), "expiry must not depend on the heartbeat thread"
    world.advance(60_000)
    assert list(a.signals.values()) == [(START_MS + deadline_ms, "unreachable")]
    assert a.summary("lost") == [("lost", "unreachable")]


@pytest.mark.parametrize("frozen_ms", [27_000, 60_000])
@pytest.mark.parametrize(("policy", "is_aborted"), [("abort", True), ("continue", False)])
def test_slow_runner_is_aborted_even_without_a_backup_unless_told_to_continue(job, policy, is_aborted, frozen_ms):
    """Until the store replies, the runner cannot know that nobody has taken over."""
    runner = job.start_first_run(on_store_loss=policy)
    runner.freeze(frozen_ms)
    job.advance_to(61)
    assert bool(runner.signals) is is_aborted


# No free thread


def test_takeover_waits_for_a_free_thread():
    """A claim without a thread would keep the run from the instances that have one."""
    world = World()
    world.work = lambda instance, attempt: Work(55_000 if instance.name == "b" else 600_000)
    a = world.instance(hourly(), name="a")
    world.advance(0)
    b = world.instance(hourly(), hourly("busy"), name="b", workers=1)
    world.advance(10)
    a.kill()
    world.advance(54_989)
    assert ([event.job for event in b.events("start")], takeover_times(world)) == (["busy"], [])
    world.advance(1)
    assert len(takeover_times(world)) == 1
    assert world.run(START_MS).runner == "b"


@pytest.mark.parametrize(("options", "start_times"), [({}, [99.5]), ({"max_late": 60}, [])], ids=str)
def test_slot_waits_for_a_free_thread_beyond_a_minute_unless_max_late_is_set(job, options, start_times):
    """A busy pool should delay work instead of losing it."""
    job.work = Work(100_000)
    job.define(**options)
    job.start_instance(threads=1).add(JobSpec("other", At(date_of(-0.5)), job_options({"jitter": 0})))
    job.advance_to(110)
    assert job.start_times() == start_times


# A dead run during the next slot's jitter


def test_slot_that_came_due_during_the_lease_replaces_the_run_if_its_jitter_outlasts_the_lease(job):
    """The first claim decides. The interrupted run is listed for a repair, whereas a skipped slot would not be."""
    job.start_first_run(every=59.5, backups=1, jitter=0.6)
    job.end_lease_at(60, "kill")
    job.advance_to(70)
    assert (job.run().status, job.starts()) == ("interrupted", [(0, "scheduled"), (59.5, "scheduled")])


def test_slot_that_one_instance_has_skipped_can_replace_the_run_from_another(job):
    """Each instance draws its own jitter, and the first claim after the end of the lease decides."""
    job.start_first_run(every=60, backups=1, jitter=0.5)
    job.end_lease_at(60.4, "stop")
    job.advance_to(70)
    assert job.overlaps() == [60]
    assert (job.run().status, job.starts()) == ("interrupted", [(0, "scheduled"), (60, "scheduled")])


def test_slot_in_its_jitter_can_replace_a_dead_run_that_a_poll_has_already_found():
    """The polls from 65 s on find both the dead run and a slot that can start, and prefer the fresher one."""
    job = OneJob(is_stored=True)
    job.start_first_run(every=60, backups=1, jitter=8)
    job.end_lease_at(65, "kill")
    job.advance_to(65)
    job.world.requests.clear()
    job.advance_to(67)
    assert job.world.loads(), "a poll must have found the dead run"
    job.advance_to(95)
    assert (job.run().status, job.starts()) == ("interrupted", [(0, "scheduled"), (60, "scheduled")])


def test_slot_can_replace_a_dead_run_that_a_start_was_about_to_take_over():
    """The takeover waits out a jitter too, so the slot's claim can reach the store first."""
    job = OneJob(is_stored=False)
    job.start_first_run(every=120, jitter=1).kill()
    job.advance_to(119.9)
    job.start_instance(share=1.0)
    job.advance_to(120)
    job.start_instance(share=0.0)
    job.advance_to(130)
    assert (job.run().status, job.starts()) == ("interrupted", [(0, "scheduled"), (120, "catch-up")])


# A start after a slot that came due during the lease


def test_start_continues_a_run_that_made_the_newer_slot_skip(job):
    """A backup would do the same. Otherwise, every deploy would strand the runs that outlast their interval."""
    job.start_first_run(every=60)
    job.end_lease_at(65, "stop")
    job.advance_to(70)
    job.start_instance()
    job.advance(1)
    assert job.starts() == [(0, "scheduled"), (0, "hand-over")]


def test_start_continues_a_run_if_the_newer_slot_came_due_during_its_lease_and_is_lost(job):
    """A backup would have skipped that slot, and taken the run over."""
    job.start_first_run(every=120, catch_up=0)
    job.end_lease_at(130, "kill")
    job.advance_to(200)
    job.start_instance()
    job.advance(1)
    assert job.starts() == [(0, "scheduled"), (0, "takeover")]


# A dead run that no next slot will replace in time


def crash_and_stay_down(job, **options):
    """Kill the first run of an hourly job, and let three more slots pass without an instance."""
    job.start_first_run(**options).kill()
    job.advance_to(3.5 * HOUR)


def test_start_continues_an_old_run_after_a_change_of_schedule(job):
    """The new schedule's earlier slots were never due, so they replace nothing."""
    crash_and_stay_down(job)
    job.define(first_slot=600)
    job.start_instance()
    job.advance(LEASE)
    assert job.starts() == [(0, "scheduled"), (0, "takeover")]


def test_start_continues_an_old_run_whose_schedule_has_ended(job):
    """No next run would ever close it."""
    crash_and_stay_down(job, end=2.5 * HOUR)
    job.start_instance()
    job.advance(LEASE)
    assert job.starts() == [(0, "scheduled"), (0, "takeover")]


def test_start_continues_an_old_run_of_a_job_with_run_on_start():
    """The run at the start is a manual run, which cannot replace a dead run. The takeover stands in for it."""
    job = OneJob(is_stored=False)
    crash_and_stay_down(job)
    job.define(run_on_start=True)
    job.start_instance()
    job.advance(LEASE)
    assert job.starts() == [(0, "scheduled"), (0, "takeover")]


def test_run_that_was_left_continues_if_the_schedule_ends_in_a_pause(job):
    """No next run would ever close it."""
    crash_and_stay_down(job, end=4.5 * HOUR)
    job.world.store.pause("job")
    job.advance_to(4.5 * HOUR)
    job.start_instance()
    job.advance(LEASE)
    assert job.starts() == [(0, "scheduled"), (0, "takeover")]


def test_start_continues_an_old_run_if_a_pause_has_skipped_all_newer_slots(job):
    """Those slots were never due, so they replace nothing."""
    job.start_first_run().kill()
    job.world.store.pause("job")
    job.advance_to(3.5 * HOUR)
    job.start_instance()
    job.advance(LEASE)
    assert job.starts() == [(0, "scheduled"), (0, "takeover")]


# A start while the store is down


def test_start_during_an_outage_can_continue_a_run_although_a_newer_slot_is_due():
    """The scan for expired leases can reply before the job has been read, and then acts as any backup would."""
    job = OneJob(is_stored=False)
    job.start_first_run(every=120, catch_up=0)
    job.end_lease_at(115, "kill")
    job.advance_to(121)
    job.world.inject(lost_request(after_ms=5_000), "states")
    job.start_instance(share=0.0)
    job.advance(6)
    job.world.restore()
    job.advance(LEASE)
    assert job.starts() == [(0, "scheduled"), (0, "takeover")]


# Slots that are not caught up


@pytest.mark.parametrize("before_ms", [50, 300, 900])
@pytest.mark.parametrize("jitter", [0, 1], ids=["at once", "with jitter"])
def test_nothing_is_caught_up_in_the_last_second_before_a_slot(before_ms: int, jitter: float):
    """The older slot's run would block the fresher one."""
    world = World()
    world.work = lambda instance, attempt: Work(5_000)
    world.advance(60_000 - before_ms)
    a = world.instance(spec(jitter=jitter))
    world.advance(10_000)
    assert [(event.name, event.slot_ms) for event in a.events("start", "skip")] == [("start", START_MS + 60_000)]


def test_nothing_is_caught_up_from_a_new_schedule(job):
    """The slot of 1,800 s was never due, because the job was still hourly then."""
    job.work = Work()
    job.start_first_run().kill()
    job.advance_to(1_900)
    job.define(every=1_800)
    job.start_instance()
    job.advance(LEASE)
    assert job.starts() == [(0, "scheduled")]


# Catch-up without a start


@pytest.mark.parametrize("catch_up", [0, 300])
def test_running_instance_catches_up_on_a_slot_whose_claim_was_late_unless_catch_up_is_zero(catch_up):
    """The result of an outage should not depend on whether the instance was restarted."""
    world = World()
    a = world.instance(spec(every=600, catch_up=catch_up))
    world.advance(601_000)
    world.inject(Delivery(out_ms=75_000), "claim", times=1)
    world.advance(680_000)
    slot_ms = START_MS + 1_200_000
    events = [(event.name, event.reason) for event in a.events("start", "skip") if event.slot_ms == slot_ms]
    assert events == [("start", "catch-up") if catch_up else ("skip", "late")]
    assert [entry[:3] for entry in world.metadata().get("lost", [])] == (
        [] if catch_up else [[slot_ms, slot_ms, "late"]]
    )


# A slot behind a late run


@pytest.mark.parametrize(
    ("overlap", "work_ms", "start_times"),
    [("skip", 9_000, [25, 34]), ("skip", 11_000, [25]), ("allow", 11_000, [25, 25])],
)
def test_slot_that_was_already_due_waits_up_to_ten_seconds_for_a_late_run(job, overlap, work_ms, start_times):
    """The slot of 20 s came due before that run started, so it has not overlapped it."""
    job.work = Work(work_ms)
    job.define(every=20, overlap=overlap)
    instance = job.start_instance()
    job.advance_to(-0.5)
    instance.freeze(25_500)
    job.advance_to(39)
    assert job.start_times() == start_times


# Claims for old slots


@pytest.mark.parametrize("end", ["finished", "dead", "released"])
def test_first_claim_is_refused_if_a_newer_slot_has_started(driver: StoreDriver, end: str) -> None:
    """Otherwise, the runs would execute out of order."""
    driver.clock.advance(10)
    newer = driver.win(10)
    if end == "finished":
        driver.finish(newer)
    elif end == "dead":
        driver.expire(newer)
    else:
        driver.release(newer)
    with driver.assert_unchanged():
        response = driver.claim(0)
    assert (response.outcome, response.run) == ("superseded", None)


def test_overlap_allow_permits_starts_out_of_order(driver: StoreDriver) -> None:
    driver.clock.advance(10)
    driver.complete(10, overlap="allow")
    assert driver.claim(0, overlap="allow").outcome == "won"


def test_late_claim_takes_over_a_dead_run(driver: StoreDriver) -> None:
    """Lateness limits only new runs. Any instance may claim the next attempt of a dead one."""
    driver.win(max_late=60)
    driver.clock.advance(600)
    run = reported_run(driver.win(max_late=60))
    assert (run.attempt, run.reason) == (2, "takeover")


# Stored jobs


@pytest.mark.parametrize("release", [11, 13, 15, 17])
def test_backup_of_a_stored_job_checks_at_each_poll(release):
    """The poll for due jobs also finds dead runs, so thousands of stored jobs need no timers."""
    job = OneJob(is_stored=True)
    job.start_first_run(backups=1)
    job.end_lease_at(release, "stop")
    job.advance(2)
    assert job.starts() == [(0, "scheduled"), (0, "hand-over")]


def test_catch_up_of_a_stored_job_has_no_jitter():
    """Its jitter counts from the slot, so it has passed by the time that the poll finds the job."""
    job = OneJob(is_stored=True)
    job.define(jitter=30)
    job.advance_to(120)
    job.start_instance(share=1.0)
    job.advance(0)
    assert job.starts() == [(0, "catch-up")]


@pytest.mark.parametrize(("restart", "runs"), [(59, 1), (61, 0)])
def test_stored_job_is_caught_up_within_max_late_even_without_catch_up(restart, runs):
    """The job waits in the store for whichever instance polls next, and released programs rely on that."""
    job = OneJob(is_stored=True)
    job.define(catch_up=0)
    job.advance_to(restart)
    job.start_instance()
    job.advance(LEASE)
    assert len(job.starts()) == runs


# Time limits and manual runs


@pytest.mark.parametrize("policy", ["abort", "continue"])
def test_run_that_hangs_beyond_max_runtime_is_taken_over_from_a_live_runner(policy: str):
    """Otherwise, a hung handler would block its job until a restart."""
    world, a, attempt = running_attempt(max_runtime=10, on_store_loss=policy)
    b = world.instance(spec(every=3_600), name="b")
    world.advance(10_000 + LEASE_MS - 1)
    assert (a.summary("lost"), heartbeat_times(world)[-1]) == ([], 35_000)
    a.decide(lambda now_ms: attempt.set_checkpoint("1", now_ms, flush=False))
    world.advance(1)
    assert a.summary("lost") == [("lost", "timeout")]
    a.decide(lambda now_ms: attempt.set_checkpoint("2", now_ms, flush=True))
    world.advance(LEASE_MS + 2 * HEARTBEAT_MS)
    assert b.summary("start") == [("start", "takeover")]
    assert a.summary("store_error", *END_EVENTS) == [("lost", "timeout")]
    assert list(a.signals.values()) == [(START_MS + 10_000, "timeout")]


def test_handler_that_raises_during_a_stop_fails_if_it_had_exceeded_max_runtime(job):
    """The first signal decides, so a deploy gives no second chance to a run that has timed out."""
    job.work = Work(600_000, abort_delay_ms=3_000)
    runner = job.start_first_run(backups=1, max_runtime=10)
    job.advance_to(11)
    runner.stop()
    job.advance(LEASE)
    assert (job.run().status, job.starts()) == ("failed", [(0, "scheduled")])


@pytest.mark.parametrize("overlap", ["skip", "allow"])
@pytest.mark.parametrize("ending", ["release", "expire"])
def test_manual_run_is_refused_while_a_dead_run_awaits_its_takeover(driver, ending, overlap):
    """A manual run is extra work. Replacing the dead run would discard that run's work and checkpoint."""
    unfinished = driver.win(-1, overlap=overlap, lease=5)
    getattr(driver, ending)(unfinished)
    with driver.assert_unchanged():
        response = driver.claim(0, reason="manual", overlap=overlap)
    assert (response.outcome, response.run.slot) == ("overlap", driver.slot(-1))
