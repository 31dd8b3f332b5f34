"""Schedulers on Redis during failovers, replication stalls and data corruption."""

import threading
from datetime import UTC

import pytest

from leaselib import Aborted, Scheduler
from leaselib._util.clock import to_ms
from leaselib.schedules import Schedule
from tests.integration.redis.redis_schedulers import EventLog, ticking_schedulers
from tests.support.servers.proxy import Proxy
from tests.support.servers.redis_servers import knows_replica, replica_of, sentinel, wait_for_sync
from tests.support.stores.claims import due
from tests.support.stores.redis_data import MILLISECOND, runs_key
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.slow, pytest.mark.timeout(120)]


class SingleSlot(Schedule):
    tz = UTC

    def __init__(self, slot):
        object.__setattr__(self, "slot_ms", to_ms(slot))

    def next_ms(self, after_ms):
        return self.slot_ms if after_ms < self.slot_ms else None

    def latest_ms(self, at_ms):
        return self.slot_ms if at_ms >= self.slot_ms else None

    def count_ms(self, first_ms, last_ms, limit):
        return min(limit, 1) if first_ms <= self.slot_ms <= last_ms else 0

    def describe(self):
        return "once"


def test_jobs_continue_after_a_sentinel_failover(primary):
    with replica_of(primary) as replica, sentinel(primary) as monitor:
        knows_replica(monitor)
        with ticking_schedulers(f"redis+sentinel://127.0.0.1:{monitor.port}/jobs/0", ["tick"]) as log:
            log.wait_for("success", 2)
            wait_for_sync(primary, replica)
            primary.kill()
            log.wait_for("store_error", 2)
            log.wait_for_more_successes(["tick"], 3)
            log.wait_for("store_ok", 2)
    assert log.find("failed") == []
    log.assert_no_duplicates("tick")


def wait_for_increase(read, amount):
    target = read() + amount
    until(lambda: read() >= target, f"a value of at least {target}")


def test_replication_stall_is_one_outage_and_running_jobs_survive(primary, replica, replication_link, connect):
    may_finish = threading.Event()
    store = connect(primary.url())
    url = primary.url(wait_replicas="1", wait_timeout="1.5")
    schedulers = [Scheduler(url, lease=9, heartbeat=1.5, jitter=0.1) for _ in range(2)]
    for scheduler in schedulers:
        scheduler.every(seconds=1, name="tick")(lambda: None)
        scheduler.every(days=36_500, name="long")(lambda: may_finish.wait(30))
    with EventLog().running(*schedulers) as log:
        log.wait_for("success", 2)
        assert schedulers[0].run_now("long") == "won"
        log.wait_for("start", job="long")
        replication_link.hold()
        log.wait_for("store_error", 2)
        outage_start = len(log.events)
        for _ in range(3):
            wait_for_increase(lambda: store.unfinished(["long"])[0].lease_end, MILLISECOND)
        may_finish.set()
        until(lambda: not store.unfinished(["long"]), "the primary to record the finish")
        wait_for_increase(lambda: primary.client().info("commandstats")["cmdstat_wait"]["calls"], 6)
        # One instance's claim may supersede a run that the other won without confirmation and released.
        assert [event for event in log.events[outage_start:] if event.reason != "superseded"] == []
        assert not any(scheduler.health().store_reachable for scheduler in schedulers)

        replication_link.go_on()
        log.wait_for("success", job="long")
        log.wait_for("store_ok", 2)
        log.wait_for_more_successes(["tick"], 3)
    assert len(log.find("store_error")) == len(log.find("store_ok")) == 2
    assert log.find("lost") == log.find("failed") == []
    log.assert_no_duplicates("tick")


def test_claim_lost_in_a_failover_aborts_and_reruns_with_a_higher_fence(primary, replica, replication_link, connect):
    log = EventLog()
    fences = []
    abort_reasons = []
    slot = due(connect(primary.url()), 1)
    wait_for_sync(primary, replica)
    replication_link.hold()

    def handler(ctx):
        fences.append(ctx.fence)
        if len(fences) == 1:
            try:
                ctx.sleep(30)
            except Aborted as error:
                abort_reasons.append(error.reason)
                raise

    def create_scheduler(port):
        scheduler = Scheduler(f"redis://127.0.0.1:{port}", lease=5, heartbeat=0.3, jitter=0, stop_timeout=5)
        scheduler.add(handler, SingleSlot(slot), name="job")
        return scheduler

    with Proxy(("127.0.0.1", primary.port)) as endpoint, log.running(create_scheduler(endpoint.port)):
        log.wait_for("start")
        primary.kill()
        replica.client().replicaof("NO", "ONE")
        endpoint.target = ("127.0.0.1", replica.port)
        endpoint.reset_all()
        log.wait_for("lost")
        with log.running(create_scheduler(endpoint.port)):
            log.wait_for("success")
    (lost,) = log.find("lost")
    (success,) = log.find("success")
    assert (lost.reason, lost.slot, abort_reasons) == ("refused", slot, ["refused"])
    assert (success.slot, success.attempt) == (slot, 1)
    assert success.runner != lost.runner
    assert fences[0] < fences[1]
    run = connect(replica.url()).get("job", slot)
    assert (run.status, run.fence) == ("success", fences[1])


def test_key_of_the_wrong_type_stops_only_its_job(primary):
    primary.client().set(runs_key("bad"), "x")
    with ticking_schedulers(primary.url(), ["a", "bad", "b"]) as log:
        log.wait_for_more_successes(["a", "b"], 3)
        log.wait_for("store_error", 2)
    errors = log.find("store_error")
    assert [(event.job, event.reason) for event in errors] == [("bad", "malformed")] * 2
    assert all("WRONGTYPE" in event.error for event in errors)
    assert log.find("store_ok") == log.find("failed") == []
    assert log.find("start", job="bad") == log.find("skip", job="bad") == []
    log.assert_ran_every_second("a")
    log.assert_ran_every_second("b")
