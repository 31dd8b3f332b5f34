"""Looks for faults that break an invariant: real processes and servers are killed, frozen and cut off, as a seed says.

A run that fails prints the command that plays the same faults again: --store, --seconds and --seed as they were. Exit
code 1 if an invariant was broken.
"""

from __future__ import annotations

import argparse
import random
import shutil
import sys
import tempfile
from pathlib import Path

from tests.chaos import drive
from tests.support import store_registry


def main() -> int:
    """Runs, prints the verdict; the status is 1 if something was broken."""
    parser = argparse.ArgumentParser(prog="python -m tests.chaos", description=__doc__)
    parser.add_argument(
        "--store",
        choices=[*drive.PLACES, "all"],
        default="all",
        help="what they share (default: all, one after the other)",
    )
    parser.add_argument(
        "--seconds",
        type=float,
        default=60,
        metavar="S",
        help="per run, at least 15 (default: 60); faults stop after two thirds",
    )
    parser.add_argument("--seed", type=int, metavar="SEED", help="of the first run (default: any)")
    parser.add_argument(
        "--runs", type=int, default=1, metavar="N", help="so many per store, with the seeds that follow (default: 1)"
    )
    given = parser.parse_args()
    if given.seconds < 15:
        parser.error("--seconds must be at least 15: the processes need some to start, and the faults some to work")
    first = random.SystemRandom().randrange(1_000_000) if given.seed is None else given.seed
    broken = False
    for seed in range(first, first + given.runs):
        for store in drive.PLACES if given.store == "all" else [given.store]:
            print(f"{store}: seed {seed}, {given.seconds:g} s", flush=True)
            folder = Path(tempfile.mkdtemp(prefix=f"leaselib-chaos-{store}-"))
            try:
                result = drive.run(store, seed, given.seconds, folder)
                result.require()
            except drive.ChaosError as error:
                broken = True
                print(error, flush=True)
            else:
                print(result.summary, flush=True)
                shutil.rmtree(folder)
    return int(broken)


if __name__ == "__main__":
    try:
        status = main()
    finally:
        store_registry.at_session_end.close()
    sys.exit(status)
