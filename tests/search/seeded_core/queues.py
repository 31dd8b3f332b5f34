"""Seeded histories of a limited queue whose instances have different handlers, as during a deploy.

The checker of `limits` sees the calls of all handlers as one. This module adds that the handlers take turns.
"""

from itertools import pairwise
from random import Random

from tests.search.seeded_core import limits
from tests.search.seeded_core.limits import FAULTS, LEASE_MS, LimitedSite, inject
from tests.support.harness import START_MS

OLD = ("newsletter",)
RELEASES = (OLD, ("newsletter", "reset"), ("newsletter", "reset"), ("reset",))
"""The handlers with which an instance can start."""
FAULTS_END_MS = 25_000
SETTLING_MS = 30_000 + 3 * LEASE_MS
"""After this time, no fault has an effect, and no dead run has a place."""
CONTEST_MS = 30_000
MAX_WAIT_MS = 15_000


class QueueSite(LimitedSite):
    """Instances whose handlers share the limits of one queue.

    Attributes:
        contest_ms: The start of a time without faults, in which each handler has a backlog and an instance.
    """

    def __init__(self, *arguments, **options):
        super().__init__(*arguments, **options)
        self.limits["limited_queue"] = "mail"
        self.contest_ms = None

    def starts_of(self, handler):
        return [call.start_ms for call in self.calls if call.job.startswith(f"{handler}:")]


def run_history(seed):
    """Return a site that has had faults and deploys, then a backlog of each handler, and then time to finish."""
    random = Random(seed)
    concurrency, per_second = random.choice([(1, None), (2, None), (None, 1), (None, 2), (2, 2)])
    site = QueueSite(
        seed,
        concurrency=concurrency,
        per_second=per_second,
        latency_ms=random.choice([0, 2, 40, 200]),
        duration_ms=lambda: random.randint(600, 1_500),
    )
    workers = random.choice([1, 2, 6])
    running = [site.add_instance(workers, OLD), site.add_instance(workers, random.choice(RELEASES))]
    while site.now_ms < START_MS + FAULTS_END_MS:
        site.enqueue(random.choice([0, 1, 6]), random.choice(["newsletter", "reset"]))
        site.advance(random.randint(1, 5_000))
        last_caller = site.calls[-1].instance if site.calls else None
        target = last_caller if last_caller in running and random.random() < 0.8 else random.choice(running)
        fault = random.choice(FAULTS)
        inject(site, fault, target, random)
        if fault in ("crash", "deploy"):
            running[running.index(target)] = site.add_instance(workers, random.choice(RELEASES))
    site.advance(SETTLING_MS)

    site.add_instance(workers, OLD)
    site.enqueue(70, "newsletter")
    site.advance(5_000)
    site.add_instance(workers, random.choice(RELEASES[1:]))
    site.enqueue(45, "reset")
    site.contest_ms = site.now_ms
    deadline_ms = site.now_ms + len(site.jobs) * 5_000
    site.advance(CONTEST_MS)
    while site.unfinished() and site.now_ms < deadline_ms:
        site.advance(20_000)
    return site


def violations(site):
    """Return the violations of the limits, and the handlers that had to wait for another's backlog."""
    found = limits.violations(site)
    begin_ms, end_ms = site.contest_ms, site.contest_ms + CONTEST_MS
    for handler in ("newsletter", "reset"):
        times = [begin_ms, *(at_ms for at_ms in site.starts_of(handler) if begin_ms < at_ms < end_ms), end_ms]
        longest_ms = max(later - earlier for earlier, later in pairwise(times))
        if longest_ms > MAX_WAIT_MS:
            found.append(f"{handler} had no turn for {longest_ms} ms")
    return found
