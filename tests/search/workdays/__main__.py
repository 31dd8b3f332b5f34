"""Search random busy days for due work that neither ran nor is accounted for, or replay one day.

The exit code is 1 if an invariant was violated.
"""

import argparse
import sys
import tempfile
from collections import defaultdict
from pathlib import Path

from tests.search.seeded_core.runner import shrink_indexes
from tests.search.workdays.runner import plan_of, run_day
from tests.support.clocks.virtual_programs import BACKENDS, empty_stores
from tests.support.programs import PROJECT_ROOT


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.search workdays", description=__doc__)
    parser.add_argument("--seeds", type=int, default=20, metavar="N", help="Run N seeds (default: 20).")
    parser.add_argument("--first", type=int, default=0, metavar="SEED", help="Start here (default: 0).")
    parser.add_argument("--seed", type=int, help="Replay one seed and print its journal.")
    parser.add_argument("--actions", metavar="LIST", help="Replay only these actions, such as 0,3,7.")
    parser.add_argument("--job", help="Leave the entries of all other jobs out of the printed journal.")
    parser.add_argument("--shrink", metavar="INVARIANT", help="Find the fewest actions of --seed that violate it.")
    parser.add_argument("--digest", action="store_true", help="Print a hash of each day's journal, to compare runs.")
    parser.add_argument("--store", choices=BACKENDS, default="memory")
    parser.add_argument("--package", type=Path, default=PROJECT_ROOT, metavar="FOLDER", help="Test this checkout.")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, empty_stores(options.store, Path(folder)) as new_store:

        def run(seed, indexes=None):
            return run_day(seed, indexes, new_store(), options.package)

        if options.seed is None:
            return _search(run, range(options.first, options.first + options.seeds), with_digests=options.digest)
        return _replay(run, options)


def _search(run, seeds, *, with_digests):
    failed = defaultdict(list)
    for seed in seeds:
        day, violations = run(seed)
        if with_digests:
            print(f"seed {seed}: digest {day.digest}", flush=True)
        by_invariant = defaultdict(list)
        for violation in violations:
            by_invariant[violation.id].append(violation)
        for invariant, found in by_invariant.items():
            failed[invariant].append(seed)
            print(f"seed {seed}: {found[0]} ({len(found)} in all)", flush=True)
    for invariant, found in sorted(failed.items()):
        print(f"{invariant}: {len(found)} of {len(seeds)} seeds: {found}")
    print(f"{len(seeds)} days, {len(set().union(*failed.values()))} failed")
    return 1 if failed else 0


def _replay(run, options):
    plan = plan_of(options.seed)
    indexes = range(len(plan.actions))
    if options.actions is not None:
        indexes = [int(part) for part in options.actions.split(",") if part]
    if options.shrink:
        indexes = shrink_indexes(indexes, lambda kept: options.shrink in {one.id for one in run(plan.seed, kept)[1]})
    day, violations = run(plan.seed, indexes)
    if options.digest:
        print(f"seed {plan.seed}: digest {day.digest}")
    else:
        print(*plan.programs, sep="\n")
        _print_journal(day, options.job)
    print(*violations, f"{len(violations)} violations with --actions {','.join(map(str, indexes))}", sep="\n")
    return 1 if violations else 0


def _print_journal(day, job):
    for entry in day.journal:
        fields = {key: value for key, value in vars(entry).items() if value is not None}
        if job is None or fields.get("job", job) == job:
            at_ms, kind = fields.pop("at_ms"), fields.pop("kind")
            print(f"{at_ms:>8}  {kind}", *(f"{key}={value}" for key, value in fields.items()))


if __name__ == "__main__":
    sys.exit(main())
