"""When a runner dies, a backup takes its run over, unless attempts are exhausted or a newer run starts first."""

import secrets

import pytest

from leaselib._util.clock import from_ms, to_ms
from tests.support.cluster import HEARTBEAT_S, LEASE_S, LONG_LEASE_S, SLACK_S, TAKEOVER_S, due_at, due_in, wall_ms
from tests.support.plugins.deadlines import deadline

pytestmark = pytest.mark.system


def claim_and_abandon(cluster, job, slot_ms, lease_s):
    """Imitate a runner that dies right after its claim. Return the monotonic time at which the lease ends."""
    claim = cluster.store.claim(job, from_ms(slot_ms), secrets.token_hex(16), "dead", lease=lease_s, max_late=300)
    assert claim.outcome == "won"
    return cluster.to_monotonic(to_ms(claim.run.lease_end))


def kill_and_expect_takeover(cluster, start):
    """Kill an attempt's runner, assert that the takeover is neither early nor late, and return its start."""
    killed_at = cluster.instance_of(start).kill()
    takeover = cluster.wait("start", job=start["job"], attempt=start["attempt"] + 1)
    assert takeover["reason"] == "takeover"
    with deadline():
        assert takeover["t"] - killed_at < TAKEOVER_S + SLACK_S
    dead, current = cluster.stored(start["job"], start["slot"]).attempts[start["attempt"] - 1 :]
    assert dead.outcome == "expired"
    assert dead.ended_at <= current.started_at
    return takeover


def slot_in(seconds, **options):
    """Return a slot about `seconds` from now, and an interval that has this slot."""
    due_ms = wall_ms() + seconds * 1000
    every_ms = due_at(due_ms, **options)
    return due_ms - due_ms % every_ms, every_ms


def test_killed_runner_is_taken_over_within_a_lease_and_two_heartbeats(cluster):
    cluster.add(cluster.boot(3), name="work", do="hold", every_ms=due_in(0.3))
    first = cluster.wait("start")
    cluster.wait_heartbeat("work", first["slot"])
    second = kill_and_expect_takeover(cluster, first)
    cluster.wait_heartbeat("work", first["slot"])
    third = kill_and_expect_takeover(cluster, second)

    cluster.unblock("work")
    run = cluster.wait_status("work", first["slot"], "success")
    assert (run.attempt, run.token, run.handovers) == (3, third["token"], 0)
    assert [attempt.number for attempt in run.attempts] == [1, 2, 3]
    assert first["fence"] < second["fence"] < third["fence"]
    assert len(cluster.facts("start")) == 3


@pytest.mark.slow
def test_run_is_interrupted_when_its_attempts_are_exhausted(cluster):
    cluster.add(cluster.boot(3), name="work", do="hold", every_ms=due_in(0.3), max_attempts=2)
    second = kill_and_expect_takeover(cluster, cluster.wait("start"))
    killed_at = cluster.instance_of(second).kill()
    event = cluster.wait_event("interrupted")
    with deadline():
        assert event["t"] - killed_at < TAKEOVER_S + SLACK_S
    assert (event["reason"], event["attempt"]) == ("max_attempts", 2)
    assert cluster.stored("work", second["slot"]).status == "interrupted"
    cluster.stop_all()
    assert len(cluster.facts("start")) == 2


@pytest.mark.slow
def test_slot_during_a_dead_runners_lease_is_skipped_and_the_old_run_is_taken_over(cluster):
    instances = cluster.boot(2)
    next_ms, every_ms = slot_in(2, min_interval_ms=3500)
    old_ms = next_ms - every_ms
    lease_end_ms = next_ms + 1500  # Well after the next slot, and well before the one that follows it.
    lease_end = claim_and_abandon(cluster, "job", old_ms, lease_s=(lease_end_ms - wall_ms()) / 1000)
    cluster.add(instances, name="job", do="hold", every_ms=every_ms, jitter=0.02, catch_up=0, lease=LONG_LEASE_S)

    takeover = cluster.wait("start", slot=old_ms, attempt=2, reason="takeover")
    assert takeover["t"] - lease_end > -0.1
    with deadline():
        assert takeover["t"] - lease_end < 2 * HEARTBEAT_S + SLACK_S
    assert cluster.wait_event("skip", reason="overlap", slot=next_ms)["t"] < takeover["t"]
    cluster.wait_event("skip", reason="overlap", slot=lambda slot: cluster.to_monotonic(slot) > takeover["t"])
    assert len(cluster.facts("start")) == 1
    cluster.unblock("job")
    cluster.wait_status("job", old_ms, "success")


