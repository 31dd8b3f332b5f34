"""Run one chaos test: start a store and instances, inject faults, wait for recovery and check the history."""

import contextlib
import secrets
import shlex
import sys
import threading
import time
from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from leaselib import Store
from leaselib._util.clock import to_ms
from tests.support import history
from tests.support.clocks.clock_shim import SteppedClock
from tests.support.cluster import (
    HEARTBEAT_S,
    LEASE_S,
    SLACK_S,
    TAKEOVER_S,
    Cluster,
    Fact,
    assert_all_started,
    slots_between,
    wall_ms,
)
from tests.support.cluster.checks import silent_slots
from tests.support.history import liveness
from tests.support.servers.proxy import Proxy
from tests.support.values import replace
from tests.system.chaos import operators, plan, stored_jobs
from tests.system.chaos.injector import FaultInjector, Member

STORES = ("sqlite", "redis", "postgres")
SENTINEL = "sentinel"
"""Redis with Sentinel. A failover can lose writes, so runs may repeat."""
CLUSTERS = ("cluster", "cluster-with-replica")
"""Redis Cluster, with migrations of the namespace's hash slot or with failovers. Neither may lose a write."""
TOPOLOGIES = (*STORES, *CLUSTERS, SENTINEL)
DEFAULT_SEEDS = {"sqlite": 1, "redis": 2, "postgres": 3, "cluster": 25, "cluster-with-replica": 11}
JOBS: list[Mapping[str, Any]] = [
    {"name": "skip", "do": "work", "seconds": 0.15, "every_ms": 500},
    {"name": "allow", "do": "work", "seconds": 1.0, "every_ms": 700, "overlap": "allow"},
    {"name": "long", "do": "work", "seconds": 4.0, "every_ms": 3000},
    {"name": "failing", "do": "work_and_fail", "seconds": 0.1, "every_ms": 900},
    {"name": "saving", "do": "work_and_save", "seconds": 1.2, "every_ms": 2000},
]
SHORT_JOBS = [job for job in JOBS if "overlap" not in job and job["every_ms"] < 1000]
MANUAL_JOB: Mapping[str, Any] = {"name": "manual", "do": "work", "seconds": 1.0, "every_ms": 10**10, "catch_up": 0}
"""A job that is run manually just before its process is killed."""
LOCAL_TIME_JOB: Mapping[str, Any] = {"name": "local", "do": "record_local_time", "cron": "*/2 * * 1-31 * 1"}
"""A job at local times on which instances disagree. The day fields keep it from being treated as an interval."""
HANGING_JOB: Mapping[str, Any] = {
    "name": "hanging",
    "do": "ignore_abort",
    "seconds": 6.0,
    "every_ms": 3000,
    "max_runtime": 0.2,
}
"""A job whose handler ignores its abort signal."""
STORED_HANDLER: Mapping[str, Any] = {"name": stored_jobs.HANDLER, "handler": True, "do": "work", "seconds": 0.5}
TIMEOUT_S = 30.0
"""How long to keep waiting for a job, so that the report can distinguish late from never."""


class ChaosError(AssertionError):
    """A failed run. The message is the full report."""


@dataclass
class Result:
    """The parameters and findings of a run."""

    store: str
    seed: int
    seconds: float
    folder: Path
    faults: list[plan.Fault]
    counts: Counter[str]
    problems: list[history.Violation]
    slowest_s: float = 0.0

    @property
    def summary(self) -> str:
        counts = ", ".join(f"{number} {name}" for name, number in sorted(self.counts.items()))
        return (
            f"{self.store} seed {self.seed}, {self.seconds:g} s: {len(self.faults)} faults, {len(self.problems)} "
            f"problems; all jobs ran again after {self.slowest_s:.2f} s; {counts}"
        )

    def report(self) -> str:
        """Return the problems, the faults and the command that repeats them."""
        python = shlex.quote(sys.executable)
        command = f"{python} -m tests.system.chaos --store {self.store} --seconds {self.seconds:g} --seed {self.seed}"
        problems = "\n".join(f"  {problem}" for problem in self.problems[:25])
        faults = "\n".join(f"  {fault}" for fault in self.faults)
        return (
            f"{self.summary}\nproblems (25 at most):\n{problems}\nfaults:\n{faults}\n"
            f"journal and stderr: {self.folder}\nto repeat: {command}"
        )

    def raise_for_problems(self) -> None:
        if self.problems:
            raise ChaosError(self.report())


