"""The previous release works beside the current code in a rolling upgrade and a rollback."""

import json
import subprocess
import sys
from contextlib import contextmanager

import pytest

from leaselib import At, Every
from tests.support.cluster import Cluster, assert_started_once, due_in, wall_ms
from tests.support.programs import PROJECT_ROOT
from tests.support.releases import FIRST_RELEASE, PREVIOUS_RELEASE, SECOND_RELEASE, extract_release
from tests.system.chaos.runner import STORES, dedicated_store

pytestmark = [pytest.mark.system, pytest.mark.slow, pytest.mark.timeout(180)]

LEASE_S = 5
TIMEOUT_S = 30
TICK = {"name": "tick", "do": "quick", "every_ms": 500}
LONG = {"name": "long", "do": "hold", "seconds": 600, "every_ms": 1_000}
OVERRIDE_INTERVAL_MS = 701
OLD_PROGRAM = """
import os, sys
os.chdir(sys.argv[1])  # `python -c` imports from the working directory first.
import leaselib
assert leaselib.__file__.startswith(os.getcwd()), leaselib.__file__
from tests.support import instance_program
instance_program.main()
"""
STORED_JOBS_PROGRAM = """
import sys
from datetime import datetime, timedelta, timezone
from leaselib import At, Scheduler

scheduler = Scheduler(sys.argv[1], poll_interval=0.2)
scheduler.handler("note")(lambda ctx: sys.stdout.write(ctx.job + "\\n"))
with scheduler:
    for line in sys.stdin:
        scheduler.put_job(line.strip(), "note", At(datetime.now(timezone.utc) + timedelta(seconds=0.5)))
"""
HANDLER_OPTIONS_PROGRAM = """
import json, sys, time
from leaselib import Every, Scheduler, overview

url, own, other = sys.argv[1:]
scheduler = Scheduler(url, runner=own, max_late=600)
scheduler.handler(own, overlap="allow", max_runtime=9, lease=60)(lambda: None)
scheduler.put_job(own, own, Every(days=365))
with scheduler:
    while not any(job.has_instance for job in overview(scheduler.store) if job.name == other):
        time.sleep(0.05)
    print(json.dumps(overview(scheduler.store, [other])[0].versions[0].options), flush=True)
    sys.stdin.read()
"""
RESULTS_PROGRAM = """
import sys, time
from decimal import Decimal
from leaselib import Every, Scheduler

results = {"typed": [Decimal("1.50")], "large": "x" * 60_000, "lookalike": ["leaselib:typed", "decimal", "1.5"]}
scheduler = Scheduler(sys.argv[1], jitter=0, catch_up=0)

def repeat(ctx):
    return results[ctx.job] if sys.argv[2] == "first" else ctx.previous.result

for job in results:
    scheduler.add(repeat, Every(0.5), name=job)
with scheduler:
    since = scheduler.store.now()
    for job, result in results.items():
        while not (runs := [run for run in scheduler.store.runs(job) if run.started_at > since and run.ended_at]):
            time.sleep(0.05)
        assert (runs[0].status, runs[0].result) == ("success", result), runs[0]
"""


class Deployment:
    """A cluster that can start instances of an earlier release and of the current version."""

    def __init__(self, cluster, old_root):
        self.cluster = cluster
        self.old_root = old_root

    def start_old(self, *jobs):
        config = self.cluster.make_config(list(jobs), {"lease": LEASE_S}, then="forever")
        instance = self.cluster.run([sys.executable, "-c", OLD_PROGRAM, str(self.old_root)], config, {})
        self.cluster.wait("up", TIMEOUT_S, pid=instance.pid)
        return instance

    def start_new(self, *jobs):
        (instance,) = self.cluster.boot(1, *jobs, lease=LEASE_S)
        return instance

    def wait_for_ticks(self, instance, fact="start", **fields):
        """Wait for three facts about future slots of the job `tick`, and return the slot of the third."""
        since_ms = wall_ms()
        third = self.cluster.wait(
            fact, TIMEOUT_S, count=3, pid=instance.pid, job="tick", slot=lambda slot_ms: slot_ms > since_ms, **fields
        )
        return third["slot"]


@pytest.fixture
def release():
    return PREVIOUS_RELEASE


@pytest.fixture(params=STORES)
def backend(request):
    return request.param


@pytest.fixture
def deployment(release, backend, tmp_path):
    old_root = extract_release(release, tmp_path)
    with dedicated_store(backend, tmp_path) as (url, _):
        cluster = Cluster(url, tmp_path)
        try:
            yield Deployment(cluster, old_root)
            assert not cluster.events("store_error", reason={"permanent", "malformed", "reset"})
        finally:
            cluster.close(check_invariants=False)


