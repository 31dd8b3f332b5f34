"""Find out how slow a store may be for instances with the default options. It takes about five minutes.

    python benchmarks/bench_slow_store.py [--replies 0.6 2 4] [--url URL] [--alerts]

All trials run at the same time, each in its own namespace and behind its own proxy, which delays every round trip. An
instance has a job every 10 seconds, and another that always fails. When the store becomes slow, it starts a stored job
of 90 seconds, and the runner of another stored job is killed. After two minutes, all connections are refused for six
seconds. Then a second instance starts.

With --alerts, one job or eight jobs fail instead, and their alerts are timed. Round trips are the time from the
failure until the alert is recorded as sent, divided by the time of a reply. They include opening a connection.
"""

import argparse
import contextlib
import json
import logging
import multiprocessing
import os
import subprocess
import sys
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from itertools import product
from multiprocessing.synchronize import Event

from harness.common import BENCHMARKS, PROJECT, STORES, markdown_table, proxied, store_url

from leaselib import At, RunContext, Scheduler, StoreError, open_store

REPLIES_S = (0.6, 1.3, 2, 3, 4, 6)
TICK_S = 10
EXPORT_S = 90
PHASE_S = 120
REFUSAL_S = 6
HEADS = (
    "Store",
    "Reply",
    "Slots started",
    "Long job",
    "Takeover",
    "Store errors",
    "Reconnection",
    "New instance",
    "Alerts of one failure",
    "Other alerts",
    "First `get_job`",
)


def run_doomed_instance(url: str, is_running: Event) -> None:
    """Run a stored job until this process is killed."""
    scheduler = Scheduler(url)

    @scheduler.handler("remind")
    def remind() -> None:
        is_running.set()
        time.sleep(3 * PHASE_S)

    scheduler.put_job("remind:1", "remind", At(datetime.now(UTC)))
    scheduler.run_forever()


class Site:
    """The instances of one trial, and when they have done what."""

    def __init__(self, url: str) -> None:
        self.url = url
        self.times: dict[str, list[float]] = {name: [] for name in ("tick", "new", "remind", "export", "store_error")}
        self.alerts: list[str] = []
        self.is_slow = False

    def note(self, name: str) -> None:
        """Record the time of an occurrence."""
        self.times[name].append(time.monotonic())

    def count(self, name: str, since_s: float) -> int:
        """Return the number of occurrences in the phase that began at a time."""
        return sum(since_s <= time_s < since_s + PHASE_S for time_s in self.times[name])

    def first(self, name: str, since_s: float) -> str:
        """Return how long after a time something first occurred."""
        later = [time_s - since_s for time_s in self.times[name] if time_s >= since_s]
        return f"{later[0]:.0f} s" if later else "never"

    def instance(self, tick_name: str) -> Scheduler:
        """Return a scheduler that has not been started."""
        scheduler = Scheduler(self.url)
        scheduler.every(seconds=TICK_S, name=tick_name)(lambda: self.note(tick_name))
        scheduler.every(seconds=2 * TICK_S, name="report")(self._report)
        scheduler.handler("export")(self._export)
        scheduler.on("store_error")(lambda _: self.note("store_error"))
        scheduler.on_problem(lambda subject, _: self.alerts.append(subject))
        return scheduler

    def _report(self) -> None:
        if self.is_slow:
            raise ValueError("The report is broken.")

    def _export(self, ctx: RunContext) -> None:
        ctx.sleep(EXPORT_S)
        if ctx.attempt == 1:
            self.note("export")


def time_first_call(url: str) -> str:
    """Return how long a call takes that has to open its connection."""
    began_s = time.monotonic()
    with open_store(url) as store:
        try:
            store.get_job("export:1")
        except StoreError:
            return "raises"
    return f"{time.monotonic() - began_s:.0f} s"


def in_new_namespace(server_url: str) -> str:
    """Return the URL of an empty store on a server."""
    return f"{server_url}{'&' if '?' in server_url else '?'}namespace=slow-{uuid.uuid4().hex[:12]}"