class StallMonitor:
    """Measure for how long the machine stalls. The total is added to time bounds, and never affects safety checks."""

    def __init__(self) -> None:
        self.late_s = 0.0
        self._end = threading.Event()
        self._thread = threading.Thread(target=self._tick, name="stall-monitor", daemon=True)
        self._thread.start()

    def _tick(self) -> None:
        before = time.monotonic()
        while not self._end.wait(0.05):
            now = time.monotonic()
            if now - before > 0.3:
                self.late_s += now - before - 0.05
            before = now

    def close(self) -> None:
        self._end.set()
        self._thread.join(5)


@contextlib.contextmanager
def dedicated_store(store: str, folder: Path) -> Iterator[tuple[str, Any | None]]:
    """Yield the URL of a store that no other test uses, and its server (None for SQLite)."""
    name = f"chaos-{secrets.token_hex(4)}"
    namespace = f"namespace={name}"
    if store == "sqlite":
        yield f"sqlite:///{folder / 'leases.db'}", None
    elif store == "sentinel":
        from tests.system.chaos.failover import sentinel_deployment

        with sentinel_deployment() as servers:
            yield f"redis+sentinel://127.0.0.1:{servers.port}/jobs?{namespace}", servers
    elif store in CLUSTERS:
        from tests.system.chaos.redis_cluster import cluster_deployment

        with cluster_deployment(name, with_replica=store == "cluster-with-replica") as nodes:
            yield f"redis+cluster://127.0.0.1:{nodes.port}/0?{namespace}", nodes
    elif store == "redis":
        from tests.support.servers.redis_servers import RedisServer

        with RedisServer({"appendonly": "yes", "appendfsync": "always"}) as redis:
            yield f"{redis.url()}?{namespace}", redis
    else:
        from tests.support.servers.postgres_servers import postgres_server

        with postgres_server() as postgres:
            yield f"{postgres.url()}?{namespace}", postgres


@contextlib.contextmanager
def members(url: str, server: Any | None, folder: Path) -> Iterator[list[Member]]:
    """Yield the instances. With a server each has its own proxies and clock; with SQLite they share one clock."""
    found: list[Member] = []
    with contextlib.ExitStack() as stack:
        shared_clock = SteppedClock(folder) if server is None else None
        for number in range(plan.MEMBERS):
            if server is None:
                found.append(Member(number=number, proxies={}, clock=shared_clock, url=url))
                continue
            clock_folder = folder / f"clock-{number}"
            clock_folder.mkdir()
            proxies = stack.enter_context(_proxies_for(url, server))
            proxy_url = url.replace(f":{server.port}/", f":{proxies[server.port].port}/")
            found.append(Member(number=number, proxies=proxies, clock=SteppedClock(clock_folder), url=proxy_url))
        yield found


@contextlib.contextmanager
def _proxies_for(url: str, server: Any) -> Iterator[dict[int, Proxy]]:
    if "+cluster" in url:
        with server.proxies() as proxies:
            yield proxies
    else:
        with Proxy(("127.0.0.1", server.port)) as proxy:
            yield {server.port: proxy}


