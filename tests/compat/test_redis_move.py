"""An earlier release's data on a Redis Cluster opens after `reindex`, which shuts that release out."""

import json
import os
import subprocess
import sys
from collections import Counter
from contextlib import closing

import pytest

from leaselib import RedisStore, Scheduler
from leaselib._leases.requests import FindJobs
from leaselib.cli import main
from tests.support.releases import PREVIOUS_RELEASE, RELEASE_0_9, RELEASES, extract_release
from tests.support.servers.redis_servers import HASH_SLOTS, RedisCluster, RedisServer
from tests.support.servers.redis_stand_ins import command_filter, refuse_command
from tests.support.stores.claims import claim
from tests.support.stores.redis_data import assert_permanent, find
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.system, pytest.mark.timeout(120)]

PRELUDE = """
import datetime, json, logging, os, sys, time
import leaselib
assert leaselib.__file__.startswith(os.getcwd()), leaselib.__file__
store = leaselib.RedisStore(sys.argv[1])
"""
RUNS_OF_JOBS_IN_CODE = """
now = store.now().replace(microsecond=0)
for job in ("done", "failed {é}", "running"):
    assert store.claim(job, now, "token", "old", lease=600).outcome == "won"
assert store.finish("done", now, "token", "success")
assert store.finish("failed {é}", now, "token", "failed")
"""
PUT = "store.put_job('a', 'mail', leaselib.Every(9))"
SITE = """
scheduler = leaselib.Scheduler(store, poll_interval=0.1, jitter=0)
scheduler.handler("mail")(lambda to: 1 / (to != "failed"))
scheduler.handler("export")(lambda to: None)
def put(to, handler="mail"):
    scheduler.put_job(to, handler, leaselib.At(store.now()), kwargs={"to": to})
with scheduler:
    for to in ("done", "failed"):
        put(to)
        while not any(run.ended_at for run in store.runs(to)):
            time.sleep(0.05)
scheduler.pause(handler="export")
put("paused", "export")
for number in range(30):
    put(f"waiting {number}")
"""
WORKER = """
logging.disable()
scheduler = leaselib.Scheduler(store, poll_interval=0.1, jitter=0, lease=3)
def say(*words):
    sys.stdout.write(json.dumps(words) + "\\n")
    sys.stdout.flush()
scheduler.on("store_error", lambda event: say("error", event.job))
scheduler.handler("mail")(lambda to: say("mail", to))
scheduler.every(0.2, name="tick")(lambda ctx: say("tick", ctx.slot.isoformat()))
with scheduler:
    for line in sys.stdin:
        try:
            eval(line)
            say("accepted", line)
        except leaselib.StoreError:
            say("refused", line)
"""
CHANGES = [
    "scheduler.enqueue('mail', kwargs={'to': 'forgotten'})",
    "scheduler.put_job('new', 'mail', leaselib.Every(1), kwargs={'to': 'forgotten'})",
    "scheduler.pause(handler='mail')",
    "store.run_now('tick')",
]


@pytest.fixture(scope="module")
def shared_cluster():
    with RedisCluster() as cluster:
        yield cluster


@pytest.fixture(params=["three nodes", "one endpoint"])
def url(request):
    if request.param == "three nodes":
        cluster = request.getfixturevalue("shared_cluster")
        cluster.reset()
        yield cluster.url()
        return
    with RedisCluster.node() as node:
        node.client().execute_command("CLUSTER", "ADDSLOTS", *range(HASH_SLOTS))
        until(lambda: "cluster_state:ok" in node.client().execute_command("CLUSTER", "INFO"), "the node to be ready")
        with command_filter(node, refuse_command("CLUSTER", "ERR command is not allowed")) as address:
            yield f"redis+cluster://{address}"


class OldRelease:
    def __init__(self, commit, folder):
        root = extract_release(commit, folder)
        self._options = {"cwd": root, "env": {**os.environ, "PYTHONPATH": str(root)}, "text": True}

    def run(self, *arguments):
        subprocess.run([sys.executable, *arguments], check=True, timeout=60, **self._options)

    def start_worker(self, url, output):
        with output.open("w") as file:
            command = [sys.executable, "-c", PRELUDE + WORKER, url]
            return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=file, **self._options)


def said(output, word):
    return [value for kind, value in map(json.loads, output.read_text().split("\n")[:-1]) if kind == word]


def move(url):
    with closing(RedisStore(url)) as store:
        assert_permanent(store.ping, "leaselib reindex")
    assert main(["reindex", url]) == 0


def assert_only_waiting_jobs_run(url):
    calls = []
    scheduler = Scheduler(url, poll_interval=0.1, jitter=0)
    for handler in ("mail", "export"):
        scheduler.handler(handler)(lambda to: calls.append(to))
    with scheduler:
        until(
            lambda: len(calls) >= 30 and not scheduler.store.send_request(FindJobs("due", "mail")).jobs,
            "the waiting jobs to run",
        )
        assert [scheduler.store.runs(job)[0].status for job in ("done", "failed")] == ["success", "failed"]
        assert scheduler.store.runs("paused") == []
    assert Counter(calls) == Counter(f"waiting {number}" for number in range(30))


