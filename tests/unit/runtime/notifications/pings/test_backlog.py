"""The order in which pings are sent and dropped."""

import random

import pytest

from leaselib._engine.runtime.notifications.pings.backlog import PingQueue, QueuedPing
from leaselib._jobs.config.ping_urls import PingURLs

WITH_START = PingURLs(start="{job}/start", success="{job}", failed="{job}/fail")


def ping(job, slot_ms, event="success", templates=WITH_START):
    return QueuedPing(job=job, slot_ms=slot_ms, event=event, url="", templates=templates)


def drain(backlog, now_ms):
    return [(taken.job, taken.slot_ms) for taken in iter(lambda: backlog.take(now_ms), None)]


def test_only_the_retried_check_waits_until_its_delay_ends():
    backlog = PingQueue(10)
    for job, slot_ms in [("a", 1), ("a", 2), ("b", 1)]:
        backlog.add(ping(job, slot_ms), 0)
    backlog.retry(backlog.take(1), 1, 100)
    assert drain(backlog, 100) == [("b", 1)]
    assert backlog.next_due_ms() == 101
    assert drain(backlog, 101) == [("a", 1), ("a", 2)]
    assert backlog.next_due_ms() is None


def test_busy_check_neither_evicts_nor_starves_another():
    backlog = PingQueue(4)
    backlog.add(ping("busy", 0), 0)
    backlog.add(ping("rare", 0), 1)
    for slot_ms in range(1, 10):
        backlog.add(ping("busy", slot_ms), 2)
    assert backlog.overflowed
    assert drain(backlog, 3) == [("busy", 7), ("rare", 0), ("busy", 8), ("busy", 9)]


@pytest.mark.parametrize("templates", [WITH_START, PingURLs(success="{job}", failed="{job}/fail")])
def test_rate_limit_bounds_the_backlog_and_keeps_what_the_service_needs(templates):
    for seed in range(50):
        generator = random.Random(seed)
        backlog = PingQueue(1000)
        queued = []
        sent = []
        for slot_ms in range(30):
            events = ["start"] * bool(templates.start) + [generator.choice(["success", "success", "failed"])]
            for event in events:
                queued.append(ping("job", slot_ms, event, templates))
                backlog.add(queued[-1], 0)
            taken = backlog.take(0)
            if generator.random() < 0.3:
                sent.append(taken)
            else:
                backlog.retry(taken, 0, 0)
                backlog.drop_outdated(taken.check)
                assert len(backlog) <= 5, seed
        sent = [item._replace(retries=0) for item in [*sent, *iter(lambda backlog=backlog: backlog.take(0), None)]]
        runs = {item.run for item in sent}
        assert sent == [item for item in queued if item.run in runs], seed
        assert sent[-1] == queued[-1], seed
        assert [item for item in queued if item.event == "failed"][-1] in sent, seed
