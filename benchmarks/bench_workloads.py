"""Measure one instance with each kind of job, and with a store that is 2 ms away. Requires Linux.

    python benchmarks/bench_workloads.py [--rounds 3] [--seconds 2] [sqlite] [redis] [postgres]

The figures are those of peers.py. For the distant store, a proxy on this machine delays each direction by 1 ms.
"""

from __future__ import annotations

import argparse
import contextlib
import statistics
from collections.abc import Iterator
from urllib.parse import urlsplit

from common import number, store_url, versions
from harness import Figures, measure, throughput

ONE_WAY_DELAY_S = 0.001


@contextlib.contextmanager
def distant(url: str) -> Iterator[str]:
    """Yield a URL that reaches the same server through a delaying proxy."""
    from tests.support.proxy import Proxy

    server = urlsplit(url)
    with Proxy((server.hostname, server.port)) as proxy:
        proxy.requests.delay = proxy.answers.delay = ONE_WAY_DELAY_S
        yield url.replace(f":{server.port}", f":{proxy.port}")


def measure_round(name: str, kind: str, url: str, seconds: int) -> Figures:
    """Measure the throughput, and the delay and CPU time with 100 jobs due each second."""
    return {**measure(name, kind, url, 100, seconds, warm_up=1), "runs": throughput(name, kind, url, seconds)}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("stores", nargs="*", default=["sqlite", "redis", "postgres"])
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=2, help="how long each figure is measured")
    options = parser.parse_args()
    for kind in options.stores:
        with store_url(kind) as url, contextlib.ExitStack() as stack:
            print(versions({kind: url}))
            workloads = {
                "interval jobs": ("leaselib", url),
                "cron jobs": ("leaselib-cron", url),
                "stored jobs": ("leaselib-stored", url),
            }
            if kind in ("redis", "postgres"):
                workloads["interval jobs, store 2 ms away"] = ("leaselib", stack.enter_context(distant(url)))
            rounds: dict[str, list[Figures]] = {title: [] for title in workloads}
            for _ in range(options.rounds):
                for title, (name, server) in workloads.items():
                    rounds[title].append(measure_round(name, kind, server, options.seconds))
        for title, parts in rounds.items():
            runs, late, cpu = (
                number(statistics.median(part[key] for part in parts)) for key in ("runs", "late", "cpu")
            )
            print(f"  {title}: {runs} runs per second; with 100 jobs, {late} ms late and {cpu} s CPU per 1,000 runs")


if __name__ == "__main__":
    main()
