"""Replay one seed of a stress workload, and print its events."""

import argparse
import tempfile
from pathlib import Path

from tests.search.stress.checks import check_report, run_scenario
from tests.search.stress.scenarios import WORKLOADS, make_scenario
from tests.support.clocks.virtual_programs import BACKENDS, empty_stores


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.search stress", description=__doc__)
    parser.add_argument("--seed", type=int, required=True)
    parser.add_argument("--workload", choices=WORKLOADS, default="busy")
    parser.add_argument("--store", choices=BACKENDS, default="memory")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, empty_stores(options.store, Path(folder)) as new_store:
        report = run_scenario(options.workload, options.seed, new_store())
    violations = check_report(make_scenario(options.workload, options.seed), report)
    print(*report["events"], *violations, f"{len(violations)} violations", sep="\n")
    return 1 if violations else 0
