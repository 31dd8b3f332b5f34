"""Measure what jobs cost the web application that runs them: wrong answers, latency and connections.

Both example projects run with and without jobs, all four at once, under `gunicorn --preload --max-requests` and light
traffic. They get SIGHUP after a third of the time, and their databases restart after two thirds. The exit status is 1
if an answer was wrong, or a read failed while its database was up.
"""

import argparse
import statistics
import sys
import tempfile
import time
from collections import Counter
from contextlib import ExitStack, redirect_stdout
from pathlib import Path

sys.path.append(str(Path(__file__).parents[1]))

from harness.common import markdown_table, number, versions

from tests.support.hosts.production import SETUPS, Deployment, deploy

SAMPLE_S = 1
PROGRESS_S = 30
RESOURCES = {
    "database": "Application's connections",
    "store": "leaselib's connections",
    "cache": "Cache connections",
    "descriptors": "Other descriptors",
    "threads": "Threads",
}


def counts(site: Deployment) -> dict[str, int]:
    reads, failed = site.reads(), len(site.failures())
    return {
        "Requests": len(site.requests),
        "Runs": len(site.runs()),
        "Workers started": site.example.log().count("Booting worker"),
        "Wrong answers": sum(read.is_wrong for read in reads),
        "Errors while the database was up": failed,
        "Errors during its restart": sum(bool(read.error) for read in reads) - failed,
    }


def watch(sites: dict[str, Deployment], seconds: float) -> dict[str, list[Counter[str]]]:
    """Disturb the sites on schedule, print the progress, and return samples of what each site holds."""
    samples: dict[str, list[Counter[str]]] = {name: [] for name in sites}
    disturbances = [(seconds / 3, Deployment.reload), (2 * seconds / 3, Deployment.restart_database)]
    began, report_at = time.monotonic(), PROGRESS_S
    while (elapsed := time.monotonic() - began) < seconds:
        if disturbances and elapsed >= disturbances[0][0]:
            _, disturb = disturbances.pop(0)
            for site in sites.values():
                disturb(site)
        for name, site in sites.items():
            samples[name].append(site.usage())
        if elapsed >= report_at:
            report_at += PROGRESS_S
            for name, site in sites.items():
                figures = ", ".join(f"{key.lower()} {n}" for key, n in {**counts(site), **samples[name][-1]}.items())
                print(f"{elapsed:.0f} of {seconds:.0f} s, {name}: {figures}", file=sys.stderr)
        time.sleep(SAMPLE_S)
    return samples


def latencies_ms(site: Deployment) -> dict[str, float]:
    times = [1000 * (read.ended - read.began) for read in site.requests]
    percentiles = statistics.quantiles(times, n=100, method="inclusive")
    return {"Median": percentiles[49], "99th percentile": percentiles[98], "Highest": max(times)}


def column(site: Deployment, baseline: Deployment, samples: list[Counter[str]]) -> dict[str, str]:
    cells = {label: f"{count:,}" for label, count in counts(site).items()}
    for label, value in latencies_ms(site).items():
        cells[f"{label} latency (ms)"] = f"{number(value)} ({value / latencies_ms(baseline)[label]:.2f}×)"
    quarter = max(1, len(samples) // 4)
    for key, label in RESOURCES.items():
        values = [sample[key] for sample in samples]
        first, last = statistics.median_high(values[:quarter]), statistics.median_high(values[-quarter:])
        cells[label] = f"{first} / {last} / {max(values)}"
    return cells


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=15, help="default: 15")
    parser.add_argument(
        "--interval", type=float, default=75, help="seconds between a job's runs; the default of 75 lets threads end"
    )
    parser.add_argument("--pool", action="store_true", help="give Django a connection pool instead of CONN_MAX_AGE")
    options = parser.parse_args()
    if options.minutes < 0.1 or options.interval <= 0:
        parser.error("--minutes must be at least 0.1, and --interval must be positive")
    folder = Path(tempfile.mkdtemp(prefix="leaselib-production-"))
    print(f"The projects and their logs are kept in {folder}", file=sys.stderr)
    with (folder / "setup.log").open("w") as log, redirect_stdout(log), ExitStack() as stack:
        sites = {}
        for setup in ("flask", "django_pool" if options.pool else "django"):
            for name, jobs in ((setup, False), (f"{setup}+jobs", True)):
                print(f"Starting {name}", file=sys.stderr)
                sites[name] = stack.enter_context(
                    deploy(folder / name, SETUPS[setup], interval_s=options.interval, max_requests=500, jobs=jobs)
                )
        machine = versions({"postgres": sites["flask"].database.url()}, "gunicorn", "flask", "django")
        for site in sites.values():
            stack.enter_context(site.traffic(clients=2, pause_s=0.3))
        samples = watch(sites, 60 * options.minutes)
    columns = [column(site, sites[name.removesuffix("+jobs")], samples[name]) for name, site in sites.items()]
    print(markdown_table(["", *sites], [[label, *(cells[label] for cells in columns)] for label in columns[0]]))
    print(f"\nResources: median of the first quarter / median of the last / highest sample. {machine}.")
    harmed = [f"{name}: {read}" for name, site in sites.items() for read in site.harmed()[:5]]
    print(*harmed, sep="\n", file=sys.stderr)
    return 1 if harmed else 0


if __name__ == "__main__":
    sys.exit(main())
