"""Replay one random walk over the lease rules, and print the decisions."""

import argparse
import tempfile
from pathlib import Path

from tests.search.random_operations.explorer import Walk
from tests.search.random_operations.mirror import walk_on_store
from tests.support.stores.store_registry import STORES, at_session_end


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.search random_operations", description=__doc__)
    parser.add_argument("--seed", type=int, required=True)
    parser.add_argument("--store", choices=STORES, help="Also compare this store with the rules.")
    options = parser.parse_args()
    if options.store is None:
        walk = Walk(options.seed)
        violations = walk.report().violations
    else:
        open_store = STORES[options.store].factory
        with at_session_end, tempfile.TemporaryDirectory() as folder, open_store(Path(folder)) as sut:
            walk, violations = walk_on_store(sut, options.seed)
    for index, entry in enumerate(walk.store.entries):
        print(index, entry)
    print(*violations, f"{len(violations)} violations", sep="\n")
    return 1 if violations else 0
