"""Real schedulers with different handlers share a queue's limits on each store."""

import time
from contextlib import ExitStack
from itertools import pairwise

import pytest

from leaselib import Scheduler
from tests.support.stores.store_registry import each_store
from tests.support.waiting import until

JOBS_PER_HANDLER = 3


@pytest.mark.slow
@each_store(variants=False)
@pytest.mark.parametrize(("limits", "duration_s"), [({"concurrency": 1}, 0.2), ({"rate": "5/s"}, 0)])
def test_jobs_of_a_queue_start_one_after_another_across_instances(store, limits, duration_s):
    starts = []

    def send():
        starts.append(time.monotonic())
        time.sleep(duration_s)

    with ExitStack() as stack:
        schedulers = {}
        for handler in ("news", "reset"):
            schedulers[handler] = Scheduler(store, queues={"mail": limits}, jitter=0, poll_interval=0.05)
            schedulers[handler].handler(handler, queue="mail")(send)
            stack.enter_context(schedulers[handler])
        for handler in [*schedulers] * JOBS_PER_HANDLER:
            schedulers[handler].enqueue(handler)
        until(lambda: len(starts) == 2 * JOBS_PER_HANDLER, "all jobs", 40)
    # Both limits keep the starts 0.2 s apart. A thread may read the clock late, which shortens the next gap.
    assert min(later - earlier for earlier, later in pairwise(sorted(starts))) > 0.1
