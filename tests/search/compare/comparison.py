"""Record the seeds of a search in two trees, and describe where the records first differ."""

import io
import itertools
import json
import os
import re
import subprocess
import sys
import zipfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

RECORDER = Path(__file__).with_name("recorder.py")
NAMES = re.compile("«.*?»")
"""The names of classes and fields, which are shown but not compared."""
CONTEXT_LINES = 5
CONTEXT_WIDTH = 200
END = "(nothing more)"


class ComparisonError(Exception):
    """The trees could not be compared."""


class Search(NamedTuple):
    """A search whose seeds replay exactly.

    Attributes:
        module: A tree has the search if it has this module.
        arguments: What `python -m tests.search` needs to replay it.
        count: How many seeds to play by default.
        first_seeds: Where each range of seeds with its own kind of incident begins.
        batch_size: How many seeds one process plays.
    """

    module: str
    arguments: str
    count: int
    first_seeds: tuple[int, ...] = (0,)
    batch_size: int = 12

    def seeds(self, count):
        """Return this many seeds, taken from each range in turn."""
        seeds = (first + offset for offset in itertools.count() for first in self.first_seeds)
        return list(itertools.islice(seeds, count))

    def is_in(self, tree):
        return tree.joinpath(*self.module.split(".")).with_suffix(".py").exists()


SEARCHES = {
    "seeded_core": Search("tests.search.seeded_core.runner", "seeded_core", 64, (0, 400)),
    "deploys": Search("tests.search.deploys.trial", "deploys", 20),
    "extra_runs": Search("tests.search.deploys.extra_runs", "deploys --extra-runs", 24),
    "lagging": Search("tests.search.deploys.lagging", "deploys --lagging", 24),
    "overlap_changes": Search("tests.search.deploys.overlap_changes", "deploys --overlap-changes", 6),
    "repairs": Search("tests.search.deploys.repairs", "deploys --repairs", 8),
    "takeovers": Search("tests.search.deploys.takeovers", "deploys --takeovers", 36),
    "workdays": Search("tests.search.workdays.program", "workdays", 9, (*range(0, 8_000, 1_000), 500), batch_size=1),
}


def extract(repository, commit, folder):
    """Write a commit's package and tests into a folder."""
    command = ["git", "-C", repository, "archive", "--format=zip", "--end-of-options", commit, "leaselib", "tests"]
    result = subprocess.run(command, capture_output=True)
    if result.returncode:
        raise ComparisonError(f"Cannot extract {commit!r}: {result.stderr.decode(errors='replace').strip()}")
    with zipfile.ZipFile(io.BytesIO(result.stdout)) as archive:
        archive.extractall(folder)


def record(label, tree, name, seeds):
    """Play seeds of a search in a tree, and return the lines of each."""
    command = [sys.executable, RECORDER, tree, name, SEARCHES[name].module, *map(str, seeds)]
    environment = {**os.environ, "PYTHONHASHSEED": "0"}
    result = subprocess.run(command, cwd=tree, env=environment, capture_output=True, text=True)
    if result.returncode:
        problem = f"exited with {result.returncode} in the seeds {seeds} of {name}"
        raise ComparisonError(f"{label} {problem}:\n{result.stderr[-4_000:].rstrip()}")
    records = json.loads(result.stdout or "{}")
    for seed in seeds:
        if not any(" sends " in line for line in records.get(str(seed), ())):
            raise ComparisonError(f"{label} recorded no request in seed {seed} of {name}.")
    return [records[str(seed)] for seed in seeds]


def record_in_each(trees, name, seeds):
    """Yield each seed with its lines in each tree. `trees` maps labels to folders."""
    size = SEARCHES[name].batch_size
    with ThreadPoolExecutor() as pool:
        for start in range(0, len(seeds), size):
            batch = seeds[start : start + size]
            futures = [pool.submit(record, label, tree, name, batch) for label, tree in trees.items()]
            for seed, *records in zip(batch, *(future.result() for future in futures), strict=True):
                yield seed, dict(zip(trees, records, strict=True))


def describe_difference(records):
    """Return the first lines that differ, after some context, or None. `records` maps two labels to their lines."""
    for index, pair in enumerate(itertools.zip_longest(*records.values(), fillvalue=END)):
        if pair[0] != pair[1] and NAMES.sub("", pair[0]) != NAMES.sub("", pair[1]):
            context = next(iter(records.values()))[max(0, index - CONTEXT_LINES) : index]
            return "\n".join([*(f"    {_shown(line)[:CONTEXT_WIDTH]}" for line in context), *_contrast(records, pair)])
    return None


def _contrast(labels, pair):
    """Yield each line in full. Of long lines, also yield the part in which they begin to differ."""
    shown = [_shown(line) for line in pair]
    column = next(index for index, (old, new) in enumerate(itertools.zip_longest(*shown)) if old != new)
    start = column - CONTEXT_WIDTH // 4
    for label, line in zip(labels, shown, strict=True):
        yield f"  {label}:\n    {line}"
    if start > CONTEXT_WIDTH // 4:
        yield "  The part that differs:"
        yield from (f"    ...{line[start:][: CONTEXT_WIDTH // 2]}" for line in shown)


def _shown(line):
    return line.replace("«", "").replace("»", "")
