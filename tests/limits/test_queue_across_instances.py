"""A queue's limits hold for all its handlers, whichever of them each instance has."""

import pytest

from leaselib._engine.core.limits.limiter import SAMPLE_INTERVAL_MS
from tests.search.seeded_core.queues import QueueSite

NEW_RELEASES = [("news", "reset"), ("reset",)]


def during_backlog(jobs=40, **options):
    """Return a site whose only instance is working on a backlog of `news`, and that instance."""
    site = QueueSite(**options)
    old = site.add_instance(handlers=["news"])
    site.enqueue(jobs, "news")
    site.advance(3_000)
    return site, old


@pytest.mark.parametrize("handlers", NEW_RELEASES)
@pytest.mark.parametrize("limits", [{"per_second": 1}, {"concurrency": 1}])
def test_handler_of_a_deploy_does_not_wait_for_the_backlog_of_an_old_instance(handlers, limits):
    site, _ = during_backlog(duration_ms=lambda: 900, **limits)
    site.add_instance(handlers=handlers)
    site.enqueue(1, "reset")
    site.advance(5_000)
    assert len(site.starts_of("reset")) == 1
    before = len(site.starts_of("news"))
    site.advance(5_000)
    assert len(site.starts_of("news")) >= before + 3
    assert (site.peak_concurrency(), site.peak_rate(with_takeovers=True) <= 2) == (1, True)


@pytest.mark.slow
def test_instances_with_different_handlers_alternate_under_a_slow_rate():
    site = QueueSite()
    site.limits["rate"] = "1/min"
    for handler in ("news", "reset"):
        site.add_instance(handlers=[handler])
        site.enqueue(6, handler)
    site.advance(330_000)
    assert (len(site.starts_of("news")), len(site.starts_of("reset"))) == (3, 3)


def test_backlog_continues_if_the_instance_that_asked_for_the_turn_dies():
    site, old = during_backlog(per_second=1)
    new = site.add_instance(handlers=["reset"])
    site.enqueue(1, "reset")
    while not [request for request in site.requests if "turn_wanted" in repr(request.body)]:
        site.advance(10)
    site.crash(new)
    site.advance(15_000)
    assert {call.instance for call in site.calls} == {old}
    assert len(site.calls) >= 15


@pytest.mark.parametrize("holder_crashes", [False, True])
def test_run_of_a_handler_that_the_holder_lacks_keeps_its_place(holder_crashes):
    site = QueueSite(concurrency=1, duration_ms=lambda: 20_000)
    site.add_instance(handlers=["reset"])
    site.enqueue(1, "reset")
    site.advance(3_000)
    holder = site.add_instance(handlers=["news"])
    site.enqueue(1, "news")
    site.advance(3_000)
    if holder_crashes:
        site.crash(holder)
        site.add_instance(handlers=["news"])
    site.advance(20_000)
    assert (len(site.calls), site.peak_concurrency()) == (2, 1)


def test_handler_that_is_added_to_a_running_instance_shares_the_limits():
    site, old = during_backlog(concurrency=2, duration_ms=lambda: 2_000)
    old.add_handler("reset", limits=site.limits, lease=9)
    site.enqueue(2, "reset")
    site.advance(8_000)
    assert (len(site.starts_of("reset")), site.peak_concurrency()) == (2, 2)


def test_instances_with_the_same_handlers_never_ask_for_the_turn():
    site = QueueSite(per_second=2)
    for _ in range(2):
        site.add_instance(handlers=["news", "reset"])
    for handler in ("news", "reset"):
        site.enqueue(10, handler)
    site.advance(14_000)
    assert site.unfinished() == []
    assert not [request for request in site.requests if "turn_wanted" in repr(request.body)]


@pytest.mark.slow
@pytest.mark.parametrize("is_paused", [False, True])
def test_queue_falls_behind_by_the_backlog_of_its_unpaused_handlers(is_paused):
    site = QueueSite()
    site.limits["rate"] = "1/min"
    instance = site.add_instance(handlers=["news", "reset"])
    if is_paused:
        site.store.pause(handler="news")
    site.enqueue(40, "reset")
    for _ in range(5):
        site.enqueue(10, "news")
        site.advance(SAMPLE_INTERVAL_MS)
    assert instance.coordinator.core.report().limits["reset"].falls_behind is not is_paused
