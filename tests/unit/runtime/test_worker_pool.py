"""The worker pool never loses a task or leaves one waiting behind another."""

import functools
import random
import threading
import time
from contextlib import contextmanager

import pytest

from leaselib._runtime.worker_pool import WorkerPool
from leaselib._util import threads
from tests.support.runtime import WAIT_S, thread_names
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
