"""However a process ends, it exits promptly and hands its runs over."""

import contextlib
import functools
import signal
import sys

import pytest

from tests.support.cluster import CLUSTER_STORES, Cluster, due_in, has_exited, slots_between

pytestmark = [pytest.mark.slow, pytest.mark.system]

EXIT_S = 10.0
EXIT_OPTIONS = {"lease": 6, "heartbeat": 0.5, "stop_timeout": 2 * EXIT_S}
"""With this stop timeout, a process that waits for a sleeping handler misses EXIT_S."""
SHORT_STOP_TIMEOUT_S = 0.5


@pytest.fixture(params=["sqlite", "redis", "postgres"])
def cluster(request, tmp_path):
    """A cluster whose `spawn` uses EXIT_OPTIONS."""
    with CLUSTER_STORES[request.param](tmp_path) as url, contextlib.closing(Cluster(url, tmp_path)) as cluster:
        cluster.spawn = functools.partial(cluster.spawn, **EXIT_OPTIONS)
        yield cluster


def job(handler, **fields):
    return {"name": "work", "do": handler, "every_ms": due_in(0), **fields}


def assert_handed_over(cluster, pid):
    """Assert that a process aborted and released the first run that it started."""
    start = cluster.wait("start", pid=pid)
    (end,) = cluster.facts("end", token=start["token"])
    assert (end["how"], end["abort_reason"], end["pid"]) == ("Aborted", "stopping", pid)
    run = cluster.stored("work", start["slot"])
    assert (run.status, run.released, run.handovers) == ("running", True, 1)
    assert cluster.wait_event("interrupted", token=start["token"])["handed_over"]
    assert not cluster.events("lost")


def test_end_of_the_main_thread_hands_over(cluster):
    instance = cluster.spawn(job("sleep"), then="end")
    cluster.wait("main-end", 20)
    instance.wait_exit(EXIT_S)
    assert_handed_over(cluster, instance.pid)
    assert cluster.events("stopped")


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_signal_ends_run_forever_and_hands_over(cluster, number):
    (instance,) = cluster.boot(1, job("sleep"))
    cluster.wait("start")
    instance.popen.send_signal(number)
    instance.wait_exit(EXIT_S)
    assert_handed_over(cluster, instance.pid)


def test_parent_and_forked_child_exit_independently(cluster):
    parent = cluster.spawn(job("sleep"), then="fork_and_end")
    (child,) = cluster.wait("forked", 20)["children"]
    cluster.wait("main-end", 20, count=2)
    parent.wait_exit(EXIT_S)
    cluster.until(lambda: has_exited(child), "the child to exit", EXIT_S)
    assert not cluster.facts("end", pid=child)
    assert_handed_over(cluster, parent.pid)


@pytest.mark.parametrize("scenario", ["stop_and_end", "end"])
def test_unresponsive_handler_delays_the_exit_only_by_the_stop_timeout(cluster, scenario):
    cluster.excuse("S19", why="the process exits while the handler is running, so no final event is emitted")
    instance = cluster.spawn(job("ignore_abort", seconds=60), then=scenario, stop_timeout=SHORT_STOP_TIMEOUT_S)
    start = cluster.wait("start", 20)
    instance.wait_exit(SHORT_STOP_TIMEOUT_S + EXIT_S)
    assert cluster.facts("abort-seen", abort_reason="stopping")
    run = cluster.stored("work", start["slot"])
    assert (run.status, run.released) == ("running", False)
    if scenario == "stop_and_end":
        stopped = cluster.wait("stopped")
        assert stopped["result"] is False
        assert stopped["seconds"] >= SHORT_STOP_TIMEOUT_S - 0.01


def test_heartbeats_and_new_runs_continue_after_the_main_thread_ends(cluster):
    lease_s = 3.0
    tick = {"name": "tick", "do": "quick", "every_ms": 400}
    instance = cluster.spawn(job("sleep", seconds=1.5 * lease_s), tick, then="end_with_serving_thread", lease=lease_s)
    main_end = cluster.wait("main-end", 20)
    end = cluster.wait("end", 20, job="work")
    assert (end["how"], end["abort_reason"]) == ("returned", None)
    assert cluster.wait_status("work", end["slot"], "success").attempt == 1
    cluster.wait("start", count=3, job="tick", t=lambda t: t > main_end["t"])
    cluster.unblock("exit")
    instance.wait_exit(EXIT_S)
    assert not cluster.events("lost")


@pytest.mark.parametrize(
    "method",
    ["fork", "spawn", "forkserver"],
)
def test_multiprocessing_child_hands_over_when_its_target_returns(cluster, method):
    frequent = job("sleep", every_ms=250, overlap="allow", catch_up=0, max_late=0.2)
    parent = cluster.spawn(frequent, then="run_multiprocessing_child", conf={"method": method}, max_workers=1)
    cluster.wait("target-end", 20)
    child_end = cluster.wait("child-ended", EXIT_S)
    assert child_end["status"] == 0
    parent.wait_exit(EXIT_S)
    assert_handed_over(cluster, parent.pid)
    assert_handed_over(cluster, child_end["child"])
    assert len({start["runner"] for start in cluster.facts("start")}) == 2


@pytest.mark.parametrize(
    ("child_exit", "status"),
    [
        ("os._exit", 0),
        ("return", 0),
        ("sys.exit", 7),
    ],
)
def test_child_forked_by_a_handler_exits_and_leaves_the_run_to_its_parent(cluster, child_exit, status):
    parent = cluster.spawn(job("fork_in_handler"), conf={"child_exit": child_exit})
    assert cluster.wait("child-ended", 20, pid=parent.pid)["status"] == status
    assert cluster.wait("in-child")["aborted"]
    cluster.wait_event("success")
    (start,) = cluster.facts("start")
    assert cluster.wait_status("work", start["slot"], "success").attempt == 1
    assert not cluster.events("lost")
    cluster.stop_all(EXIT_S)


@pytest.mark.skipif(sys.platform != "linux", reason="The command lists its descriptors in /proc, which needs Linux.")
def test_subprocess_with_preexec_fn_claims_nothing_and_inherits_no_connection(cluster):
    parent = cluster.spawn(job("quick", every_ms=200, overlap="allow"), then="run_subprocesses")
    last = cluster.wait("subprocess-ended", 20, count=2)
    cluster.wait("start", t=lambda t: t > last["t"], count=2)
    cluster.stop_all(EXIT_S)

    connection = cluster.file or "socket:"
    assert not cluster.facts("subprocess-ended", descriptors=lambda listing: connection in listing)
    starts = cluster.facts("start")
    assert {start["pid"] for start in starts} == {parent.pid}
    assert {(run.runner, run.attempt) for run in cluster.store.runs("work")} == {(starts[0]["runner"], 1)}
    slots = sorted(start["slot"] for start in starts)
    assert slots == slots_between(200, slots[0], slots[-1]), "the parent missed a slot"
