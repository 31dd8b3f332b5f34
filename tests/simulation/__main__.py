"""Looks for a history that breaks an invariant: clusters of instances with random faults, on virtual time.

One that fails is reported with the command that replays it: --seed with --faults, which prints all that happened. Exit
code 1 if an invariant was broken or, from 2000 histories on, a branch of the decisions was never reached.
"""

from __future__ import annotations

import argparse
import itertools
import random
import sys
import time
from collections.abc import Iterable

from tests.simulation import checks, pairs, runner, shown
from tests.simulation.plan import crowded, plan
from tests.simulation.shown import since_start


def main() -> int:
    """The command."""
    parser = argparse.ArgumentParser(prog="python -m tests.simulation", description=__doc__)
    parser.add_argument("--seeds", type=int, default=2_000, metavar="N", help="so many histories (default: 2000)")
    parser.add_argument("--first", type=int, metavar="SEED", help="the first seed (default: 0; with --forever, any)")
    parser.add_argument("--jobs", type=int, default=2, metavar="N", help="in so many processes (default: 2)")
    parser.add_argument("--forever", action="store_true", help="go on until one fails, or until Ctrl-C")
    parser.add_argument("--seed", type=int, metavar="SEED", help="replay only this one, and print what happened")
    parser.add_argument(
        "--faults", metavar="LIST", help="with --seed: only these of its faults, as 0,3,7 or none (default: all)"
    )
    parser.add_argument("--pairs", action="store_true", help="every pair of faults at every step of one run's life")
    options = parser.parse_args()
    if options.pairs:
        return _pairs()
    if options.seed is not None:
        count = len(plan(options.seed).faults)
        try:
            kept = _numbers(options.faults, count)
        except ValueError:
            parser.error(f"--faults: write none, or numbers below {count} with commas between them, as 0,3,7")
        return _replay(options.seed, kept)
    return _run(options)


def _run(options: argparse.Namespace) -> int:
    began, summary, first = time.monotonic(), runner.Summary(), options.first
    if first is None:  # others than the gate's, which hold
        first = random.randrange(1_000_000, 1_000_000_000) if options.forever else 0
    seeds: Iterable[int] = itertools.count(first)
    if not options.forever:  # those that take longest come first, so that no process is left alone with one
        seeds = sorted(range(first, first + options.seeds), key=crowded, reverse=True)
    try:
        for result in runner.many(seeds, options.jobs):
            summary.add(result)
            if summary.histories % 200 == 0:
                print(f"{summary.histories} histories in {time.monotonic() - began:.0f} s", flush=True)
            if options.forever and summary.failed:
                break
    except KeyboardInterrupt:
        print("interrupted")
    for failed in summary.failed[:3]:
        print(runner.report(failed))
    for failed in summary.failed[3:]:
        print(f"seed {failed.seed}: {failed.problems[0][0]}: {since_start(failed.problems[0][1])}")
    for branch in checks.BRANCHES:
        print(f"  {summary.reached[branch]:>10}  {branch}")
    branches = f"{len(summary.missed())} branches never reached ({', '.join(summary.missed()) or 'none'})"
    if summary.histories < runner.BRANCHES_FROM:
        branches = f"branches not judged (only from {runner.BRANCHES_FROM} histories on)"
    print(
        f"{summary.histories} histories, {summary.slots} slots, {summary.decisions} decisions of the store, "
        f"{len(summary.failed)} failed, {branches}, {time.monotonic() - began:.0f} s"
    )
    return 1 if summary.failed or summary.missed() else 0


def _pairs() -> int:
    began, count, failed = time.monotonic(), 0, 0
    for name, problems in pairs.sweep():
        count += 1
        failed += bool(problems)
        if problems and failed <= 20:
            print(f"{name}: {problems[0][0]}: {since_start(problems[0][1])}", flush=True)
    print(f"{count} pairs of faults at steps, {failed} failed, {time.monotonic() - began:.0f} s")
    return 1 if failed else 0


def _numbers(faults: str | None, count: int) -> list[int]:
    """What `--faults` asks for, of so many.

    Raises:
        ValueError: it can't be had.
    """
    if faults is None:
        return list(range(count))
    kept = [] if faults == "none" else [int(number) for number in faults.split(",")]
    if not all(0 <= number < count for number in kept):
        raise ValueError(faults)
    return kept


def _replay(seed: int, kept: list[int]) -> int:
    made = plan(seed).keeping(kept)
    cluster, problems = checks.run(made)
    print("times are milliseconds since the history's start; at_ms and slot_ms are on the store's clock")
    for line in shown.lines(cluster, dict(zip(kept, made.faults, strict=True))):
        print(line)
    for identifier, text in problems:
        print(f"{identifier}: {since_start(text)}")
    print(f"{len(problems)} problems; digest {cluster.digest()}")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