def run(store: str, seed: int, seconds: float, folder: Path) -> Result:
    """Run for about `seconds`, and leave the journal and logs in the empty directory `folder`."""
    result = Result(
        store=store,
        seed=seed,
        seconds=seconds,
        folder=folder,
        faults=plan.make_faults(seed, store, seconds),
        counts=Counter(),
        problems=[],
    )
    try:
        with contextlib.ExitStack() as stack:
            url, server = stack.enter_context(dedicated_store(store, folder))
            cluster = Cluster(url, folder, own_server=True)
            stack.callback(cluster.close, check_invariants=False)
            stalls = StallMonitor()
            stack.callback(stalls.close)
            instances = stack.enter_context(members(url, server, folder))
            injector = FaultInjector(
                cluster,
                instances,
                [*JOBS, LOCAL_TIME_JOB, HANGING_JOB, STORED_HANDLER, operators.JOB, MANUAL_JOB],
                server,
            )
            stack.callback(injector.close)
            client = stack.enter_context(contextlib.closing(operators.open_client(cluster, injector.clock)))
            _inject_and_check(result, cluster, injector, stalls, client)
    except Exception as error:
        result.problems.append(history.Violation("run", f"{type(error).__name__}: {error}"))
        raise ChaosError(result.report()) from error
    return result


def _inject_and_check(
    result: Result, cluster: Cluster, injector: FaultInjector, stalls: StallMonitor, client: Store
) -> None:
    began = time.monotonic()
    injector.boot()
    with (
        contextlib.closing(operators.Operator(client)) as operator,
        contextlib.closing(stored_jobs.StoredJobClient(cluster, client)) as stored,
    ):
        healed = injector.inject_all(result.faults)
        result.problems += _check_recovery(result, cluster, healed, stalls)
    ahead_ms = 0 if injector.clock is None else injector.clock.step_ms
    healthy_from_ms = wall_ms() + ahead_ms + 1000
    result.problems += _check_dead_runs(cluster, ahead_ms)
    cluster.wait_until(max(began + result.seconds, time.monotonic() + 4))
    result.problems += _check_dead_runs(cluster, ahead_ms)
    if result.store != SENTINEL:
        stored.wait_for_outcomes()
    healthy_until_ms = wall_ms() + ahead_ms - 1000
    _wait_for_backlogs(cluster, healthy_until_ms)
    for member in injector.members:
        injector.release_hung_handlers(member)
    cluster.stop_all(within_s=8)
    facts = cluster.facts()
    result.problems += _check_slots(facts, healthy_from_ms, healthy_until_ms)
    exit_statuses = {
        instance.pid: instance.popen.returncode for instance in cluster.instances if instance.pid not in cluster.killed
    }
    for pid, status in exit_statuses.items():
        if status != 0:
            result.problems.append(history.Violation("run", f"process {pid} exited with status {status}"))
    found = cluster.history()
    if result.store == SENTINEL:
        assert injector.server is not None
        found = replace(found, unstable_periods=injector.server.unstable_periods, data_intact=False)
        result.counts["failovers"] = len(found.unstable_periods)
    result.problems += operator.check(stored.without_deleted_jobs(found))
    result.problems += stored.check(found)
    result.problems += _check_hung_runs(found, healthy_from_ms, stalls)
    result.counts += _counts(found) + operator.counts + stored.counts


def _check_recovery(result: Result, cluster: Cluster, healed: float, stalls: StallMonitor) -> list[history.Violation]:
    """Check that each job runs within the takeover bound plus its interval after the last fault."""
    problems = []
    late_before_s = stalls.late_s
    first: dict[str, float] = {}
    names = {job["name"] for job in JOBS}
    while len(first) < len(JOBS) and time.monotonic() < healed + TIMEOUT_S:
        for fact in cluster.facts("effect", at=lambda at: at > healed, job=lambda name: name in names):
            first.setdefault(fact["job"], fact["at"] - healed)
        time.sleep(0.1)
    for job in JOBS:
        allowed_s = TAKEOVER_S + job["every_ms"] / 1000 + SLACK_S + stalls.late_s - late_before_s
        took_s = first.get(job["name"])
        if took_s is None or took_s > allowed_s:
            shown = "never" if took_s is None else f"after {took_s:.2f} s"
            text = f"{job['name']} ran again {shown}; limit {allowed_s:.2f} s"
            problems.append(history.Violation("L2", text, is_only_late=took_s is not None))
    result.slowest_s = max(first.values(), default=0.0)
    return problems


