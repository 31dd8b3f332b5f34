"""Compare the CPU time of a `Simulation` with that of release 0.6.0. This needs a full Git clone.

python benchmarks/bench_simulation.py [--rounds N]
"""

from __future__ import annotations

import argparse
import subprocess
import sys
from functools import partial
from pathlib import Path

from common import PROJECT, markdown_table, medians, number, release_source

NIGHTLY = ["0 4 * * *"]
TEN_JOBS = [f"0 {hour} * * *" for hour in range(1, 8)] + [f"{minute} * * * *" for minute in (0, 15, 30)]
# The schedules, and the numbers of handlers for stored jobs, instances and days.
WORKLOADS = {
    "One nightly job, a day": (NIGHTLY, 0, 1, 1),
    "Ten jobs, a day": (TEN_JOBS, 0, 1, 1),
    "Ten jobs and a handler, two instances, a day": (TEN_JOBS, 1, 2, 1),
    "A job every minute, a day": (["* * * * *"], 0, 1, 1),
}
MONTH = (TEN_JOBS, 0, 1, 30)
PROGRAM = """
import time
from leaselib import Cron, Scheduler
from leaselib.testing import Simulation

schedules, handlers, instances, days = {workload!r}
scheduler, calls = Scheduler("memory://"), []
for index, schedule in enumerate(schedules):
    scheduler.add(lambda: calls.append(1), Cron(schedule), name=f"job-{{index}}")
for index in range(handlers):
    scheduler.handler(f"handler-{{index}}")(lambda: None)
began = time.process_time()
with Simulation(scheduler, instances=instances) as simulation:
    simulation.advance(days=days)
print(time.process_time() - began, len(calls))
"""


def measure(folder: Path, workload: tuple[list[str], int, int, int]) -> dict[str, float]:
    program = PROGRAM.format(workload=workload)
    seconds, runs = subprocess.check_output([sys.executable, "-c", program], cwd=folder).split()
    return {"seconds": float(seconds), "runs": int(runs)}


def simulation_table(rounds: int) -> str:
    """Run each workload with both versions, and check that they call the handlers equally often."""
    rows = []
    with release_source("0.6.0") as baseline:
        folders = {"0.6.0": baseline, "current": PROJECT}
        for name, workload in WORKLOADS.items():
            old, new = medians(
                {key: partial(measure, path, workload) for key, path in folders.items()}, rounds
            ).values()
            if old["runs"] != new["runs"]:
                sys.exit(f"{name}: 0.6.0 made {old['runs']} runs, but this version made {new['runs']}.")
            speedup = f"{number(old['seconds'] / new['seconds'])}×"
            rows.append([name, f"{new['runs']:,.0f}", number(old["seconds"]), number(new["seconds"]), speedup])
    month = medians({"month": partial(measure, PROJECT, MONTH)}, rounds)["month"]
    rows.append(["Ten jobs, 30 days", f"{month['runs']:,.0f}", "not measured", number(month["seconds"]), ""])
    return markdown_table(["Workload", "Runs", "0.6.0 (s)", "Current (s)", "Speedup"], rows)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    print(simulation_table(parser.parse_args().rounds))
