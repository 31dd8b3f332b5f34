"""Replay one seed of a searching suite: python -m tests.search SUITE --seed N.

Add --help after the suite's name for its other options. The exit code is 1 if an invariant was violated.
"""

import argparse
import contextlib
import importlib
import sys

from tests.support.plugins import shell_variables

SUITES = ("deploys", "random_operations", "seeded_core", "stress", "workdays")


def main():
    has_suite = any(argument in SUITES for argument in sys.argv)
    parser = argparse.ArgumentParser(
        prog="python -m tests.search", description=__doc__, add_help=not has_suite, allow_abbrev=False
    )
    parser.add_argument("suite", choices=SUITES)
    parser.add_argument("--bug", metavar="NAME", help="Install this deliberate bug from `mutation` first.")
    options, sys.argv[1:] = parser.parse_known_args()
    with contextlib.ExitStack() as stack:
        if options.bug:
            from tests.search.mutation.bugs import BUGS
            from tests.search.mutation.detectors import installed

            if options.bug not in BUGS:
                parser.error(f"There is no bug {options.bug!r}. Choose a name from tests/search/mutation/bugs.")
            stack.enter_context(installed(BUGS[options.bug]))
        return importlib.import_module(f"tests.search.{options.suite}.__main__").main()


if __name__ == "__main__":
    shell_variables.clear()
    sys.exit(main())
