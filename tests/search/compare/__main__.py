"""Play the same seeds on the checkout and on a commit, and print the first request, response or event that differs.

The checkout includes its uncommitted changes. Each line begins with its virtual time in seconds. The exit code is 1 if
a seed differs, and 2 if the trees could not be compared.
"""

import argparse
import shlex
import sys
import tempfile
from pathlib import Path

from tests.search.compare.comparison import SEARCHES, ComparisonError, describe_difference, extract, record_in_each
from tests.support.plugins import shell_variables
from tests.support.programs import PROJECT_ROOT

PROGRAM = "python -m tests.search.compare"


def main(arguments=None):
    parser = argparse.ArgumentParser(prog=PROGRAM, description=__doc__, allow_abbrev=False)
    parser.add_argument("commit", help="The commit to compare with, such as HEAD.")
    parser.add_argument("--search", action="append", choices=SEARCHES, help="Play only this search. Repeatable.")
    defaults = ", ".join(f"{search.count} of {name}" for name, search in SEARCHES.items())
    seeds = parser.add_mutually_exclusive_group()
    seeds.add_argument("--seeds", type=int, metavar="N", help=f"Play N seeds of each search (default: {defaults}).")
    seeds.add_argument("--seed", type=int, action="append", help="Play only this seed. Repeatable.")
    parser.add_argument("--keep-going", action="store_true", help="Print the first difference of every seed.")
    options = parser.parse_args(arguments)
    if options.seeds is not None and options.seeds < 1:
        parser.error("--seeds must be at least 1.")
    with tempfile.TemporaryDirectory(prefix="leaselib-compare-") as folder:
        try:
            extract(PROJECT_ROOT, options.commit, folder)
            return _compare(Path(folder), options)
        except (ComparisonError, OSError) as error:
            print(f"Error: {error}", file=sys.stderr)
            return 2


def _compare(old_tree, options):
    trees = {f"Commit {options.commit}": old_tree, "The checkout": PROJECT_ROOT}
    played = differing = 0
    for name in _common_searches(trees, options.search):
        search = SEARCHES[name]
        seeds = options.seed or search.seeds(options.seeds or search.count)
        for number, (seed, records) in enumerate(record_in_each(trees, name, seeds), 1):
            played += 1
            if difference := describe_difference(records):
                differing += 1
                print(f"Seed {seed} of {name} differs:\n{difference}")
                print(f"  Compare again: {PROGRAM} {shlex.quote(options.commit)} --search {name} --seed {seed}")
                print(f"  Replay in either tree: python -m tests.search {search.arguments} --seed {seed}", flush=True)
                if not options.keep_going:
                    return 1
            if number % search.batch_size == 0 or number == len(seeds):
                print(f"{name}: {number} of {len(seeds)} seeds played", flush=True)
    print(f"{differing} of {played} seeds differ")
    return 1 if differing else 0


def _common_searches(trees, chosen):
    """Return the searches that both trees have. One that the user has chosen must be among them."""
    common = []
    for name in chosen or SEARCHES:
        lacking = [label for label, tree in trees.items() if not SEARCHES[name].is_in(tree)]
        if not lacking:
            common.append(name)
        elif chosen:
            raise ComparisonError(f"{lacking[0]} does not have the search {name}.")
        else:
            print(f"{name}: skipped. {lacking[0]} does not have this search.", flush=True)
    if not common:
        raise ComparisonError("The trees have no search in common.")
    return common


if __name__ == "__main__":
    shell_variables.clear()
    sys.exit(main())