@pytest.mark.parametrize("release", RELEASES)
def test_runs_of_every_release_are_kept(shared_cluster, tmp_path, release):
    shared_cluster.reset()
    url = shared_cluster.url()
    OldRelease(release, tmp_path).run("-c", PRELUDE + RUNS_OF_JOBS_IN_CODE, url)
    move(url)
    with closing(RedisStore(url)) as store:
        runs = [run for job in store.jobs() for run in store.runs(job)]
        assert [run.status for run in runs] == ["success", "failed", "running"]
        assert [claim(store, run.slot, run.job).outcome for run in runs] == ["finished", "finished", "running"]
        assert find(store, "running") == ["running"]
    assert len([node for node in shared_cluster.nodes if node.client().keys("leaselib:{default}:*")]) == 1


@pytest.mark.parametrize("release", [RELEASE_0_9, PREVIOUS_RELEASE])
def test_waiting_jobs_run_once_and_ended_ones_do_not(url, tmp_path, release):
    OldRelease(release, tmp_path).run("-c", PRELUDE + SITE, url)
    move(url)
    assert_only_waiting_jobs_run(url)


def test_run_that_was_unfinished_at_the_move_is_taken_over_and_its_job_goes_on(url, tmp_path):
    code = "store.claim('tick', store.now().replace(microsecond=0), 'token', 'old', lease=5)"
    OldRelease(PREVIOUS_RELEASE, tmp_path).run("-c", PRELUDE + code, url)
    move(url)
    attempts = []
    scheduler = Scheduler(url, jitter=0, lease=3)
    scheduler.every(0.2, name="tick")(lambda ctx: attempts.append(ctx.attempt))
    with scheduler:
        until(lambda: len(attempts) >= 3, "the takeover and two more runs", 30)
    assert attempts[:3] == [2, 1, 1]


def test_jobs_of_a_program_that_has_never_started_an_instance_are_noticed(url, tmp_path):
    OldRelease(PREVIOUS_RELEASE, tmp_path).run("-c", PRELUDE + PUT, url)
    move(url)
    with closing(RedisStore(url)) as store:
        assert store.jobs() == ["a"]


@pytest.mark.parametrize("starts", ["before the move", "after the move"])
def test_forgotten_worker_fails_loudly_and_neither_stores_nor_repeats_a_job(url, tmp_path, starts):
    old, output = OldRelease(PREVIOUS_RELEASE, tmp_path), tmp_path / "output"
    worker = old.start_worker(url, output)
    try:
        until(lambda: len(said(output, "tick")) >= 3, "the old worker's runs")
        if starts == "after the move":
            worker.communicate(timeout=30)
        move(url)
        if starts == "after the move":
            worker = old.start_worker(url, output)
        until(lambda: said(output, "error"), "the old worker's error")
        old_slots, new_slots = said(output, "tick"), []
        scheduler = Scheduler(url, jitter=0)
        scheduler.every(0.2, name="tick")(lambda ctx: new_slots.append((ctx.slot.isoformat(), ctx.attempt)))
        with scheduler:
            worker.stdin.write("\n".join(CHANGES) + "\n")
            worker.stdin.flush()
            until(lambda: len(said(output, "refused") + said(output, "accepted")) == len(CHANGES), "the answers", 60)
            until(lambda: len(new_slots) >= 15, "the new version's runs", 60)
            assert scheduler.store.jobs() == ["tick"]
        assert said(output, "accepted") == said(output, "mail") == []
        assert said(output, "tick") == old_slots
        # A run that the move has caught between its claim and its end is taken over, as its second attempt.
        assert set(old_slots).isdisjoint(slot for slot, attempt in new_slots if attempt == 1)
    finally:
        worker.kill()
        worker.communicate()


def test_plain_url_asks_for_a_reindex_of_jobs_that_the_previous_release_has_stored_for_a_cluster(tmp_path):
    def problems():
        with closing(RedisStore(server.url())) as store:
            findings = [*store._check_at_start(10), *store.diagnose()]
        return [finding.advice for finding in findings if finding.what == "indexes"]

    config = tmp_path / "redis.conf"
    config.write_text('rename-command CLUSTER ""\n')
    with RedisServer({"include": str(config)}) as server:
        old, cluster_url = OldRelease(PREVIOUS_RELEASE, tmp_path), f"redis+cluster://127.0.0.1:{server.port}"
        old.run("-c", PRELUDE + SITE, cluster_url)
        assert [f"leaselib reindex {server.url()}" in advice for advice in problems()] == [True, True]
        assert main(["export", server.url()]) == 1
        assert main(["reindex", server.url()]) == 0
        assert problems() == []
        with pytest.raises(subprocess.CalledProcessError):
            old.run("-c", PRELUDE + PUT, cluster_url)
        assert_only_waiting_jobs_run(server.url())


def test_export_leads_back_to_the_previous_release(shared_cluster, tmp_path):
    shared_cluster.reset()
    old, url, export = OldRelease(PREVIOUS_RELEASE, tmp_path), shared_cluster.url(), str(tmp_path / "jobs.jsonl")
    old.run("-c", PRELUDE + SITE, url)
    move(url)
    assert main(["export", url, "--output", export]) == 0
    earlier_url = shared_cluster.url(namespace="earlier")
    old.run("-m", "leaselib", "import", earlier_url, export)
    move(earlier_url)
    assert_only_waiting_jobs_run(earlier_url)
