"""`Scheduler.stop()` can be called from any thread, any number of times."""

import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from leaselib import Aborted, Every
from leaselib._jobs.config.options import default_workers
from leaselib._leases.records import ClaimRequest
from leaselib._leases.requests import Heartbeat
from tests.support.cluster import HEARTBEAT_S, OPTIONS, SLACK_S, intercept_requests, once_in
from tests.support.plugins.deadlines import deadline
from tests.support.waiting import until

pytestmark = pytest.mark.system


class SlowToStop:
    """A handler that notices its abort signal but returns only when the test unblocks it."""

    def __init__(self):
        self.aborted = threading.Event()
        self.unblock = threading.Event()

    def __call__(self, ctx):
        ctx.signal.wait(20)
        self.aborted.set()
        self.unblock.wait(20)


@pytest.fixture
def slow(scheduler):
    """The handler of a job named "slow", which is due immediately."""
    handler = SlowToStop()
    scheduler.add(handler, once_in(), name="slow")
    yield handler
    handler.unblock.set()


@pytest.fixture
def background():
    with ThreadPoolExecutor(max_workers=3) as executor:
        yield executor


@pytest.fixture
def sent(scheduler):
    """The types of the requests that the scheduler has sent."""
    request_types = []

    def record(request, send):
        request_types.append(type(request))
        return send()

    intercept_requests(scheduler.store, record)
    return request_types


def wait_for_stored_success(scheduler, job):
    until(lambda: scheduler.store.runs(job)[0].status == "success", f"the success of {job}")


def test_stop_from_a_handler_does_not_wait_for_that_handler(scheduler, recorder):
    observed = {}

    def work(ctx):
        called_at = time.monotonic()
        observed["result"] = scheduler.stop()
        observed["duration_s"] = time.monotonic() - called_at
        observed["abort_reason"] = ctx.abort_reason

    scheduler.start().add(work, once_in())
    recorder.wait("stopped")
    wait_for_stored_success(scheduler, "work")
    assert observed["result"] is True
    with deadline():
        assert observed["duration_s"] < OPTIONS["stop_timeout"] - 1
    assert observed["abort_reason"] == "stopping"
    assert not scheduler.health().started


def test_stop_from_a_handler_waits_for_other_handlers(scheduler, recorder, slow, background):
    results = []
    scheduler.start()
    recorder.wait("start", job="slow")
    scheduler.add(lambda: results.append(scheduler.stop(10)), once_in(), name="stopper")
    assert slow.aborted.wait(5)
    outside_stop = background.submit(scheduler.stop)
    assert not results
    slow.unblock.set()
    assert outside_stop.result(5) is True
    assert until(lambda: results, "stop() to return in the handler") == [True]


def test_stop_from_a_listener_hands_over_and_ends_all_threads(scheduler, recorder):
    threads_before = set(threading.enumerate())
    results = []
    aborted = threading.Event()

    def work(ctx):
        try:
            ctx.sleep(10)
        except Aborted:
            aborted.set()
            raise

    scheduler.on("start", lambda event: results.append(scheduler.stop()))
    scheduler.start().add(work, once_in())
    assert until(lambda: results, "stop() to return in the listener") == [True]
    assert aborted.is_set()
    assert recorder.wait("interrupted").handed_over
    recorder.wait("stopped")
    until(lambda: set(threading.enumerate()) <= threads_before, "the scheduler's threads to end")


@pytest.mark.parametrize(("timeout", "ends_in_time"), [(10, True), (0.6, False)])
def test_concurrent_stops_return_the_same_result(scheduler, recorder, slow, background, timeout, ends_in_time):
    scheduler.start()
    recorder.wait("start")
    stops = [background.submit(scheduler.stop, timeout) for _ in range(3)]
    assert slow.aborted.wait(5)
    if ends_in_time:
        slow.unblock.set()
    assert [stop.result(15) for stop in stops] == [ends_in_time] * 3
    slow.unblock.set()
    assert len(recorder.events("stopped")) == 1
    assert scheduler.stop() is ends_in_time


@pytest.mark.slow
def test_stop_timeout_ends_heartbeats_but_a_late_success_still_counts(scheduler, slow, sent):
    scheduler.start()
    until(lambda: sent.count(Heartbeat) >= 2, "two heartbeats")
    called_at = time.monotonic()
    assert scheduler.stop(0.5) is False
    # The scheduler's clock has a resolution of one millisecond.
    took_s = time.monotonic() - called_at
    assert took_s >= 0.499
    with deadline():
        assert took_s <= 0.5 + SLACK_S

    sent.clear()
    time.sleep(4 * HEARTBEAT_S)  # Give unwanted heartbeats time to appear.
    assert sent.count(Heartbeat) <= 1, "only a heartbeat that was already in flight may follow"
    slow.unblock.set()
    wait_for_stored_success(scheduler, "slow")


def test_stopped_scheduler_restarts_with_a_new_name(scheduler, recorder):
    assert scheduler.stop() is True
    scheduler.add(lambda: None, Every(0.1), name="tick")
    runners = set()
    for _ in range(3):
        with scheduler as entered:
            assert entered is scheduler
            assert scheduler.start() is scheduler
            runners.add(scheduler.runner)
            recorder.wait("success", runner=scheduler.runner)
        assert scheduler.runner is None
        assert scheduler.stop() is True
    assert len(runners) == 3
    assert len(recorder.events("stopped")) == 3
    slots = [event.slot for event in recorder.events("start")]
    assert len(set(slots)) == len(slots)


def test_nothing_is_claimed_during_stop_or_sent_after_it(scheduler, recorder, slow, sent, background):
    for number in range(10):
        scheduler.add(lambda: None, Every(0.05), name=f"tick{number}")
    scheduler.start()
    recorder.wait("success", count=30)
    recorder.wait("start", job="slow")
    assert sent.count(ClaimRequest) >= 30

    stop = background.submit(scheduler.stop, 15)
    assert slow.aborted.wait(5)
    sent.clear()
    time.sleep(0.4)  # Eighty slots become due.
    assert sent.count(ClaimRequest) <= default_workers(), "only claims that were already in flight may follow"

    slow.unblock.set()
    assert stop.result(15) is True
    sent.clear()
    time.sleep(0.4)
    assert sent == []