def _wait_for_backlogs(cluster: Cluster, until_ms: int) -> None:
    """Let the short jobs reach a time. After a forward step of the clock, they run their late slots in order."""
    end = time.monotonic() + TIMEOUT_S
    for job in SHORT_JOBS:
        while time.monotonic() < end:
            if cluster.facts(
                "start", job=job["name"], slot=lambda slot_ms: 0 <= slot_ms - until_ms <= TIMEOUT_S * 1000
            ):
                break
            time.sleep(0.1)


def _check_slots(facts: list[Fact], first_ms: int, last_ms: int) -> list[history.Violation]:
    """Check that short jobs start in every slot after recovery, except for a few reported skips."""
    problems = []
    for job in SHORT_JOBS:
        slots = slots_between(job["every_ms"], first_ms, last_ms)
        try:
            assert_all_started(facts, job["name"], slots, max_skipped=max(2, len(slots) // 10))
        except AssertionError as error:
            is_each_reported = bool(slots) and not silent_slots(facts, job["name"], slots, job["every_ms"])
            problems.append(history.Violation("L1", str(error), is_only_late=is_each_reported))
    return problems


def _check_dead_runs(cluster: Cluster, ahead_ms: int) -> list[history.Violation]:
    """Check that expired runs are resolved. `ahead_ms` is the offset of the instances' shared SQLite clock."""
    names = [str(job["name"]) for job in (*JOBS, MANUAL_JOB)]
    allowed_ms = round((2 * HEARTBEAT_S + SLACK_S) * 1000)
    end = time.monotonic() + TAKEOVER_S + max(job["every_ms"] for job in JOBS) / 1000 + SLACK_S
    while True:
        records = cluster.store.unfinished(names)
        found = liveness.dead_runs(records, to_ms(cluster.store.ping().now) + ahead_ms, allowed_ms)
        if not found or time.monotonic() > end:
            return found
        time.sleep(0.1)


def _check_hung_runs(found: history.History, healthy_from_ms: int, stalls: StallMonitor) -> Iterator[history.Violation]:
    """Check that the lease of a hung handler ends within `max_runtime` plus two leases."""
    allowed_ms = round((HANGING_JOB["max_runtime"] + 2 * LEASE_S + SLACK_S + stalls.late_s) * 1000)
    for run in found.records:
        if run.job == HANGING_JOB["name"] and (started_ms := to_ms(run.started_at)) >= healthy_from_ms:
            what = f"the lease of {run.job} {to_ms(run.slot)} ended"
            yield from liveness.soon("L14", what, started_ms, to_ms(run.lease_end), allowed_ms)


def _counts(found: history.History) -> Counter[str]:
    """Count what happened, so that tests can verify that the faults had an effect."""
    counts: Counter[str] = Counter()
    for fact in found.facts:
        if fact["fact"] == "start":
            counts["handler starts"] += 1
            if fact["reason"] != "scheduled":
                counts[f"starts by {fact['reason']}"] += 1
        elif fact["fact"] == "effect":
            counts["passed checks"] += 1
        elif (fact.get("event"), fact.get("reason")) in (("skip", "repeated"), ("lost", "timeout")):
            counts[f"events {fact['event']} ({fact['reason']})"] += 1
        elif fact["fact"] == "event" and fact["event"] in ("lost", "interrupted", "store_error"):
            counts[f"events {fact['event']}"] += 1
    counts["runs in the store"] = len(found.records)
    if found.decisions:
        counts["decisions"] = len(found.decisions)
    return counts
