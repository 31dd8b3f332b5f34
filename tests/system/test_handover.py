"""A stopping runner hands its runs to a backup, without using up their attempts."""

import pytest

from tests.support.cluster import HEARTBEAT_S, LONG_LEASE_S, SLACK_S, due_in
from tests.support.plugins.deadlines import deadline

pytestmark = pytest.mark.system


def terminate_and_expect_hand_over(cluster, start):
    """Send SIGTERM to an attempt's runner, and return the start of the next attempt."""
    runner = cluster.instance_of(start)
    terminated_at = runner.terminate()
    event = cluster.wait_event("interrupted", token=start["token"])
    assert (event["handed_over"], event["reason"]) == (True, "stopping")
    next_start = cluster.wait("start", attempt=start["attempt"] + 1)
    assert next_start["reason"] == "hand-over"
    with deadline():
        assert next_start["t"] - terminated_at < 2 * HEARTBEAT_S + SLACK_S
    runner.wait_exit()
    assert cluster.events("stopped", pid=runner.pid)
    return next_start


def test_sigterm_hands_over_within_two_heartbeats_and_uses_no_attempt(cluster):
    cluster.add(cluster.boot(3, lease=LONG_LEASE_S), name="work", do="hold", every_ms=due_in(0.2), max_attempts=1)
    start = cluster.wait("start")
    for _ in range(2):
        start = terminate_and_expect_hand_over(cluster, start)
    cluster.unblock("work")
    run = cluster.wait_status("work", start["slot"], "success")
    assert (run.attempt, run.handovers) == (3, 2)
    cluster.stop_all()


@pytest.mark.slow
def test_handler_that_raises_its_own_exception_on_stop_is_handed_over(cluster):
    instances = cluster.boot(2, lease=LONG_LEASE_S)
    cluster.add(instances, name="work", do="raise_on_abort", every_ms=due_in(0.2), max_attempts=1)
    terminate_and_expect_hand_over(cluster, cluster.wait("start"))
    cluster.stop_all()


@pytest.mark.slow
def test_handler_that_returns_on_stop_succeeds(cluster):
    cluster.add(cluster.boot(2, lease=LONG_LEASE_S), name="work", do="return_on_abort", every_ms=due_in(0.2))
    start = cluster.wait("start")
    cluster.stop_all()
    run = cluster.stored("work", start["slot"])
    assert (run.status, run.attempt, run.token) == ("success", 1, start["token"])


@pytest.mark.slow
def test_only_crashes_count_against_max_attempts(cluster):
    instances = cluster.boot(4)
    job = {"name": "work", "do": "hold", "every_ms": due_in(0.3), "max_attempts": 2}
    cluster.add(instances, job)
    second = terminate_and_expect_hand_over(cluster, cluster.wait("start"))
    cluster.instance_of(second).kill()
    fourth = terminate_and_expect_hand_over(cluster, cluster.wait("start", attempt=3, reason="takeover"))
    cluster.instance_of(fourth).kill()

    (survivor,) = cluster.boot(1, job)
    event = cluster.wait_event("interrupted", pid=survivor.pid)
    assert (event["reason"], event["attempt"]) == ("max_attempts", 4)
    run = cluster.stored("work", fourth["slot"])
    assert (run.status, run.attempt, run.handovers) == ("interrupted", 4, 2)


@pytest.mark.slow
def test_second_sigterm_does_not_interrupt_the_shutdown(cluster):
    (instance,) = cluster.boot(1, {"name": "slow", "do": "ignore_abort", "every_ms": due_in(0.2)}, lease=LONG_LEASE_S)
    start = cluster.wait("start")
    instance.terminate()
    cluster.wait("abort-seen", abort_reason="stopping")
    instance.terminate()
    cluster.unblock("slow")
    instance.wait_exit()
    assert cluster.stored("slow", start["slot"]).status == "success"
    assert cluster.events("stopped")
