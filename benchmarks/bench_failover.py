"""Measure how much later a job finishes, and how much work is repeated, when an instance is killed or deployed.

    python benchmarks/bench_failover.py [--libraries leaselib dbos] [--faults deploy] [--rounds 1]

README.md describes the method. Trials mostly sleep, so they overlap, each with its own server.
"""

import argparse
from pathlib import Path

from failover.programs import LIBRARIES
from failover.results import FAULTS, fault_tables
from failover.trials import JOURNALS_HELP, STAGGER_HELP, STAGGER_S, all_cases, compare
from harness.common import positive, require_packages


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--libraries", nargs="+", choices=LIBRARIES, default=LIBRARIES)
    parser.add_argument("--faults", nargs="+", choices=FAULTS, default=FAULTS)
    parser.add_argument("--rounds", type=positive, default=3)
    parser.add_argument("--stagger", type=float, default=STAGGER_S, help=STAGGER_HELP)
    parser.add_argument("--journals", type=Path, help=JOURNALS_HELP)
    options = parser.parse_args()
    require_packages(package for name in options.libraries for package in LIBRARIES[name].packages)
    cases = all_cases(options.libraries, options.faults)
    print(fault_tables(compare(options.rounds, options.journals, cases, options.stagger)))


if __name__ == "__main__":
    main()
