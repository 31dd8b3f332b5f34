"""Seeded histories of a handler with `concurrency` and `rate`, and a checker that sees only its calls.

The other histories have recurring jobs, and expect each slot to start on time. These have a backlog of one-offs.
"""

from collections import Counter
from dataclasses import dataclass
from random import Random

from leaselib import At
from leaselib._util.clock import from_ms
from leaselib.stores import MemoryStore
from tests.support.harness import START_MS, Delivery, Work, World, lost_request, lost_response

LEASE_MS, HEARTBEAT_MS = 9_000, 1_500
FAULTS = ("crash", "deploy", "freeze", "cut", "lose-responses", "delay", "delete")
FAULTS_END_MS = 40_000


@dataclass
class Call:
    """A call of the handler. It ends when it returns, or when its process dies."""

    job: str
    instance: object
    attempt: int
    start_ms: int
    end_ms: int | None = None


class LimitedSite(World):
    """Instances that share a limited handler, and what a provider would see of them."""

    store: MemoryStore

    def __init__(self, seed=1, *, concurrency=None, per_second=None, latency_ms=0, duration_ms=lambda: 100):
        super().__init__(seed)
        self.concurrency, self.per_second = concurrency, per_second
        self.limits = {"concurrency": concurrency, "rate": per_second and f"{per_second}/s"}
        self.calls, self.jobs, self.deleted, self.silences = [], [], set(), []
        self.faults = {}  # By instance, the end of a network fault and its delivery.
        self._duration_ms = duration_ms
        self._normal = Delivery(out_ms=latency_ms // 2, back_ms=latency_ms // 2)
        self.delivery = self._deliver
        self.work = self._call

    def _deliver(self, batch):
        until_ms, delivery = self.faults.get(batch.requests[0].instance, (0, None))
        return delivery if self.now_ms < until_ms else self._normal

    def _call(self, instance, attempt):
        self.calls.append(Call(attempt.record.job, instance, attempt.record.attempt, self.now_ms))
        return Work(self._duration_ms(), abort_delay_ms=10)

    def add_instance(self, workers=4, handlers=("mail",), **options):
        instance = self.instance(name=f"i{len(self.instances)}", workers=workers, share=None)
        options = {"lease": LEASE_MS / 1000, "heartbeat": HEARTBEAT_MS / 1000, "max_attempts": 20} | options
        for handler in handlers:
            instance.add_handler(handler, **{"limits": self.limits} | options)
        ended = instance.handler_ended

        def on_end(attempt, error):
            self._end_calls(instance, attempt.record.job)
            ended(attempt, error)

        instance.handler_ended = on_end
        return instance

    def _end_calls(self, instance, job=None):
        for call in self.calls:
            if call.end_ms is None and call.instance is instance and job in (None, call.job):
                call.end_ms = self.now_ms

    def crash(self, instance):
        instance.kill()
        self._end_calls(instance)

    def enqueue(self, count=1, handler="mail"):
        for _ in range(count):
            self.jobs.append(f"{handler}:{len(self.jobs)}")
            self.store.put_job(self.jobs[-1], handler, At(from_ms(self.store_ms)))

    def unfinished(self):
        states = self.store.job_states([job for job in self.jobs if job not in self.deleted], 1)
        return [job for job, state in states.items() if state.newest is None or state.newest.status != "success"]

    def peak_concurrency(self):
        """Count the calls at each start. A call whose process has been silent for a whole lease has lost its place."""
        peak, active = 0, []
        for call in self.calls:
            active = [one for one in active if self._counts_until_ms(one) > call.start_ms] + [call]
            peak = max(peak, len(active))
        return peak

    def _counts_until_ms(self, call):
        end_ms = self.now_ms if call.end_ms is None else call.end_ms
        for instance, from_ms_, until_ms in self.silences:
            expiry_ms = from_ms_ + LEASE_MS - 2 * HEARTBEAT_MS
            if instance is call.instance and call.start_ms <= until_ms and expiry_ms < until_ms:
                end_ms = min(end_ms, expiry_ms)
        return end_ms

    def peak_rate(self, *, with_takeovers):
        times = [call.start_ms for call in self.calls if with_takeovers or call.attempt == 1]
        return max(sum(first <= time <= first + 1_000 for time in times[i : i + 999]) for i, first in enumerate(times))


def run_history(seed):
    """Return a site that has had random faults, and then time to finish its backlog."""
    random = Random(seed)
    concurrency, per_second = random.choice([(1, None), (3, None), (None, 5), (None, 14), (2, 14), (4, 3)])
    longest_ms = random.choice([5, 300, 2_000])
    site = LimitedSite(
        seed,
        concurrency=concurrency,
        per_second=per_second,
        latency_ms=random.choice([0, 2, 40, 300]),
        duration_ms=lambda: random.randint(1, longest_ms),
    )
    workers = random.choice([1, 2, 6])
    running = [site.add_instance(workers) for _ in range(random.randint(1, 4))]
    site.counts = Counter()
    while site.now_ms < START_MS + FAULTS_END_MS:
        site.enqueue(random.choice([0, 1, 12]))
        site.advance(random.randint(1, 6_000))
        last_caller = site.calls[-1].instance if site.calls else None
        target = last_caller if last_caller in running and random.random() < 0.8 else random.choice(running)
        fault = random.choice(FAULTS)
        site.counts[fault] += 1
        inject(site, fault, target, random)
        if fault in ("crash", "deploy"):
            running[running.index(target)] = site.add_instance(workers)
    deadline_ms = site.now_ms + 60_000 + len(site.jobs) * 3_000
    while site.unfinished() and site.now_ms < deadline_ms:
        site.advance(5_000)
    return site


def inject(site, fault, target, random):
    duration_ms = random.choice([200, 2_000, 4_000, 15_000])
    until_ms = site.now_ms + duration_ms
    if fault == "crash":
        site.crash(target)
    elif fault == "deploy":
        target.stop()
    elif fault == "delete":
        for call in site.calls[-1:]:
            site.deleted.add(call.job)
            site.store.delete_job(call.job)
    elif fault == "freeze":
        target.freeze(duration_ms)
        site.silences.append((target, site.now_ms, until_ms))
    else:
        late = Delivery(out_ms=random.choice([0, duration_ms]), back_ms=random.choice([0, duration_ms]))
        site.faults[target.name] = (
            until_ms,
            {"cut": lost_request(), "lose-responses": lost_response()}.get(fault, late),
        )
        site.silences.append((target, site.now_ms, until_ms + late.out_ms + late.back_ms))


def violations(site):
    """Return what a provider or a user would complain about. Only a takeover may exceed the rate."""
    found = []
    if site.concurrency and site.peak_concurrency() > site.concurrency:
        found.append(f"{site.peak_concurrency()} calls at once, with concurrency={site.concurrency}")
    if site.per_second and site.calls and site.peak_rate(with_takeovers=False) > site.per_second:
        found.append(f"{site.peak_rate(with_takeovers=False)} starts in a second, with rate={site.per_second}/s")
    if unfinished := site.unfinished():
        found.append(f"{len(unfinished)} jobs have not succeeded, such as {unfinished[0]}")
    return found
