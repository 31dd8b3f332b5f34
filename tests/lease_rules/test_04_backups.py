"""Backups: the other instances watch a run, and one of them takes it over soon after its lease has expired."""

import itertools
import statistics
from datetime import timedelta

import pytest

from leaselib._leases.requests import ScanExpired
from leaselib._leases.views import Attempt, Run
from leaselib._util.clock import to_ms
from tests.contract.store_driver import JOB, StoreDriver, reported_run
from tests.lease_rules.one_job import HEARTBEAT, HOUR, LEASE, OneJob
from tests.support.harness import START_MS, Work, World, spec
from tests.support.harness.core_scenarios import (
    HEARTBEAT_MS,
    LEASE_MS,
    TAKEOVER_BOUND_MS,
    hourly,
    runner_and_backup,
    without_catch_up,
)
from tests.support.plugins.tiers import slow_except


@pytest.mark.parametrize("seed", slow_except(range(5), 0))
def test_backup_checks_at_random_every_one_to_two_heartbeats(seed: int):
    world, _, _ = runner_and_backup(share=None, seed=seed)
    world.advance(200_000)
    scans = [request.sent_ms for request in world.sent("scan", "b")]
    gaps = [later - earlier for earlier, later in itertools.pairwise(scans)]
    assert len(gaps) > 15
    assert all(HEARTBEAT_MS <= gap <= 2 * HEARTBEAT_MS for gap in gaps)
    assert len(set(gaps)) > 10, "the times are random"


def found_by_a_check(driver: StoreDriver) -> list[Run]:
    """Return what a backup's check finds. Like an instance, it looks back only a little before its previous check."""
    request = ScanExpired(since_ms=to_ms(driver.store.now()) - LEASE_MS, jobs=(JOB,))
    return [record.to_run() for record in driver.store.send_request(request).expired]


@pytest.mark.parametrize("ending", ["expire", "release"])
@pytest.mark.parametrize("renewal", ["heartbeat", "resend"])
def test_check_finds_a_run_that_has_outlasted_its_first_lease(driver: StoreDriver, renewal: str, ending: str) -> None:
    """A store that keeps an index of leases must update it with every change of a lease."""
    for previous_attempt in (None, 1):
        response = driver.win(lease=LEASE, takeover_of=previous_attempt)
        for _ in range(6):
            driver.clock.advance(LEASE / 2)
            assert found_by_a_check(driver) == []
            assert getattr(driver, renewal)(response)
        getattr(driver, ending)(response)
        assert found_by_a_check(driver) == [driver.run()]


def test_takeover_starts_the_next_attempt(driver: StoreDriver) -> None:
    first = reported_run(driver.win(0, token="t1", runner="api-1", lease=30))
    driver.clock.advance(60)
    response = driver.claim(0, token="t2", runner="api-2", lease=20, takeover_of=1, reason="scheduled")
    now = response.now
    fence = reported_run(response).fence
    assert response.run == driver.run()
    assert response.run == Run(
        job=JOB,
        slot=driver.base,
        status="running",
        attempt=2,
        handovers=0,
        token="t2",
        runner="api-2",
        fence=fence,
        lease=20.0,
        lease_end=now + timedelta(seconds=20),
        released=False,
        reason="takeover",
        started_at=now,
        ended_at=None,
        error=None,
        checkpoint=None,
        attempts=(
            Attempt(1, "api-1", first.started_at, first.lease_end, "expired"),
            Attempt(2, "api-2", now, None, None),
        ),
    )
    assert fence > first.fence


def test_only_the_first_takeover_claim_wins(driver: StoreDriver) -> None:
    driver.expire(driver.win())
    driver.win(takeover_of=1)
    response = driver.claim(takeover_of=1)
    assert (response.outcome, reported_run(response).attempt) == ("running", 2)


def test_losing_backup_watches_the_new_attempt():
    world, a, b = runner_and_backup()
    c = world.instance(hourly(), name="c", share=0.9)
    world.advance(1_000)
    a.kill()
    world.advance(TAKEOVER_BOUND_MS + HEARTBEAT_MS)
    runner, backup = (b, c) if b.coordinator.attempts else (c, b)
    assert runner.attempt().record.attempt == 2
    runner.kill()
    world.advance(TAKEOVER_BOUND_MS + HEARTBEAT_MS)
    assert backup.attempt().record.attempt == 3


