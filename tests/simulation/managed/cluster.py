"""A cluster whose instances also run stored jobs and overdue scans."""

import contextlib
import itertools
from dataclasses import dataclass, field, replace
from types import SimpleNamespace
from unittest import mock

from leaselib._core import Timing
from leaselib._model.run_input import RunInput
from leaselib._monitoring.overdue import GIVE_UP_MS, find_overdue
from leaselib._operations import manual_runs
from leaselib._util import randomness
from leaselib.errors import StoreError
from tests.simulation.cluster import Cluster
from tests.simulation.managed import threads
from tests.simulation.managed.clients import Clients
from tests.simulation.managed.generator import LONE_JOB, UNHANDLED
from tests.simulation.member import Member
from tests.support.harness import StoreClock
from tests.support.history import JobProfile
from tests.support.virtual_threads import Kernel

SCAN_INTERVAL_MS = 5_000


@dataclass(frozen=True)
class HandlerCall:
    """What a handler was called with."""

    job: str
    slot_ms: int
    attempt: int
    edition: int | None
    rerun_of_ms: int | None


@dataclass
class OverdueScan:
    """One scan, with the job, slot and time of each alert. `ended_ms` stays None unless it completes."""

    began_ms: int
    ended_ms: int | None = None
    alerts: list[tuple[str, int, int]] = field(default_factory=list)


class ManagedMember(Member):
    def __init__(self, cluster, host, generation):
        timing = Timing(overdue_scan_interval_ms=SCAN_INTERVAL_MS)
        super().__init__(cluster, host, generation, upgraded=False, timing=timing)
        self._scan_task = None
        for handler in cluster.plan.handlers:
            if handler.name != UNHANDLED:
                self.add_handler(handler.name, **handler.options)

    def add(self, job):
        if job.name != LONE_JOB or self.host == self.world.plan.hosts[0]:
            super().add(job)

    def start_overdue_scan(self):
        if self._scan_task is None or self._scan_task.done:
            self._scan_task = threads.Task(self, f"scan-{self.name}-{self.world.now_ms}", self._scan)
            self.world.tasks.append(self._scan_task)

    def _scan(self, store):
        cluster = self.world
        scan = OverdueScan(cluster.now_ms)
        cluster.scans.append(scan)

        def should_continue():
            return not self.coordinator.stopping and cluster.now_ms < scan.began_ms + GIVE_UP_MS

        with contextlib.suppress(StoreError):
            for report in find_overdue(store, should_continue):
                scan.alerts.append((report.job, report.slot_ms, cluster.now_ms))
                self.emit("overdue", job=report.job, slot_ms=report.slot_ms, error=report.reason)
            scan.ended_ms = cluster.now_ms


class ManagedCluster(Cluster):
    """A cluster with clients. Use it inside `virtual_clients`."""

    def __init__(self, plan, store_factory):
        super().__init__(plan, store_factory)
        self.clients = Clients(self)
        self.kernel = Kernel()
        self.tasks = []
        self.scans = []
        self.handler_calls = []

    @contextlib.contextmanager
    def virtual_clients(self):
        """Give the `Store` methods virtual time and repeatable identifiers, and end all tasks afterwards."""
        identifiers = (f"{number:016x}" for number in itertools.count())
        clock = SimpleNamespace(SYSTEM=StoreClock(self), sleep=threads.sleep)
        with (
            mock.patch.object(manual_runs, "clock", clock),
            mock.patch.object(randomness.SYSTEM, "token", identifiers.__next__),
        ):
            try:
                yield self
            finally:
                for task in self.tasks:
                    task.close()

    def new_member(self, host, generation, *, upgraded):
        return ManagedMember(self, host, generation)

    def job_profiles(self):
        profiles = super().job_profiles()
        for name in {entry.job for entry in self.entries} - profiles.keys():
            options = self.plan.job(name).options
            limits = {"max_attempts": options["max_attempts"], "fewest_attempts": options["max_attempts"]}
            profiles[name] = replace(JobProfile(), overlap=options["overlap"], **limits)
        return profiles

    def _choose_work(self, member, attempt):
        record = attempt.record
        bound = attempt.bound_handler
        edition = None if bound is None else bound.call.keywords["kwargs"]["edition"]
        rerun_of_ms = RunInput.decode(record.run_input).rerun_of_ms
        self.handler_calls.append(HandlerCall(record.job, record.slot_ms, record.attempt, edition, rerun_of_ms))
        return super()._choose_work(member, attempt)
