"""Threads that change the same job."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from leaselib import MemoryStore
from leaselib._operations import retry_queues, updates
from leaselib._operations.retry_queues import queue_to_retry

FOREVER_MS = float("inf")


def pass_through_queue(store, job, max_wait_ms=FOREVER_MS):
    with queue_to_retry(store._bind(), job, max_wait_ms):
        return True


def test_threads_that_share_a_connection_need_at_most_three_tries_each(store, monkeypatch):
    monkeypatch.setattr(store, "max_connections", min(store.max_connections, 1))
    count = 8
    rounds = [threading.Barrier(count), threading.Barrier(count - 1)]  # One thread wins the first round.

    def write(version):
        tries = []

        def plan(state, _now_ms):
            if len(tries) < len(rounds):
                rounds[len(tries)].wait(30)
            tries.append(state)
            return updates.Change({"version": str(version)}, state.facts.expected("version"))

        assert updates.update_job(store._bind(30), "job", plan)
        return len(tries)

    with ThreadPoolExecutor(count) as threads:
        assert sorted(threads.map(write, range(count))) == [1, 2, 3, 3, 3, 3, 3, 3]
    assert not [key for key in retry_queues._locks if id(store._client) in key]


def test_queue_delays_only_other_threads_with_the_same_job_and_only_for_their_timeout():
    store = MemoryStore()
    with ThreadPoolExecutor() as threads:
        with queue_to_retry(store._bind(), "job", 0):
            waiting = threads.submit(pass_through_queue, store, "job")
            assert pass_through_queue(store, "job")  # As a signal handler would.
            for arguments in [(store, "other"), (MemoryStore(), "job"), (store, "job", 10), (store, "job", -1)]:
                assert threads.submit(pass_through_queue, *arguments).result(30)
            assert not waiting.done()
        assert waiting.result(30)


@pytest.mark.parametrize(("max_connections", "expected"), [(0, 1), (1, 1), (2, 2), (4, 4), (64, 64)])
def test_one_thread_for_each_connection_retries_at_once(max_connections, expected):
    store = MemoryStore()
    store.max_connections = max_connections
    with ThreadPoolExecutor(1) as other_thread, ExitStack() as places:
        for _ in range(expected - 1):
            places.enter_context(queue_to_retry(store._bind(), "job", 0))
        assert other_thread.submit(pass_through_queue, store, "job").result(30)
        for _ in range(expected):
            places.enter_context(queue_to_retry(store._bind(), "job", 0))
        assert len([key for key in retry_queues._locks if id(store._client) in key]) == expected


@pytest.mark.parametrize(("connection", "expected"), [(None, ["job"]), (object(), [])])
def test_call_queues_once_and_never_in_a_transaction(monkeypatch, connection, expected):
    outcomes, queued = iter([None, None, None, True]), []

    def record_queueing(store, job, max_wait_ms):
        queued.append(job)
        return queue_to_retry(store, job, max_wait_ms)

    monkeypatch.setattr(updates, "queue_to_retry", record_queueing)
    monkeypatch.setattr(updates, "_try_once", lambda *_: {"job": next(outcomes)})
    assert updates.update_job(MemoryStore()._bind(30, connection), "job", lambda *_: None)
    assert queued == expected
