"""Helpers for the tests of the PostgreSQL and SQLite stores."""

import itertools
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from datetime import timedelta

import pytest

from leaselib import Every, Scheduler, StoreError
from leaselib._leases.records import ClaimRequest
from leaselib._leases.requests import FindJobs, GetJobStates
from tests.support.waiting import until

MS = timedelta(milliseconds=1)
RARELY = Every(days=300)


def current_slot(store):
    """Return the start of the current second on the store's clock."""
    return store.now().replace(microsecond=0)


def start_run(store, job="job", token="t1", **options):
    """Win a run for the current second and return its slot."""
    slot = current_slot(store)
    assert store.claim(job, slot, token, "runner", **options).outcome == "won"
    return slot


def claim_request(job, slot_ms, token, **overrides):
    request = ClaimRequest(
        job=job,
        slot_ms=slot_ms,
        token=token,
        runner="runner",
        lease_ms=30_000,
        max_attempts=3,
        overlap="skip",
        max_late_ms=60_000,
        keep_ms=300_000,
        history_size=100,
        reason="scheduled",
        takeover_of=None,
    )
    return request._replace(**overrides)


def find_jobs(store, index_name, **options):
    """Return the time of each job in an index."""
    return {job: time_ms for time_ms, job in store.send_request(FindJobs(index_name, **options)).jobs}


def metadata_of(store, job="job"):
    (state,) = store.send_request(GetJobStates((job,)))
    return state.metadata


@contextmanager
def raises_transient(match=None):
    with pytest.raises(StoreError, match=match) as caught:
        yield caught
    assert caught.value.transient, caught.value


@contextmanager
def raises_permanent(match=None):
    with pytest.raises(StoreError, match=match) as caught:
        yield caught
    assert not caught.value.transient, caught.value


def in_threads(count, work):
    """Call `work(worker_number)` in `count` threads and return the results."""
    with ThreadPoolExecutor(count) as pool:
        return list(pool.map(work, range(count)))


@contextmanager
def background_load(step, workers=1):
    """Call `step(worker_number, iteration)` repeatedly in each worker thread until the block ends.

    Yield a list with the number of iterations that each worker has completed. A worker's exception fails the test.
    """
    stop = threading.Event()
    completed = [0] * workers

    def loop(worker):
        for iteration in itertools.count():
            if stop.is_set():
                return
            step(worker, iteration)
            completed[worker] += 1

    with ThreadPoolExecutor(workers) as pool:
        futures = [pool.submit(loop, worker) for worker in range(workers)]
        try:
            yield completed
        finally:
            stop.set()
            for future in futures:
                future.result()


def wait_for_increase(counter, amount):
    """Wait until `counter()` has grown by `amount`."""
    target = counter() + amount
    until(lambda: counter() >= target, f"the counter to reach {target}", 40)


def record_events(scheduler, *names):
    """Return a list that receives the scheduler's events with these names."""
    events = []
    for name in names:
        scheduler.on(name, events.append)
    return events


def run_once(store, handler, lease=6):
    """Run a handler as the job "job" and return the only event that reports the run's end."""
    scheduler = Scheduler(store, lease=lease, heartbeat=0.2, catch_up=0)
    events = record_events(scheduler, "success", "failed", "lost", "interrupted")
    scheduler.add(handler, RARELY, name="job")
    with scheduler:
        assert scheduler.run_now("job") == "won"
        until(lambda: events, "the run to end", 30)
    (event,) = events
    return event