def test_dead_run_is_taken_over_within_a_lease_and_two_heartbeats():
    world, a, b = runner_and_backup(share=1.0)
    world.advance(12_000)
    last_ms = world.sent("heartbeat", "a")[-1].sent_ms
    a.kill()
    world.advance(TAKEOVER_BOUND_MS)
    assert b.summary("start") == [("start", "takeover")]
    assert last_ms + LEASE_MS <= b.emitted[-1][0] <= last_ms + TAKEOVER_BOUND_MS


@pytest.mark.parametrize("added_at", [30.5, 33, 35])
def test_adding_another_job_does_not_delay_a_takeover(job, added_at):
    job.start_first_run(backups=1).kill()
    job.advance_to(added_at)
    _, backup = job.world.instances.values()
    backup.add(without_catch_up("other", every=HOUR, lease=27))
    job.advance_to(LEASE + 2 * HEARTBEAT)
    assert job.starts() == [(0, "scheduled"), (0, "takeover")]


@pytest.mark.parametrize(("fault", "reason"), [("kill", "takeover"), ("stop", "hand-over")])
@pytest.mark.parametrize("is_added_first", [True, False], ids=["added first", "added last"])
@pytest.mark.parametrize(("lease", "heartbeat"), [(600, 120), (30, 14), (12, 2)])
def test_job_with_another_lease_delays_no_takeover_or_hand_over(job, lease, heartbeat, is_added_first, fault, reason):
    other = without_catch_up("other", every=HOUR, lease=lease, heartbeat=heartbeat)
    job.start_first_run()
    if is_added_first:
        job.start_instance(share=1.0, after=[other])
    else:
        job.start_instance(share=1.0).add(other)
    job.end_lease_at(95, fault)
    job.expect_takeover()
    assert job.starts() == [(0, "scheduled"), (0, reason)]


@pytest.mark.parametrize("fault", ["kill", "stop"])
@pytest.mark.parametrize("heartbeats", list(itertools.permutations([2, 5, 40])), ids=str)
def test_each_job_of_an_instance_is_continued_within_its_own_bound(heartbeats, fault):
    world = World()
    world.work = lambda instance, attempt: Work(600_000, abort_delay_ms=0)
    jobs = [spec(f"job-{seconds}", every=HOUR, lease=3 * seconds, heartbeat=seconds) for seconds in heartbeats]
    runner = world.instance(*jobs, name="runner")
    world.advance(0)
    backup = world.instance(*jobs, name="backup", share=1.0)
    world.advance(11_000)
    getattr(runner, fault)()
    world.advance(0)
    lease_ends = {job.name: to_ms(world.run(START_MS, job.name).lease_end) for job in jobs}
    world.advance(200_000)
    starts = {event.job: at_ms for at_ms, event in backup.emitted if event.name == "start"}
    assert starts.keys() == lease_ends.keys()
    for job in jobs:
        assert 0 <= starts[job.name] - lease_ends[job.name] <= 2 * job.options.heartbeat_ms


@pytest.mark.parametrize("fault", ["kill", "stop"])
@pytest.mark.parametrize("share", [0.0, 0.5, 1.0])
@pytest.mark.parametrize("late_ms", [1, 100])
def test_backup_claims_as_soon_as_it_finds_a_dead_run_even_if_its_timers_are_a_little_late(late_ms, share, fault):
    """Real timers are never exact, so a backup must not mistake that for a suspension of its machine."""
    job = OneJob(is_stored=False)
    job.start_first_run()
    backup = job.start_instance(share=share)
    schedule = job.world.at
    job.world.at = lambda at_ms, owner, action: schedule(at_ms + (late_ms if owner is backup else 0), owner, action)
    job.end_lease_at(95, fault)  # Long after the first lease, whose end the backup checks with a timer of its own.
    lease_end_ms = to_ms(job.run().lease_end)
    job.expect_takeover()
    found_ms = min(scan.sent_ms for scan in job.world.sent("scan", backup.name) if scan.sent_ms >= lease_end_ms)
    assert 0 <= to_ms(job.run().started_at) - found_ms < 1_000


def test_takeover_typically_follows_a_crash_by_about_one_lease(job):
    job.start_first_run(max_attempts=10)
    delays = []
    for seconds_alive in range(1, 7):
        job.start_instance(share=None)
        job.advance(seconds_alive)
        crash = job.now
        job.runner().kill()
        job.expect_takeover()
        delays.append(job.start_times()[-1] - crash)
    assert statistics.mean(delays) == pytest.approx(LEASE, abs=HEARTBEAT)