def test_operator_actions_survive_an_upgrade_and_a_rollback(deployment):
    cluster = deployment.cluster
    store = cluster.store
    old = deployment.start_old(TICK, LONG)
    deployment.wait_for_ticks(old)
    new = deployment.start_new(TICK, LONG)

    store.pause("tick")
    store.reschedule("tick", Every(OVERRIDE_INTERVAL_MS / 1_000))
    paused_ms = wall_ms() + 1_000
    (cancelled,) = store.cancel("long")
    deployment.wait_for_ticks(new, "event", reason="paused")
    deployment.wait_for_ticks(old, "event", event="skip")
    assert not cluster.facts("start", job="tick", slot=lambda slot_ms: slot_ms > paused_ms)

    old.terminate()
    old.wait_exit(TIMEOUT_S)
    cluster.until(lambda: store.get("long", cancelled.slot).status == "failed", "the cancelled run has failed")
    assert store.run_now("tick").reason == "manual"
    assert store.resume("tick") == ["tick"], "the pause must survive the old version's claims"
    assert deployment.wait_for_ticks(new) % OVERRIDE_INTERVAL_MS == 0

    store.reschedule("tick", None)
    old = deployment.start_old(TICK, LONG)
    new.terminate()
    assert deployment.wait_for_ticks(old) % TICK["every_ms"] == 0
    assert_started_once(cluster.facts(job="tick"))


def test_run_is_handed_over_to_the_new_version_and_back(deployment):
    cluster = deployment.cluster
    job = {**LONG, "every_ms": due_in(0.5)}
    runner = deployment.start_old(job)
    first = cluster.wait("start", TIMEOUT_S)
    for attempt, start_instance in ((2, deployment.start_new), (3, deployment.start_old)):
        successor = start_instance(job)
        runner.terminate()
        start = cluster.wait("start", TIMEOUT_S, pid=successor.pid)
        assert (start["slot"], start["attempt"], start["reason"]) == (first["slot"], attempt, "hand-over")
        runner = successor


def test_each_stored_job_runs_once_across_an_upgrade_and_a_rollback(deployment):
    cluster = deployment.cluster
    created = []
    started = []

    @contextmanager
    def instance(root):
        command = [sys.executable, "-c", STORED_JOBS_PROGRAM, cluster.url]  # It imports from its working directory.
        with subprocess.Popen(command, cwd=root, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
            yield process
            started.extend(process.communicate(timeout=TIMEOUT_S)[0].split())
        assert process.returncode == 0

    def create_and_await(*processes):
        jobs = [f"job-{len(created) + number}" for number in range(20)]
        created.extend(jobs)
        for number, job in enumerate(jobs):
            print(job, file=processes[number % len(processes)].stdin, flush=True)
        cluster.until(lambda: all(cluster.store.runs(job) for job in jobs), "the jobs have started", TIMEOUT_S)
        cluster.until(lambda: not cluster.store.unfinished(jobs), "the jobs have ended", TIMEOUT_S)

    with instance(PROJECT_ROOT) as new:
        with instance(deployment.old_root) as old:
            create_and_await(old, new)
        create_and_await(new)
    cluster.store.put_job("left-waiting", "note", At(cluster.store.now()))
    with instance(deployment.old_root) as old:
        create_and_await(old)
    assert sorted(started) == sorted([*created, "left-waiting"])


def test_results_survive_an_upgrade_and_a_rollback(deployment):
    for root, stage in ((deployment.old_root, "first"), (PROJECT_ROOT, "upgrade"), (deployment.old_root, "rollback")):
        command = [sys.executable, "-c", RESULTS_PROGRAM, deployment.cluster.url, stage]
        subprocess.run(command, cwd=root, check=True, timeout=TIMEOUT_S)


def test_each_version_reads_the_handler_options_that_the_other_reports(deployment):
    def start(root, own, other):
        command = [sys.executable, "-c", HANDLER_OPTIONS_PROGRAM, deployment.cluster.url, own, other]
        return subprocess.Popen(command, cwd=root, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    options = {"lease_ms": 60_000, "max_late_ms": 600_000, "max_runtime_ms": 9_000, "overlap": "allow"}
    with start(deployment.old_root, "old", "new") as old, start(PROJECT_ROOT, "new", "old") as new:
        try:
            assert json.loads(old.stdout.readline()) == options
            assert json.loads(new.stdout.readline()) == options
        finally:
            old.kill()
            new.kill()


@pytest.mark.parametrize("release", [FIRST_RELEASE, SECOND_RELEASE])
@pytest.mark.parametrize("backend", ["postgres"])
def test_unsupported_release_refuses_a_new_schema_and_asks_for_an_upgrade(deployment):
    deployment.cluster.store.ping()
    command = [
        sys.executable,
        "-c",
        "import leaselib, sys; leaselib.open_store(sys.argv[1]).ping()",
        deployment.cluster.url,
    ]
    result = subprocess.run(command, cwd=deployment.old_root, capture_output=True, text=True, check=False)
    assert "Upgrade leaselib" in result.stderr
