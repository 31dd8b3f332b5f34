"""Without crashes, every slot runs exactly once, however many instances there are."""

import itertools
import time

import pytest

from leaselib._util.clock import from_ms, to_ms
from tests.support.cluster import (
    LONG_LEASE_S,
    assert_all_started,
    assert_started_once,
    due_at,
    due_in,
    slots_between,
    wall_ms,
)
from tests.support.plugins.deadlines import deadline

pytestmark = pytest.mark.system

TICK = {"name": "tick", "do": "quick", "every_ms": 300}


@pytest.mark.slow
def test_each_slot_runs_once_on_four_instances(cluster):
    names = ["a", "b", "ünï {x}:*"]
    instances = cluster.boot(4, lease=LONG_LEASE_S)
    for name in names:
        cluster.add(instances, name=name, do="quick", every_ms=500)
    first_ms = wall_ms() + 300
    last_ms = first_ms + 2_500
    for name in names:
        cluster.wait_event("success", 20, job=name, slot=lambda slot: slot >= last_ms)
    cluster.stop_all()

    assert_started_once(cluster.facts())
    assert not cluster.events("lost")
    cutoff = from_ms(last_ms)  # A later run may have been handed over by the stop.
    for name in names:
        assert_all_started(cluster.facts(), name, slots_between(500, first_ms, last_ms))
        runs = cluster.store.runs(name)
        assert [run.slot for run in runs] == sorted({run.slot for run in runs}, reverse=True)
        assert {(run.status, run.attempt) for run in runs if run.slot <= cutoff} == {("success", 1)}
        assert all(run.slot > cutoff for run in cluster.store.unfinished([name]))


@pytest.mark.slow
def test_short_interval_does_not_drift(cluster):
    job = {"name": "tick", "do": "sleep", "seconds": 0.2, "every_ms": 400, "jitter": 0, "overlap": "allow"}
    for offset_s in (0, 0.35):  # Start the instances out of phase.
        cluster.wait_until(time.monotonic() + offset_s)
        cluster.boot(1, job, lease=LONG_LEASE_S)
    first_ms = wall_ms() + 100
    slots_ms = slots_between(400, first_ms, first_ms + 12 * 400)
    delays = [cluster.wait("start", 12, slot=slot)["t"] - cluster.to_monotonic(slot) for slot in slots_ms]
    # The last run is still active. Without this, the instance that stops first could hand it to the other one.
    for instance in cluster.instances:
        instance.call("remove", name="tick")
    cluster.stop_all()

    assert_started_once(cluster.facts())
    assert all(start["slot"] % 400 == 0 for start in cluster.facts("start"))
    assert min(delays) > -0.03, "a run started before its slot"
    # Drifting by the handler's duration would delay all of the last runs by about two seconds.
    with deadline():
        assert min(delays[-3:]) < 1, delays


@pytest.mark.slow
def test_instances_with_the_same_name_run_each_slot_once(cluster):
    cluster.excuse("S26", why="both processes are given the same name")
    cluster.boot(2, TICK, runner="api", lease=LONG_LEASE_S)
    first_ms = wall_ms() + 100
    last_ms = first_ms + 2_000
    cluster.wait_event("success", slot=lambda slot: slot > last_ms)
    cluster.stop_all()
    assert {start["runner"] for start in cluster.facts("start")} == {"api"}
    assert_started_once(cluster.facts())
    assert_all_started(cluster.facts(), "tick", slots_between(300, first_ms, last_ms))


@pytest.mark.slow
def test_default_names_differ_despite_equal_host_and_pid(cluster):
    cluster.boot(2, TICK, conf={"patch_identity": True}, lease=LONG_LEASE_S)
    cluster.wait("start", count=4)
    cluster.stop_all()
    runners = {fact["runner"] for fact in cluster.facts("up")}
    assert len(runners) == 2
    assert all(runner.startswith("box-1-") for runner in runners)
    assert_started_once(cluster.facts())


@pytest.mark.slow
def test_overlap_option_applies_across_instances(cluster):
    slow = {"do": "sleep", "seconds": 0.55, "every_ms": 400, "catch_up": 0, "jitter": 0.02}
    cluster.boot(3, {"name": "skip", **slow}, {"name": "allow", "overlap": "allow", **slow}, lease=LONG_LEASE_S)
    first_ms = wall_ms() + 200
    slots_ms = slots_between(400, first_ms, first_ms + 2_800)
    cluster.wait_slots("skip", slots_ms)
    cluster.wait_slots("allow", slots_ms)

    starts = cluster.facts("start", job="skip")
    assert len(starts) >= 3
    for earlier, later in itertools.pairwise(starts):
        assert cluster.wait("end", token=earlier["token"])["t"] <= later["t"]
    assert not cluster.events("skip", job="allow", reason="overlap")
    assert_all_started(cluster.facts(), "allow", slots_ms)
    assert_started_once(cluster.facts())
    cluster.stop_all()


