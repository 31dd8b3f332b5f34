"""Measure the time from a web response until the job that its view has enqueued starts. Requires Linux.

    python benchmarks/bench_starts.py [--stores sqlite redis postgres] [--rounds 3] [--requests 11]

gunicorn serves each site with one worker, and the stores are local. leaselib runs the job in that process or in
a dedicated worker, and Huey in its consumer. All options have their defaults.
"""

import argparse
import contextlib
import os
import select
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping
from functools import partial
from http.client import HTTPConnection

from harness.common import (
    BENCHMARKS,
    PROJECT,
    STORES,
    markdown_table,
    medians,
    number,
    positive,
    require_packages,
    store_url,
    versions,
)
from harness.processes import Figures, empty_store

KINDS = ("sqlite", "redis", "postgres")
FRAMEWORKS = ("django", "flask")
RUNNERS = ("web", "worker", "huey")
PACKAGES = ("django", "flask-sqlalchemy", "gunicorn", "huey")
REQUESTS = 11
PAUSE_S = 0.2
"""The time between a job's start and the next request, in which the library records the job's end."""
TIMEOUT_S = 30


@contextlib.contextmanager
def running(arguments: list[str], environment: Mapping[str, str], *descriptors: int) -> Iterator[None]:
    with subprocess.Popen(
        [sys.executable, "-m", *arguments], cwd=BENCHMARKS, env=environment, pass_fds=descriptors
    ) as process:
        try:
            yield
        finally:
            process.terminate()


def time_start_ms(port: int, pipe: int) -> float:
    with contextlib.closing(HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_S)) as client:
        client.request("GET", "/")
        response = client.getresponse()
        response.read()
        answered_s = time.monotonic()
    assert response.status == 200, response.status
    has_started, _, _ = select.select([pipe], [], [], TIMEOUT_S)
    assert has_started, f"The job has not started within {TIMEOUT_S} s."
    started_s = float(os.read(pipe, 100))
    time.sleep(PAUSE_S)
    return max(0, started_s - answered_s) * 1000  # A job can start before the response has arrived.


def measure(kind: str, server: str, framework: str, runner: str, requests: int) -> Figures:
    """Return the median milliseconds until a start in the web process, a dedicated worker or Huey's consumer."""
    with contextlib.ExitStack() as stack:
        url = stack.enter_context(empty_store(kind, server))
        path = f"{stack.enter_context(tempfile.TemporaryDirectory())}/starts"
        os.mkfifo(path)
        pipe = os.open(path, os.O_RDWR)  # As a writer too, it never reads the end of the file.
        stack.callback(os.close, pipe)
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        environment = {
            **os.environ,
            "PYTHONPATH": str(PROJECT),
            "BENCH_RUNNER": runner,
            "BENCH_URL": url,
            "BENCH_PIPE": path,
        }
        if runner == "huey":  # Create its tables first. That fails if the site and the consumer do it at once.
            subprocess.run([sys.executable, "-c", "import harness.starts"], cwd=BENCHMARKS, env=environment, check=True)
        site = f"harness.starts:{framework}_site()"
        gunicorn = ["gunicorn", "--log-level=warning", f"--bind=fd://{listener.fileno()}", site]
        stack.enter_context(running(gunicorn, environment, listener.fileno()))
        if runner == "worker":
            stack.enter_context(running(["harness.starts", framework], environment))
        elif runner == "huey":
            stack.enter_context(running(["huey.bin.huey_consumer", "--quiet", "harness.starts.huey"], environment))
        request = partial(time_start_ms, listener.getsockname()[1], pipe)
        request()  # This one waits for the processes to start.
        return {"ms": statistics.median(request() for _ in range(requests))}


def format_cell(other_ms: float, own_ms: float) -> str:
    """Format another library's time. Add its ratio to leaselib's, unless either job started before the response."""
    if other_ms == 0 or own_ms == 0:
        return number(other_ms)
    return f"{number(other_ms)} ({number(other_ms / own_ms)}\N{MULTIPLICATION SIGN})"


def starts_table(servers: Mapping[str, str], rounds: int, requests: int = REQUESTS) -> str:
    measurements = {
        (kind, framework, runner): partial(measure, kind, server, framework, runner, requests)
        for kind, server in servers.items()
        for framework in FRAMEWORKS
        for runner in RUNNERS
    }
    results = medians(measurements, rounds)
    rows = []
    for kind in servers:
        for framework in FRAMEWORKS:
            web_ms, worker_ms, huey_ms = (results[kind, framework, runner]["ms"] for runner in RUNNERS)
            cells = [number(web_ms), number(worker_ms), format_cell(huey_ms, worker_ms)]
            rows.append([STORES[kind], framework.capitalize(), *cells])
    heads = ["Store", "Framework", "leaselib, web process (ms)", "leaselib, dedicated worker (ms)", "Huey (ms)"]
    return markdown_table(heads, rows, text_columns=2)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--stores", nargs="+", choices=KINDS, default=KINDS)
    parser.add_argument("--rounds", type=positive, default=3)
    parser.add_argument("--requests", type=positive, default=REQUESTS)
    options = parser.parse_args()
    require_packages(PACKAGES)
    with contextlib.ExitStack() as stack:
        servers = {kind: stack.enter_context(store_url(kind)) for kind in options.stores}
        print(versions(servers, *PACKAGES), flush=True)
        print(starts_table(servers, options.rounds, options.requests))


if __name__ == "__main__":
    main()
