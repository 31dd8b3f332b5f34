"""The worker pool never loses a task or leaves one waiting behind another."""

import functools
import random
import threading
import time
from contextlib import contextmanager

import pytest

from leaselib._engine.runtime.worker_pool import WorkerPool
from leaselib._util import threads
from tests.support.schedulers.runtime import WAIT_S, thread_names
from tests.support.waiting import until


class DelayingCondition(threading.Condition):
    """Calls `after_wait` without the lock, as if the thread were descheduled at the end of its wait."""

    def __init__(self, after_wait):
        super().__init__()
        self._after_wait = after_wait

    def wait(self, timeout=None):
        notified = super().wait(timeout)
        with threads.Unlocked(self):
            self._after_wait()
        return notified


@contextmanager
def running_pool(condition, idle_timeout_s):
    """Yield a function that submits callables to a new pool."""

    def run(task):
        with threads.Unlocked(condition):
            task()

    def submit(*tasks):
        with condition:
            for task in tasks:
                pool.submit(task)

    pool = WorkerPool(condition, run=run, spawn=functools.partial(threads.spawn, "pool"), idle_timeout_s=idle_timeout_s)
    try:
        yield submit
    finally:
        with condition:
            pool.close()


def test_task_submitted_during_an_idle_timeout_runs_and_so_do_later_tasks():
    timed_out = threading.Event()
    submitted = threading.Event()
    done = threading.Semaphore(0)

    def pause():
        timed_out.set()
        submitted.wait(WAIT_S)

    with running_pool(DelayingCondition(pause), idle_timeout_s=0.001) as submit:
        submit(lambda: None)
        assert timed_out.wait(WAIT_S)
        submit(done.release)
        submitted.set()
        assert done.acquire(timeout=WAIT_S)
        until(lambda: not thread_names("pool"))
        submit(done.release)
        assert done.acquire(timeout=WAIT_S)


def test_newest_preferred_thread_gets_each_task_and_closing_wakes_the_others():
    lock, runners = threading.RLock(), []

    def run(task):
        with threads.Unlocked(lock):
            task()
        runners.append(threading.current_thread())
        pool.wait_as_preferred(600, threading.Condition(lock))

    def run_together(count):
        expected, together = len(runners) + count, threading.Barrier(count)
        with lock:
            for _ in range(count):
                pool.submit(lambda: together.wait(WAIT_S))
        until(lambda: len(runners) == expected)

    spawn = functools.partial(threads.spawn, "pool")
    pool = WorkerPool(threading.Condition(lock), run=run, spawn=spawn, idle_timeout_s=600)
    for count in (3, 1, 1, 1):
        run_together(count)
    with lock:
        pool.close()
    until(lambda: not thread_names("pool"))
    assert runners[3:] == [runners[2]] * 3


@pytest.mark.slow
@pytest.mark.parametrize("idle_timeout_s", [0, 0.0005, 0.002, 600])
def test_tasks_run_concurrently_under_random_delays(idle_timeout_s, effort):
    generator = random.Random(idle_timeout_s)

    def delay():
        time.sleep(generator.choice([0, 0, 0.0005, 0.002]))

    with running_pool(DelayingCondition(delay), idle_timeout_s) as submit:
        for _ in range(100 * effort):
            burst_sizes = [generator.randint(1, 3), generator.randint(0, 2)]
            all_running = threading.Barrier(sum(burst_sizes) + 1, timeout=WAIT_S)
            for size in burst_sizes:
                submit(*[all_running.wait] * size)
                delay()
            all_running.wait()


def test_burst_starts_one_worker_which_starts_the_next():
    started_workers = []
    ran = []
    pool = WorkerPool(threading.Condition(), run=ran.append, spawn=started_workers.append, idle_timeout_s=0)
    for task in "abc":
        pool.submit(task)
    assert (len(started_workers), list(pool.queue), pool.spawn_error) == (1, ["a", "b", "c"], None)
    started_workers[0]()
    assert (len(started_workers), ran) == (2, ["a", "b", "c"])


def test_tasks_stay_queued_until_a_thread_can_be_started():
    started_workers = []
    errors = [RuntimeError("can't start new thread")]

    def spawn(work):
        if errors:
            raise errors.pop()
        started_workers.append(work)

    pool = WorkerPool(threading.Condition(), run=print, spawn=spawn, idle_timeout_s=0)
    assert pool.spawn_error is None
    pool.submit("task")
    assert (pool.spawn_error, list(pool.queue)) == ("can't start new thread", ["task"])
    pool.wake_one()
    assert (pool.spawn_error, len(started_workers)) == (None, 1)


def test_every_idle_worker_is_reused_before_another_starts():
    condition = threading.Condition()
    with running_pool(condition, idle_timeout_s=600) as submit:
        for _ in range(3):
            all_running = threading.Barrier(4, timeout=WAIT_S)
            submit(*[all_running.wait] * 3)
            all_running.wait()
            until(lambda: len(condition._waiters) >= 3, "the workers to go idle")
            assert len(thread_names("pool")) == 3
