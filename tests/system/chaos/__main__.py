"""Inject seeded faults into real processes and servers, and check the invariants.

A failed run prints the command that repeats its faults. The exit code is 1 if an invariant was violated.
"""

import argparse
import random
import shutil
import sys
import tempfile
from pathlib import Path

from tests.support.plugins import shell_variables
from tests.support.stores import store_registry
from tests.system.chaos import runner


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.system.chaos", description=__doc__)
    parser.add_argument(
        "--store",
        choices=[*runner.TOPOLOGIES, "all"],
        default="all",
        help="Test this store (default: each in turn).",
    )
    parser.add_argument(
        "--seconds",
        type=float,
        default=60,
        metavar="S",
        help="Run for this long, at least 15 (default: 60). Faults stop after two thirds.",
    )
    parser.add_argument("--seed", type=int, metavar="SEED", help="Start with this seed (default: random).")
    parser.add_argument(
        "--runs", type=int, default=1, metavar="N", help="Run this many consecutive seeds per store (default: 1)."
    )
    options = parser.parse_args()
    if options.seconds < 15:
        parser.error("--seconds must be at least 15, so that processes can start and recover.")
    first = random.SystemRandom().randrange(1_000_000) if options.seed is None else options.seed
    failed = False
    for seed in range(first, first + options.runs):
        for store in runner.TOPOLOGIES if options.store == "all" else [options.store]:
            print(f"{store}: seed {seed}, {options.seconds:g} s", flush=True)
            folder = Path(tempfile.mkdtemp(prefix=f"leaselib-chaos-{store}-"))
            try:
                result = runner.run(store, seed, options.seconds, folder)
                result.raise_for_problems()
            except runner.ChaosError as error:
                failed = True
                print(error, flush=True)
            else:
                print(result.summary, flush=True)
                shutil.rmtree(folder)
    return 1 if failed else 0


if __name__ == "__main__":
    shell_variables.clear()
    try:
        status = main()
    finally:
        store_registry.at_session_end.close()
    sys.exit(status)
