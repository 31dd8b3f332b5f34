"""The system clock jumps while instances run. SQLite uses it as the store clock."""

import os
import subprocess
import sys
import time

import psutil
import pytest

from tests.support.clocks.clock_shim import SteppedClock
from tests.support.cluster import LEASE_S, SLACK_S, assert_all_started, assert_started_once, due_in, slots_between
from tests.support.plugins.deadlines import deadline
from tests.support.programs import PROJECT_ROOT
from tests.system.clock_step_program import SCENARIOS

pytestmark = [pytest.mark.slow, pytest.mark.system]

TICK_MS = 400
TICK = {"name": "tick", "do": "quick", "every_ms": TICK_MS}
RECOVERY_S = 1.0 + TICK_MS / 1000 + SLACK_S
"""One second to detect a step, plus the wait for the next slot."""
CAPPED_SKIP_COUNT = 999
"""Counting missed slots stops at 1,000, and one of them may be caught up."""
YEAR_S = 365 * 86_400


@pytest.fixture
def cluster(sqlite_cluster):
    return sqlite_cluster


@pytest.fixture
def clock(tmp_path):
    return SteppedClock(tmp_path)


def step_forward(cluster, clock, seconds):
    """Step the clock between two ticks and assert that ticks resume. Return the monotonic time of the step."""
    cluster.excuse("S1", "S17", why="a forward step ends every lease that is held at that moment")
    now = time.monotonic()
    last = cluster.wait("start", job="tick", t=lambda t: t > now)
    cluster.wait_event("success", token=last["token"])
    stepped_at = time.monotonic()
    clock.step(seconds)

    stepped_ms = last["slot"] + seconds * 1000
    first = cluster.wait("start", job="tick", t=lambda t: t > stepped_at, slot=lambda slot: slot > stepped_ms)
    with deadline():
        assert first["t"] - stepped_at < RECOVERY_S
    fifth = cluster.wait("start", job="tick", t=lambda t: t > first["t"], count=4)
    slots_ms = slots_between(TICK_MS, first["slot"], fifth["slot"])
    cluster.wait_slots("tick", slots_ms)
    assert_all_started(cluster.facts(), "tick", slots_ms)
    return stepped_at


def stop_and_check_missed_slots(cluster, stepped_at):
    """Assert that one instance reported the gap, and that at most one slot was caught up."""

    def large_skips():  # A busy machine can cause small ones.
        return cluster.events("skip", job="tick", reason="missed", count=lambda count: count > 10)

    cluster.until(large_skips, "a skip event")
    cluster.stop_all()
    (skip,) = large_skips()
    assert skip["count"] >= CAPPED_SKIP_COUNT
    assert len(cluster.facts("start", reason="catch-up", t=lambda t: t > stepped_at)) <= 1
    assert_started_once(cluster.facts())


def test_jobs_continue_when_the_clock_is_set_back_and_corrected(cluster, clock):
    long_job = {"name": "long", "do": "sleep", "seconds": 5 * LEASE_S, "every_ms": due_in(1)}
    cluster.boot(2, TICK, long_job, env=clock.environment, lease=2 * LEASE_S)
    long_start = cluster.wait("start", job="long")
    tick = cluster.wait("start", job="tick", count=2)

    set_back_at = time.monotonic()
    clock.step(-3600)
    earlier_tick = cluster.wait("start", job="tick", slot=lambda slot: slot < tick["slot"] - 3_500_000)
    with deadline():
        assert earlier_tick["t"] - set_back_at < RECOVERY_S
    assert cluster.wait("end", job="long")["how"] == "returned"
    assert cluster.wait_status("long", long_start["slot"], "success").attempt == 1
    cluster.wait("start", job="tick", t=lambda t: t > set_back_at, count=6)

    corrected_at = step_forward(cluster, clock, 3600)
    cluster.stop_all()
    assert_started_once(cluster.facts())
    assert not cluster.events("lost", t=lambda t: t < corrected_at)


def test_ten_year_step_needs_no_extra_time_or_memory(cluster, clock):
    (instance,) = cluster.boot(1, TICK, env=clock.environment)
    cluster.wait("start", count=3)
    process = psutil.Process(instance.pid)
    memory_before = process.memory_info().rss
    stepped_at = step_forward(cluster, clock, 10 * YEAR_S)
    assert process.memory_info().rss < memory_before + 8_000 * 1024
    stop_and_check_missed_slots(cluster, stepped_at)


def test_backward_step_does_not_postpone_a_takeover(cluster, clock):
    cluster.boot(2, {"name": "work", "do": "hold", "every_ms": due_in(1)}, env=clock.environment)
    start = cluster.wait("start")
    clock.step(-3600)
    killed_at = cluster.instance_of(start).kill()
    # The lease now seems to have an hour left. One check shortens it to its normal length, and a later one takes over.
    takeover = cluster.wait("start", attempt=2)
    with deadline():
        assert takeover["t"] - killed_at < 2 * LEASE_S + 1 + SLACK_S
    cluster.unblock("work")
    cluster.wait_event("success")


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_backward_step_of_an_instances_own_clock_prolongs_no_wait(scenario, cluster_url, clock, tmp_path):
    command = [sys.executable, "-m", "tests.system.clock_step_program", scenario, cluster_url]
    environment = {**os.environ, **clock.environment, "PYTHONPATH": str(PROJECT_ROOT)}
    result = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, timeout=30)
    assert result.returncode == 0, result.stderr
    assert any(clock.path.read_bytes()), "The program has not stepped its clock."
