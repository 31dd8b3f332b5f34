"""Count the requests that many instances send to a shared store. The counts do not depend on the machine.

    python benchmarks/bench_instances.py [--times 10]

Real coordinators run on virtual time against a MemoryStore with a 2 ms round trip. `--times` multiplies the load.
"""

from __future__ import annotations

import argparse
import random
from collections import Counter
from collections.abc import Sequence
from functools import partial
from typing import Any, NamedTuple

from leaselib._config.options import job_options
from leaselib._core import ActiveAttempt, Batch, Channel, InstanceState, ScheduledJob, WorkerCapacity
from leaselib._model.records import Record
from leaselib._model.requests import ClaimRequest, PreviewClaims, Request
from leaselib._util.randomness import RandomSource
from leaselib.schedules import Every
from leaselib.stores import MemoryStore
from leaselib.testing._driver import CoreDriver
from leaselib.testing._loop import EventLoop

DUE_MS = 1_800_000_000_000
"""All jobs are due at this full hour, and not again before the next."""
EARLY_MS = 5_000
"""How long before that the instances start."""
LATENCY_MS = 1


class Scenario(NamedTuple):
    """Identical instances, and the period in which requests are counted, in seconds after `DUE_MS`."""

    instances: int
    jobs: int
    workers: int
    run_s: float
    from_s: int
    until_s: int


class SeededRandom(RandomSource):
    """Repeatable randomness."""

    def __init__(self, seed: int) -> None:
        self._random = random.Random(seed)  # type: ignore[assignment]

    def token(self) -> str:
        return f"{self._random.getrandbits(128):032x}"


class World(EventLoop):
    """The time, the store and the request counts."""

    def __init__(self) -> None:
        super().__init__(DUE_MS - EARLY_MS)
        self.store = MemoryStore(clock=self)
        self.counts: Counter[str] = Counter()  # Requests by type, plus `batches`, `won` and `previewed`.

    def execute(self, requests: list[Request]) -> list[Any]:
        """Execute and count a batch."""
        responses = self.store.execute(requests, 1)
        self.counts["batches"] += 1
        self.counts.update(type(request).__name__ for request in requests)
        self.counts["previewed"] += sum(len(each.slots) for each in requests if isinstance(each, PreviewClaims))
        self.counts["won"] += sum(
            isinstance(request, ClaimRequest) and response.outcome == "won"
            for request, response in zip(requests, responses, strict=True)
        )
        return responses


class Instance(CoreDriver):
    """An instance whose handlers only take time. It does not scan for overdue jobs, which only one instance does."""

    def __init__(self, world: World, number: int, scenario: Scenario) -> None:
        info = {"version": "benchmark", "workers": scenario.workers, "since": world.now_ms}
        state = InstanceState(runner=f"instance-{number}", capacity=WorkerCapacity(scenario.workers), info=info)
        super().__init__(world, state, SeededRandom(number))
        self.world = world
        self.run_ms = round(scenario.run_s * 1000)
        options = job_options({})
        for job in range(scenario.jobs):
            self.coordinator.add_job(ScheduledJob(f"job{job}", Every(hours=1), options))
        self._later(number % 1_000, self.start)

    def warn(self, message: str) -> None:
        raise AssertionError(message)

    def report_error(self, message: str, error: Exception) -> None:
        raise error

    def emit(self, name: str, record: Record | None = None, **details: Any) -> None:
        assert name in ("start", "success"), (name, details)

    def _run_handler(self, attempt: ActiveAttempt) -> None:
        self._later(self.run_ms, partial(self._end, attempt))

    def _turn(self, channel: Channel, sent: Batch | None = None, responses: Sequence[Any] = ()) -> None:
        def arrive(batch: Batch) -> None:
            self._later(LATENCY_MS, partial(self._turn, channel, batch, self.world.execute(batch.requests)))

        if batch := self._exchange(channel, sent, responses):
            self._later(LATENCY_MS, partial(arrive, batch))


def count(scenario: Scenario) -> Counter[str]:
    """Run a scenario and return its request counts."""
    world = World()
    for number in range(scenario.instances):
        Instance(world, number, scenario)
    world.advance(EARLY_MS + scenario.from_s * 1000 - 1)
    world.counts.clear()
    world.advance((scenario.until_s - scenario.from_s) * 1000)
    return world.counts


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--times", type=int, default=1)
    times = parser.parse_args().times

    due = Scenario(instances=20, jobs=1_000 * times, workers=10, run_s=0.01, from_s=-1, until_s=60)
    counts = count(due)
    claims, previews, finishes, batches = (
        counts[kind] / counts["won"] for kind in ("ClaimRequest", "previewed", "Finish", "batches")
    )
    print(f"{due.jobs:,} jobs due at once, {due.instances} instances: {counts['won']:,} runs")
    print(f"  per run: {claims:.1f} claims, {previews:.1f} previews, {finishes:.1f} finishes, {batches:.1f} batches")

    long = Scenario(instances=20, jobs=600 * times, workers=36 * times, run_s=600, from_s=60, until_s=120)
    counts = count(long)
    seconds = long.until_s - long.from_s
    beats, scans, batches = (counts[kind] / seconds for kind in ("Heartbeat", "ScanExpired", "batches"))
    print(f"{long.jobs:,} long runs, {long.instances} instances")
    print(f"  {beats:,.1f} heartbeats and {scans:.1f} scans a second, in {batches:.1f} batches", flush=True)

    idle = Scenario(instances=100 * times, jobs=10, workers=10, run_s=0.01, from_s=60, until_s=660)
    counts = count(idle)
    seconds = idle.until_s - idle.from_s
    scans, polls, writes, batches = (
        counts[kind] / seconds for kind in ("ScanExpired", "ListEntries", "PutEntry", "batches")
    )
    print(f"{idle.instances:,} idle instances: {batches:.1f} batches a second")
    print(f"  per second: {scans:.1f} scans, {polls:.1f} polls, {writes:.1f} presence writes", flush=True)


if __name__ == "__main__":
    main()