@pytest.mark.slow
def test_takeover_before_the_next_slot_makes_that_slot_an_overlap(cluster):
    instances = cluster.boot(2)
    next_ms, every_ms = slot_in(4)
    old_ms = wall_ms()
    claim_and_abandon(cluster, "job", old_ms, lease_s=LEASE_S)
    cluster.add(instances, name="job", do="hold", every_ms=every_ms, lease=LONG_LEASE_S)

    takeover = cluster.wait("start")
    assert (takeover["slot"], takeover["reason"]) == (old_ms, "takeover")
    assert takeover["t"] < cluster.to_monotonic(next_ms), "the machine was too slow to produce this order"
    cluster.wait_event("skip", reason="overlap", slot=next_ms)
    cluster.unblock("job")
    cluster.wait_status("job", old_ms, "success")


@pytest.mark.slow
def test_next_slot_before_the_takeover_supersedes_the_dead_run(cluster):
    instances = cluster.boot(2)
    # An instance that is newer than the attempt would take it over as soon as its lease ends.
    cluster.until(lambda: len(cluster.store.instances()) == 2, "both instances to reach the store")
    next_ms, every_ms = slot_in(3)
    old_ms = wall_ms()
    lease_end = claim_and_abandon(cluster, "job", old_ms, lease_s=0.7)
    # The long heartbeat postpones the backups' check until after the next slot.
    cluster.add(instances, name="job", do="quick", every_ms=every_ms, lease=30_000, heartbeat=10_000)
    assert lease_end < cluster.to_monotonic(next_ms) - 0.1, "the machine was too slow to produce this order"

    start = cluster.wait("start")
    assert (start["slot"], start["reason"], start["attempt"]) == (next_ms, "scheduled", 1)
    assert cluster.wait_event("interrupted", slot=old_ms)["reason"] == "superseded"
    run = cluster.stored("job", old_ms)
    assert (run.status, run.attempt) == ("interrupted", 1)
    cluster.until(lambda: all(instance.call("health")["backups_held"] == 0 for instance in instances), "no backups")
    assert len(cluster.facts("start")) == 1


@pytest.mark.slow
def test_starting_instance_takes_over_a_dead_run_only_if_no_newer_slot_is_due(cluster):
    latest_ms, every_ms = slot_in(-1)
    older_ms = latest_ms - 5_000
    claim_and_abandon(cluster, "outdated", older_ms, lease_s=0.01)
    claim_and_abandon(cluster, "current", latest_ms, lease_s=0.01)
    cluster.boot(1, *[{"name": name, "do": "quick", "every_ms": every_ms} for name in ("outdated", "current")])

    catch_up = cluster.wait("start", job="outdated")
    assert (catch_up["slot"], catch_up["reason"], catch_up["attempt"]) == (latest_ms, "catch-up", 1)
    assert cluster.stored("outdated", older_ms).status == "interrupted"
    takeover = cluster.wait("start", job="current")
    assert (takeover["slot"], takeover["reason"], takeover["attempt"]) == (latest_ms, "takeover", 2)
    cluster.stop_all()
    assert len(cluster.facts("start")) == 2


@pytest.mark.slow
def test_takeover_follows_the_stored_lease_rather_than_the_backups_option(cluster):
    runner, backup = cluster.boot(2)
    every_ms = due_in(0.2)
    cluster.add([runner], name="work", do="hold", every_ms=every_ms)
    start = cluster.wait("start")
    cluster.add([backup], name="work", do="quick", every_ms=every_ms, lease=20)
    cluster.until(lambda: backup.call("health")["backups_held"] == 1, "the backup to watch the run")
    kill_and_expect_takeover(cluster, start)
    run = cluster.wait_status("work", start["slot"], "success")
    assert run.attempts[-1].number == 2
    assert run.lease == 20


@pytest.mark.slow
def test_next_attempt_resumes_from_the_checkpoint_after_a_crash_and_a_hand_over(cluster):
    cluster.add(cluster.boot(3), name="work", do="checkpoint_and_hold", every_ms=due_in(0.2))
    first = cluster.wait("checkpointed", attempt=1)
    cluster.until(lambda: cluster.stored("work", first["slot"]).checkpoint == ["1 é"], "the stored checkpoint")
    cluster.instance_of(first).kill()
    second = cluster.wait("checkpointed", attempt=2)
    cluster.instance_of(second).terminate()
    third = cluster.wait("start", attempt=3)
    assert third["resume"] == ["1 é", "2 é"]
    assert third["reason"] == "hand-over"
    cluster.unblock("work")
    cluster.wait_status("work", first["slot"], "success")


@pytest.mark.slow
def test_flushed_checkpoint_survives_an_immediate_crash(cluster):
    job = {"name": "work", "do": "checkpoint_and_hold", "flush": True, "every_ms": due_in(0.2)}
    instance = cluster.spawn(job, lease=LONG_LEASE_S, heartbeat=10)
    checkpointed = cluster.wait("checkpointed")
    instance.kill()
    assert cluster.stored("work", checkpointed["slot"]).checkpoint == ["1 é"]