@pytest.mark.slow
def test_only_the_latest_slot_within_the_window_is_caught_up(cluster):
    every_ms = due_in(-2)
    jobs = [
        {"name": "missed", "do": "quick", "every_ms": every_ms},
        {"name": "disabled", "do": "quick", "every_ms": every_ms, "catch_up": 0},
        {"name": "too-late", "do": "quick", "every_ms": every_ms, "catch_up": 1.5},
        {"name": "frequent", "do": "quick", "every_ms": 200},
    ]
    booted_ms = wall_ms()
    cluster.boot(2, *jobs, lease=LONG_LEASE_S)
    start = cluster.wait("start", job="missed")
    assert start["reason"] == "catch-up"
    assert start["slot"] == booted_ms - booted_ms % every_ms

    cluster.wait("start", count=6, job="frequent")  # The other jobs would have started by now.
    cluster.stop_all()
    assert not cluster.facts("start", job={"disabled", "too-late"})
    assert not cluster.facts("start", job="frequent", slot=lambda slot: slot < booted_ms - 200)
    assert_started_once(cluster.facts())


def peak_concurrency(facts):
    running = 0
    peak = 0
    for fact in facts:
        if fact["fact"] == "start":
            running += 1
        elif fact["fact"] == "end":
            running -= 1
        peak = max(peak, running)
    return peak


@pytest.mark.slow
def test_jobs_due_together_all_run_within_the_worker_limit(cluster):
    instances = cluster.boot(2, max_workers=4, lease=5)
    every_ms = due_in(0.8)
    jobs = [{"name": f"job{number}", "do": "sleep", "seconds": 0.25, "every_ms": every_ms} for number in range(60)]
    cluster.add(instances, *jobs)
    cluster.wait("end", 30, count=60)
    cluster.stop_all()

    assert len({start["job"] for start in cluster.facts("start")}) == 60
    assert_started_once(cluster.facts())
    assert not cluster.events("lost")
    for instance in instances:
        assert 1 <= peak_concurrency(cluster.facts(pid=instance.pid)) <= 4


@pytest.mark.slow
def test_slot_without_a_free_worker_is_reported_and_not_claimed(cluster):
    instances = cluster.boot(2, max_workers=4, max_late=1, catch_up=1, lease=10, heartbeat=1)
    every_ms = due_in(0.8)
    names = {f"job{number}" for number in range(40)}
    cluster.add(instances, *[{"name": name, "do": "hold", "every_ms": every_ms} for name in names])
    cluster.wait("start", count=8)

    for name in names - {start["job"] for start in cluster.facts("start")}:
        cluster.wait_event("skip", reason="busy", job=name)
        assert not cluster.store.runs(name)
    assert len(cluster.facts("start")) == 8
    for start in cluster.facts("start"):
        run = cluster.stored(start["job"], start["slot"])
        claimed_at = cluster.to_monotonic(to_ms(run.started_at))
        with deadline():
            assert start["t"] - claimed_at < 5, "a claimed run had to wait for a worker"
    cluster.stop_all()


@pytest.mark.slow
def test_deploying_a_new_schedule_starts_no_extra_runs(cluster):
    orphan_ms = wall_ms() - 1000
    assert cluster.store.claim("removed", from_ms(orphan_ms), "token", "old", lease=0.01, max_late=60).outcome == "won"
    job = {"name": "report", "do": "quick", "lease": LONG_LEASE_S}
    cluster.boot(1, {**job, "every_ms": 2000})
    old_slot_ms = cluster.wait("start", count=2)["slot"]

    # The new schedule has nothing to catch up. Its next slot lies halfway between two slots of the old schedule.
    due_ms = old_slot_ms + 7000
    every_ms = due_at(due_ms)
    new_slot_ms = due_ms - due_ms % every_ms
    cluster.boot(2, {**job, "every_ms": every_ms})
    has_booted_in_time = wall_ms() < new_slot_ms - 1000
    with deadline():
        assert has_booted_in_time
    if not has_booted_in_time:
        return
    assert cluster.wait("start", slot=new_slot_ms)["reason"] == "scheduled"
    last_ms = cluster.wait("start", slot=lambda slot: slot > new_slot_ms, count=2)["slot"]
    cluster.stop_all()

    starts = cluster.facts("start")
    assert_started_once(starts)
    assert {start["slot"] for start in starts if start["slot"] % 2000 != 0} == {new_slot_ms}
    assert_all_started(cluster.facts(), "report", slots_between(2000, starts[0]["slot"], last_ms))
    orphan = cluster.stored("removed", orphan_ms)
    assert (orphan.status, orphan.attempt) == ("running", 1)
    assert not cluster.events("store_error")
