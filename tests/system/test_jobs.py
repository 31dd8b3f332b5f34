"""Add, remove, run and inspect jobs while schedulers are running."""

import threading

import pytest

from leaselib import ConfigurationError, Every
from leaselib._util.clock import to_ms
from tests.support.cluster import SLACK_S, once_in, wall_ms
from tests.support.plugins.deadlines import deadline
from tests.support.waiting import until

pytestmark = pytest.mark.system


def test_removed_job_finishes_its_active_run_and_frees_its_name(scheduler, recorder):
    unblock = threading.Event()
    scheduler.start()
    scheduler.add(lambda: None, Every(0.1), name="tick")
    recorder.wait("success", job="tick", count=2)
    with pytest.raises(ConfigurationError, match="already"):
        scheduler.add(lambda: None, Every(1), name="tick")
    scheduler.add(lambda: unblock.wait(10), Every(0.3), name="long", catch_up=0)
    start = recorder.wait("start", job="long")
    assert set(scheduler.jobs) == {"tick", "long"}

    scheduler.remove("long")
    scheduler.remove("tick")
    removed_ms = wall_ms()
    assert not scheduler.jobs
    with pytest.raises(ConfigurationError, match="'tick'"):
        scheduler.remove("tick")
    until(lambda: [run.job for run in scheduler.running] == ["long"], "the last tick to end")
    scheduler.add(lambda: None, Every(0.1), name="other")
    recorder.wait("success", job="other", count=8)  # The removed jobs would have run again by now.
    unblock.set()
    assert recorder.wait("success", job="long").token == start.token
    assert not recorder.events("start", job="tick", slot=lambda slot: to_ms(slot) > removed_ms + 50)
    assert len(recorder.events("start", job="long")) == 1

    replacement_ran = threading.Event()
    scheduler.add(replacement_ran.set, Every(0.1), name="long")
    assert replacement_ran.wait(5)
    until(lambda: scheduler.health().backups_held == 0, "no backups")


def test_backup_does_not_take_over_a_job_that_it_has_removed(make_scheduler):
    runner, runner_events = make_scheduler()
    backup, backup_events = make_scheduler()
    schedule = once_in()
    runner.start().add(lambda ctx: ctx.sleep(20), schedule, name="work")
    start = runner_events.wait("start")
    backup.start().add(lambda: None, schedule, name="work")
    until(lambda: backup.health().backups_held == 1, "the backup to watch the run")
    backup.remove("work")
    until(lambda: backup.health().backups_held == 0, "the backup to drop the run")

    assert runner.stop()
    assert runner_events.wait("interrupted").handed_over
    backup.add(lambda: None, Every(0.1), name="tick")
    backup_events.wait("success", job="tick", count=6)  # This takes longer than two heartbeats.
    run = backup.store.get("work", start.slot)
    assert (run.status, run.attempt, run.released) == ("running", 1, True)


@pytest.mark.slow
def test_run_now_requires_a_started_scheduler_and_a_known_job(scheduler):
    scheduler.add(lambda: None, Every(60), name="job")
    with pytest.raises(ConfigurationError, match=r"start\(\)"):
        scheduler.run_now("job")
    with scheduler, pytest.raises(ConfigurationError, match="'unknown'"):
        scheduler.run_now("unknown")
    with pytest.raises(ConfigurationError, match=r"start\(\)"):
        scheduler.run_now("job")


@pytest.mark.slow
def test_run_now_follows_the_lease_rules_and_returns_the_outcome(make_scheduler):
    first, first_events = make_scheduler(max_workers=1, catch_up=0)
    second, second_events = make_scheduler(catch_up=0)
    unblock = threading.Event()
    reasons = []

    def work(ctx):
        reasons.append(ctx.reason)
        unblock.wait(20)

    schedule = once_in(300)
    for scheduler in (first, second):
        scheduler.add(work, schedule)
        scheduler.add(lambda: None, schedule, name="other")

    requested_ms = wall_ms()
    assert first.start().run_now("work") == "won"
    start = first_events.wait("start", job="work", reason="manual")
    assert requested_ms - 100 < to_ms(start.slot) < wall_ms() + 100
    assert first.run_now("other") == "busy"
    assert first_events.wait("skip", job="other").reason == "busy"

    # A busy instance forwards the request once another instance has the job.
    second.start()
    until(lambda: ["other" in peer.jobs for peer in second.store.instances()] == [True, True], "both instances")
    assert first.run_now("other") == "won"
    assert second.store.runs("other")[0].runner == second.runner
    forwarded = second_events.wait("success", job="other")

    until(lambda: wall_ms() > to_ms(forwarded.slot) + 50, "a new slot on both instances' clocks")
    assert second.run_now("work") == "overlap"
    assert second.run_now("other") == "won"
    unblock.set()
    first_events.wait("success", job="work")
    assert second.run_now("work") == "won"
    second_events.wait("success", job="work")
    assert reasons == ["manual", "manual"]


def test_health_reflects_attempts_backups_and_the_store(make_scheduler):
    runner, recorder = make_scheduler()
    backup, _ = make_scheduler()
    unblock = threading.Event()
    schedule = once_in(0.6)
    assert not runner.health().started
    runner.start().add(lambda: unblock.wait(10), schedule, name="work")
    recorder.wait("start")
    backup.start().add(lambda: None, schedule, name="work")
    until(lambda: backup.health().backups_held == 1, "the backup to watch the run")

    health = runner.health()
    assert health.started
    assert health.store_reachable
    assert health.store_unreachable_for == 0
    assert health.store_error is None
    assert (health.attempts_running, health.backups_held) == (1, 0)
    assert (health.events_dropped, health.internal_errors) == (0, 0)
    with deadline():
        assert abs(health.clock_offset) < SLACK_S
    (stored,) = runner.store.runs("work")
    assert health.last_claim_late == (stored.started_at - stored.slot).total_seconds()
    (running,) = runner.running
    assert (running.job, running.attempt, running.reason) == ("work", 1, "scheduled")

    unblock.set()
    recorder.wait("success")
    until(lambda: runner.health().attempts_running == 0, "no running attempts")
    until(lambda: backup.health().backups_held == 0, "no backups")
    runner.stop()
    assert not runner.health().started
    assert runner.running == ()
