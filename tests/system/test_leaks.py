"""Threads, descriptors and memory stay level over thousands of runs and many store outages.

The scheduler runs in a child process, which is measured after a warm-up and at the end. `--effort` multiplies the load,
and `pytest -rP` shows the figures.
"""

import contextlib
import json
import subprocess
import sys
from urllib.parse import urlsplit

import pytest

from tests.support.programs import PROJECT_ROOT
from tests.support.servers.proxy import Proxy

pytestmark = [pytest.mark.system, pytest.mark.slow, pytest.mark.timeout(300)]

PINS = 2  # The descriptors with which a SQLite connection marks its file as in use. They are kept for reuse.
WORKERS = 4
WARM_UP_RUNS = 700
WARM_UP_OUTAGES = 7
RUNS = 3_400
OUTAGES = 60
LONG_OUTAGE_S = 0.15
"""Long enough for the first reconnection attempt to fail."""


class Child:
    """The process under test. Outages come from its proxy or, with SQLite, from a full disk."""

    def __init__(self, popen, proxy):
        self._popen = popen
        self._proxy = proxy
        self.initial_resources = self._read_result()

    def call(self, method, **arguments):
        print(json.dumps([method, arguments]), file=self._popen.stdin, flush=True)
        return self._read_result()

    def load_and_measure(self, *, runs, outages):
        """Wait for a number of runs, with outages spread evenly between them, and return a measurement."""
        initial_runs = self.call("counts")["success"]
        for number in range(outages):
            self.call("wait", event="success", count=initial_runs + runs * (number + 1) // (outages + 1))
            self._cause_outage(long=number % 10 == 0)
        self.call("wait", event="success", count=initial_runs + runs)
        return self.call("measure")

    def _cause_outage(self, *, long):
        counts = self.call("counts")
        assert counts["store_error"] == counts["store_ok"], "the previous outage has not ended"
        self._set_store_down(True)
        self.call("wait", event="store_error", count=counts["store_error"] + 1)
        if long:
            self._set_store_down(True)  # Also reset a connection that was being opened during the first call.
            self.call("wait_unreachable", seconds=LONG_OUTAGE_S)
        self._set_store_down(False)
        self.call("wait", event="store_ok", count=self.call("counts")["store_error"])

    def _set_store_down(self, down):
        if self._proxy is None:
            self.call("set_disk_full", full=down)
        else:
            self._proxy.refuse(down)

    def _read_result(self):
        line = self._popen.stdout.readline()
        assert line, f"The child process exited: {self._popen.stderr.read()}"
        return json.loads(line)


@contextlib.contextmanager
def proxied(url):
    """Yield a URL that reaches a server through a proxy, and that proxy. SQLite has none."""
    parts = urlsplit(url)
    if parts.scheme == "sqlite":
        yield url, None
        return
    default_port = 5432 if parts.scheme.startswith("postgres") else 6379
    with Proxy((parts.hostname or "127.0.0.1", parts.port or default_port)) as proxy:
        credentials, separator, _ = parts.netloc.rpartition("@")
        yield parts._replace(netloc=f"{credentials}{separator}127.0.0.1:{proxy.port}").geturl(), proxy


@contextlib.contextmanager
def running_child(store_url, leak="nothing"):
    pipe = subprocess.PIPE  # Also for stderr, because the child cannot write to a file while its disk is full.
    with proxied(store_url) as (url, proxy):
        command = [sys.executable, "-m", "tests.system.leak_program", url, str(WORKERS), leak]
        with subprocess.Popen(command, cwd=PROJECT_ROOT, stdin=pipe, stdout=pipe, stderr=pipe, text=True) as popen:
            try:
                yield Child(popen, proxy)
                _, errors = popen.communicate(timeout=20)
                assert (popen.returncode, errors) == (0, "")
            finally:
                popen.kill()


def leaked_resources(first, last, runs):
    """Return the names of the resources that grew by more than is expected without a leak."""
    allowed_growth = {
        "threads": 2 * WORKERS,  # Workers and heartbeat threads start on demand.
        "fds": 1 + PINS,  # A closed SQLite connection's descriptors stay, because closing them would drop locks.
        "sockets": 0,
        "rss_kib": 5 * 1024,
        "blocks": runs // 5,  # A leak costs at least one block per run.
    }
    return {name for name, allowed in allowed_growth.items() if last["idle"][name] - first["idle"][name] > allowed}


def test_nothing_leaks_over_many_runs_and_outages(cluster_url, effort):
    with running_child(cluster_url) as child:
        first = child.load_and_measure(runs=WARM_UP_RUNS * effort, outages=WARM_UP_OUTAGES * effort)
        last = child.load_and_measure(runs=RUNS * effort, outages=OUTAGES * effort)
        stopped = child.call("stop")
        kept_pins = stopped["fds"] - child.initial_resources["fds"]
        assert 0 <= kept_pins <= (3 * PINS if cluster_url.startswith("sqlite") else 0)  # A store has three connections.
        assert stopped | {"fds": 0} == child.initial_resources | {"fds": 0}
    print(f"After the warm-up: {first['idle']}\nAt the end: {last['idle']}\nEvents: {last['counts']}")

    assert not leaked_resources(first, last, RUNS * effort), "\n".join(last["allocations"])
    assert last["idle"]["sockets"] == first["idle"]["sockets"]
    assert last["loaded"]["sockets"] <= 3, "expected one connection each for claims, heartbeats and queries"
    assert (last["internal_errors"], last["events_dropped"]) == (0, 0)
    counts = last["counts"]
    assert counts["handler_calls"] == counts["start"] == counts["success"] >= (WARM_UP_RUNS + RUNS) * effort
    assert (counts["failed"], counts["lost"]) == (0, 0)
    # A response that was already in flight can split one outage into two.
    assert counts["store_error"] == counts["store_ok"] >= (WARM_UP_OUTAGES + OUTAGES) * effort


def test_measurement_detects_every_kind_of_leak(tmp_path):
    with running_child(f"sqlite:///{tmp_path}/jobs.db", leak="everything") as child:
        first = child.load_and_measure(runs=100, outages=1)
        last = child.load_and_measure(runs=200, outages=1)
    assert leaked_resources(first, last, 200) == {"threads", "fds", "sockets", "blocks", "rss_kib"}
    assert last["idle"]["fds"] - first["idle"]["fds"] >= 2 * 200


def test_measurement_detects_one_leaked_string_per_run(tmp_path):
    with running_child(f"sqlite:///{tmp_path}/jobs.db", leak="tokens") as child:
        first = child.load_and_measure(runs=WARM_UP_RUNS, outages=1)
        last = child.load_and_measure(runs=RUNS // 2, outages=1)
    assert leaked_resources(first, last, RUNS // 2) == {"blocks"}
