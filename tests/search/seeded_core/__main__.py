"""Search seeded clusters with random faults for violations of the invariants.

Each failure prints a command that replays it. The exit code is 1 if an invariant was violated, or if at least 2000
seeds never reached some branch.
"""

import argparse
import itertools
import random
import sys

from tests.search.seeded_core import pairs, runner
from tests.search.seeded_core.branches import BRANCHES
from tests.search.seeded_core.generator import is_large_cluster, make_plan
from tests.search.seeded_core.timeline import format_timeline, relative_times

MAX_SHRUNK_FAILURES = 3


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.search seeded_core", description=__doc__)
    parser.add_argument("--seeds", type=int, default=2_000, metavar="N", help="Run N seeds (default: 2000).")
    parser.add_argument("--first", type=int, metavar="SEED", help="Start here (default: 0, or random with --forever).")
    parser.add_argument("--jobs", type=int, default=2, metavar="N", help="Use N processes (default: 2).")
    parser.add_argument("--forever", action="store_true", help="Run until a seed fails or Ctrl-C is pressed.")
    parser.add_argument("--seed", type=int, help="Replay one seed and print its timeline.")
    parser.add_argument("--faults", metavar="LIST", help="Replay only these faults, such as 0,3,7 or none.")
    parser.add_argument("--pairs", action="store_true", help="Try every pair of faults at every step of a run.")
    options = parser.parse_args()
    if options.pairs:
        return _run_pairs()
    if options.seed is None:
        return _search(options)
    plan = make_plan(options.seed)
    try:
        kept = _parse_indexes(options.faults, len(plan.faults))
    except ValueError:
        parser.error(f"--faults must be `none` or comma-separated numbers below {len(plan.faults)}.")
    return _replay(plan, kept)


def _seeds(options):
    if options.forever:
        return itertools.count(random.randrange(10**6, 10**9) if options.first is None else options.first)
    first = options.first or 0
    # Start the slowest seeds first, so that all processes finish at about the same time.
    return sorted(range(first, first + options.seeds), key=is_large_cluster, reverse=True)


def _search(options):
    summary = runner.Summary()
    try:
        for result in runner.run_seeds(_seeds(options), options.jobs):
            summary.add(result)
            if result.violations:
                print(f"seed {result.plan.seed}: {relative_times(str(result.violations[0]))}", flush=True)
                if options.forever:
                    break
            if summary.histories % 200 == 0:
                print(f"{summary.histories} histories", flush=True)
    except KeyboardInterrupt:
        print("Interrupted.")
    for result in summary.failures[:MAX_SHRUNK_FAILURES]:
        print(runner.describe_failure(result))
    for branch in BRANCHES:
        print(f"  {summary.branches[branch]:>10}  {branch}")
    if summary.missed_branches():
        print(f"Never reached: {', '.join(summary.missed_branches())}")
    totals = f"{summary.histories} histories, {summary.slots} slots, {summary.decisions} store decisions"
    print(f"{totals}, {len(summary.failures)} failed")
    return 1 if summary.failures or summary.missed_branches() else 0


def _run_pairs():
    summary = runner.Summary()
    for description, plan in pairs.plans():
        result = runner.run_plan(plan)
        summary.add(result)
        if result.violations:
            print(f"{description}: {relative_times(str(result.violations[0]))}", flush=True)
    print(f"{summary.histories} pairs, {len(summary.failures)} failed")
    return 1 if summary.failures else 0


def _parse_indexes(text, count):
    if text is None:
        return list(range(count))
    indexes = [] if text == "none" else [int(part) for part in text.split(",")]
    if not all(0 <= index < count for index in indexes):
        raise ValueError(text)
    return indexes


def _replay(plan, kept):
    cluster, violations = runner.check_plan(plan.keeping(kept))
    print("Times are milliseconds since the start. Slots are on the store's clock.")
    print("\n".join(format_timeline(cluster, kept)))
    for violation in violations:
        print(relative_times(str(violation)))
    print(f"{len(violations)} violations; digest {cluster.digest()}")
    return 1 if violations else 0


if __name__ == "__main__":
    sys.exit(main())
