"""Run one stress scenario on virtual time and print what happened as JSON.

Usage: python -m tests.search.stress.program WORKLOAD SEED [STORE_URL [SERVER_CLOCK_FILE]]

The program also works with the previous release on PYTHONPATH. It imports leaselib only after virtual threads have been
installed.
"""

import functools
import json
import sys
import time
from itertools import pairwise

from tests.search.stress.scenarios import HEARTBEAT_S, LEASE_S, make_scenario
from tests.support.clocks import virtual_threads
from tests.support.clocks.virtual_stores import REAL_TIMEOUT_S, SharedStore
from tests.support.clocks.virtual_threads import KERNEL
from tests.support.plugins.deliberate_bug import install_deliberate_bug

HISTORY_SIZE = 10_000


def now_ms():
    return time.time_ns() // 1_000_000


def to_ms(instant):
    return None if instant is None else round(instant.timestamp() * 1_000)


def shrink_timeouts(scheduler):
    from leaselib._engine.core import Timing
    from leaselib._engine.runtime.engine import Engine
    from leaselib._engine.runtime.settings import RuntimeSettings

    timing = Timing(
        poll_interval_ms=50,
        action_poll_interval_ms=200,
        presence_interval_ms=500,
        presence_debounce_ms=10,
        job_refresh_interval_ms=900,
        overdue_scan_interval_ms=900,
    )
    settings = RuntimeSettings(timing=timing, worker_idle_s=0.01, max_sleep_ms=100)
    # The scenarios also run on earlier releases, which have no `_internals`.
    launcher = scheduler._internals.launcher if hasattr(scheduler, "_internals") else scheduler._launcher
    launcher.runtime_factory = functools.partial(Engine, settings=settings)


class Instance:
    """A scheduler that records its handler starts and events."""

    def __init__(self, cluster):
        from leaselib import Every, Scheduler
        from leaselib.events import EVENT_NAMES

        self.cluster = cluster
        self.crashed = False
        self._stopping = False
        self._scheduler = Scheduler(
            cluster.shared.connect(self._transmit),
            max_workers=cluster.scenario.workers,
            lease=LEASE_S,
            heartbeat=HEARTBEAT_S,
            history_size=HISTORY_SIZE,
        )
        for job in cluster.scenario.jobs:
            self._scheduler.add(
                self._handle, Every(job.interval_s), name=job.name, jitter=job.jitter_s, max_attempts=job.max_attempts
            )
        for name in EVENT_NAMES:
            self._scheduler.on(name, self._on_event)
        if cluster.scenario.short_timeouts:
            shrink_timeouts(self._scheduler)
        self._scheduler.start()

    def _transmit(self, requests, execute):
        from leaselib import StoreError

        KERNEL.maybe_delay()
        failures = [self._fails(request) for request in requests]
        responses = iter(execute([request for request, fails in zip(requests, failures, strict=True) if not fails]))
        KERNEL.maybe_delay()
        return [StoreError("injected failure", transient=True) if fails else next(responses) for fails in failures]

    def _fails(self, request):
        return self.crashed or (self.cluster.heartbeats_fail and type(request).__name__ == "Heartbeat")

    def _handle(self, ctx):
        self._record("handler", ctx)
        if not self._stopping:
            self.cluster.latest_runner = self
        job = next(job for job in self.cluster.scenario.jobs if job.name == ctx.job)
        duration_s = KERNEL.random.choice(job.durations_s)
        if duration_s:
            ctx.sleep(duration_s)

    def _on_event(self, event):
        self._record(event.name, event, count=event.count, released_by_stop=event.handed_over and self._stopping)

    def _record(self, name, source, **details):
        if not self.crashed:
            run = {"job": source.job, "slot_ms": to_ms(source.slot), "reason": source.reason}
            self.cluster.events.append({"name": name, "at_ms": now_ms(), **run, **details})

    def stop(self):
        self._stopping = True
        assert self._scheduler.health().internal_errors == 0, "the scheduler logged an internal error"
        if not self._scheduler.stop():
            self.cluster.leftovers.append("an attempt")

    def crash(self):
        """Disconnect the instance permanently. To the rest of the cluster this is the same as a killed process."""
        self.crashed = True
        self.stop()


class Cluster:
    """The instances of one scenario and their shared store."""

    def __init__(self, scenario, *store_arguments):
        self.scenario = scenario
        self.events = []
        self.leftovers = []
        self.heartbeats_fail = False
        self.latest_runner = None
        self.shared = SharedStore(*store_arguments)
        self._instances = [Instance(self) for _ in range(scenario.instances)]

    def run(self):
        for fault in self.scenario.faults:
            KERNEL.sleep(fault.at_s - KERNEL.now_s)
            self._inject(fault)
        KERNEL.sleep(self.scenario.duration_s - KERNEL.now_s)
        with KERNEL.without_delays():
            dead_runs = list(self._dead_runs())
        for instance in self._instances:
            instance.stop()
        KERNEL.sleep(LEASE_S)
        self.leftovers += [task.thread.name for task in KERNEL.tasks if task is not KERNEL.current]
        return {"events": self.events, "dead_runs": dead_runs, "leftovers": self.leftovers}

    def _inject(self, fault):
        if fault.kind == "fail-heartbeats":
            self.heartbeats_fail = True
            KERNEL.sleep(fault.duration_s)
            self.heartbeats_fail = False
            return
        victim = self.latest_runner if self.latest_runner in self._instances else self._instances[0]
        self._instances.remove(victim)
        if fault.kind == "crash":
            victim.crash()
        else:
            victim.stop()
        KERNEL.sleep(fault.duration_s)
        self._instances.append(Instance(self))

    def _dead_runs(self):
        for job in self.scenario.jobs:
            for run in self.shared.store.runs(job.name, HISTORY_SIZE, timeout=REAL_TIMEOUT_S):
                key = {"job": run.job, "slot_ms": to_ms(run.slot)}
                for expired_ms, resolved_ms in _periods_without_lease(run):
                    yield {**key, "expired_ms": expired_ms, "resolved_ms": resolved_ms}


def _periods_without_lease(run):
    for earlier, later in pairwise(run.attempts):
        yield to_ms(earlier.ended_at), to_ms(later.started_at)
    end_ms = to_ms(run.ended_at) or now_ms()
    if to_ms(run.lease_end) < end_ms:
        yield to_ms(run.lease_end), end_ms


def main(workload, seed, *store_arguments):
    virtual_threads.install(seed)
    install_deliberate_bug()
    cluster = Cluster(make_scenario(workload, seed), *store_arguments)
    print(json.dumps(cluster.run()))


if __name__ == "__main__":
    main(*sys.argv[1:])