def trial(label: str, server_url: str, reply_s: float) -> list[str]:
    """Return one row of the table."""
    url = in_new_namespace(server_url)
    processes = multiprocessing.get_context("spawn")
    is_running = processes.Event()
    doomed = processes.Process(target=run_doomed_instance, args=(url, is_running), daemon=True)
    with proxied(url) as (proxy, slow_url), open_store(url) as direct:
        site = Site(slow_url)
        with site.instance("tick") as backup:
            time.sleep(TICK_S)
            doomed.start()
            if not is_running.wait(PHASE_S):
                raise RuntimeError(f"No instance could start a job on {label}.")
            backup.handler("remind")(lambda: site.note("remind"))
            time.sleep(TICK_S)
            proxy.requests.delay = proxy.answers.delay = reply_s / 2
            site.is_slow, slow_s = True, time.monotonic()
            doomed.kill()
            direct.put_job("export:1", "export", At(datetime.now(UTC)))
            time.sleep(PHASE_S)
            proxy.refuse()
            time.sleep(REFUSAL_S)
            proxy.refuse(False)
            back_s = time.monotonic()
            with site.instance("new"):
                first_call = time_first_call(slow_url)
                time.sleep(max(0, back_s + PHASE_S - time.monotonic()))
                alerts = site.alerts.copy()
                row = [
                    label,
                    f"{reply_s:g} s",
                    f"{site.count('tick', slow_s)} of {PHASE_S // TICK_S}",
                    "done" if site.count("export", slow_s) else "not done",
                    site.first("remind", slow_s),
                    str(site.count("store_error", slow_s)),
                    site.first("tick", back_s),
                    site.first("new", back_s),
                ]
                proxy.requests.delay = proxy.answers.delay = 0
    others = [subject for subject in alerts if not subject.startswith("report failed")]
    return [*row, str(len(alerts) - len(others)), "; ".join(others) or "none", first_call]


def time_alerts(server_url: str, reply_s: float, jobs: int) -> dict[str, float]:
    """Run `harness.slow_alerts`, and return its times."""
    command = [sys.executable, "-m", "harness.slow_alerts", in_new_namespace(server_url), str(reply_s), str(jobs)]
    output = subprocess.check_output(command, cwd=BENCHMARKS, env={**os.environ, "PYTHONPATH": str(PROJECT)})
    return dict(json.loads(output))


def alerts_table(servers: dict[str, str], replies_s: list[float]) -> str:
    """Return the table of the alerts' delays."""
    setups = list(product(servers, replies_s))
    with ThreadPoolExecutor(2 * len(setups)) as threads:
        trials = {
            (label, reply_s, jobs): threads.submit(time_alerts, servers[label], reply_s, jobs)
            for (label, reply_s), jobs in product(setups, (1, 8))
        }
    rows = []
    for label, reply_s in setups:
        trips = trials[label, reply_s, 1].result()["end"] / reply_s
        eight = trials[label, reply_s, 8].result()
        rows.append([label, f"{reply_s:g} s", f"{trips:.0f}", f"{eight['first']:.0f} s", f"{eight['last']:.0f} s"])
    heads = ("Store", "Reply", "Round trips of one alert", "First of eight alerts", "Last of eight alerts")
    return markdown_table(heads, rows)


def main() -> None:
    """Run the trials, and print their table."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--replies", type=float, nargs="+", help="Use these seconds per round trip.")
    parser.add_argument("--url", help="Use this disposable server instead of a temporary Redis and PostgreSQL.")
    parser.add_argument("--alerts", action="store_true", help="Time the alerts of jobs that fail together.")
    args = parser.parse_args()
    logging.disable()
    with contextlib.ExitStack() as stack:
        if args.url:
            servers = {args.url.partition(":")[0]: stack.enter_context(store_url("other", args.url))}
        else:
            servers = {STORES[kind]: stack.enter_context(store_url(kind)) for kind in ("redis", "postgres")}
        if args.alerts:
            print(alerts_table(servers, args.replies or [0.6]))
            return
        replies_s = args.replies or REPLIES_S
        threads = stack.enter_context(ThreadPoolExecutor(len(servers) * len(replies_s)))
        trials = [threads.submit(trial, label, url, reply_s) for label, url in servers.items() for reply_s in replies_s]
        print(markdown_table(HEADS, [one.result() for one in trials]))


if __name__ == "__main__":
    main()
