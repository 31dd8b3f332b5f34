"""Leases while the runner's packets are dropped. The runner reaches the store at an address of its own."""

from datetime import UTC, datetime

import pytest

from leaselib import At, Scheduler
from tests.support.servers.resolver import fake_resolver
from tests.support.waiting import until

pytestmark = [
    pytest.mark.system,
    pytest.mark.slow,
    pytest.mark.parametrize("kind", ["redis", "postgres"]),
]

LEASE_S = 3
REQUESTS = "ip daddr 127.0.0.2"
RESPONSES = "ip saddr 127.0.0.2"


@pytest.fixture
def resolver(enter):
    resolver = enter(fake_resolver())
    resolver.addresses["db.test"] = ["127.0.0.2"]
    return resolver


@pytest.fixture
def steps(url, connect, enter, resolver):
    """Start a long run and its backup. The list receives the attempt's number ten times a second."""
    steps = []
    schedule = At(datetime.now(UTC))

    def work(ctx):
        for _ in range(600):
            steps.append(ctx.attempt)
            ctx.sleep(0.1)

    for host in ("db.test", "127.0.0.1"):
        scheduler = Scheduler(connect(url.replace("127.0.0.1", host)), lease=LEASE_S, jitter=0)
        scheduler.add(work, schedule, name="job")
        enter(scheduler)
        until(lambda: steps, "the run to start")
    return steps


def work_for(steps, seconds):
    goal = len(steps) + 10 * seconds
    until(lambda: len(steps) >= goal, "the run to continue")


@pytest.mark.parametrize("direction", [REQUESTS, RESPONSES], ids=["requests", "responses"])
def test_runner_that_is_cut_off_stops_before_the_takeover(network, steps, direction):
    network.drop(direction)
    until(lambda: 2 in steps, "the takeover", 2 * LEASE_S)
    network.heal()
    work_for(steps, 1)
    assert steps == sorted(steps)
    assert set(steps) == {1, 2}


def test_run_survives_a_short_outage_even_if_dns_stays_down(network, steps, resolver):
    resolver.responding.clear()
    network.drop("ip protocol tcp")
    work_for(steps, LEASE_S / 3)
    network.heal()
    work_for(steps, LEASE_S)
    assert set(steps) == {1}


def test_run_survives_a_move_of_the_store_to_another_address(network, steps, resolver):
    resolver.addresses["db.test"] = ["127.0.0.3"]
    network.drop(REQUESTS)
    work_for(steps, LEASE_S + 1)
    assert set(steps) == {1}
