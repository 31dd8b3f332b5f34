"""Run many seeds, and shrink a failing plan to the faults that matter."""

import multiprocessing
import shlex
import signal
import sys
import traceback
from collections import Counter
from dataclasses import dataclass, field

from tests.search.seeded_core.branches import BRANCHES, count_branches
from tests.search.seeded_core.checks import check_plan
from tests.search.seeded_core.generator import make_plan
from tests.search.seeded_core.plan import Plan
from tests.search.seeded_core.timeline import relative_times
from tests.support.history import Violation

MAX_SHRINK_RUNS = 200
MIN_SEEDS_FOR_BRANCHES = 2_000
"""Fewer seeds may miss a rare branch by chance."""


@dataclass
class Result:
    plan: Plan
    violations: list[Violation]
    branches: Counter[str] = field(default_factory=Counter)
    decisions: int = 0


@dataclass
class Summary:
    histories: int = 0
    slots: int = 0
    decisions: int = 0
    branches: Counter[str] = field(default_factory=Counter)
    failures: list[Result] = field(default_factory=list)

    def add(self, result):
        self.histories += 1
        self.slots += result.plan.slot_count
        self.decisions += result.decisions
        self.branches += result.branches
        if result.violations:
            self.failures.append(result)

    def missed_branches(self):
        """Return the branches that were never reached, if there were enough histories to expect all of them."""
        if self.histories < MIN_SEEDS_FOR_BRANCHES:
            return []
        return [branch for branch in BRANCHES if not self.branches[branch]]


def run_plan(plan):
    """Run a plan. An exception becomes a violation named `crash`, so that it is shrunk like any other."""
    try:
        cluster, violations = check_plan(plan)
    except Exception:
        return Result(plan=plan, violations=[Violation("crash", traceback.format_exc(limit=-3))])
    return Result(plan=plan, violations=violations, branches=count_branches(cluster), decisions=len(cluster.entries))


def run_seed(seed):
    return run_plan(make_plan(seed))


def run_seeds(seeds, processes):
    """Yield the result of each seed, in any order."""
    if processes == 1:
        yield from map(run_seed, seeds)
        return
    context = multiprocessing.get_context("spawn")
    with context.Pool(processes, initializer=signal.signal, initargs=(signal.SIGINT, signal.SIG_IGN)) as pool:
        yield from pool.imap_unordered(run_seed, seeds, chunksize=4)


def violated_invariants(plan):
    return {violation.id for violation in run_plan(plan).violations}


def shrink(plan, still_fails):
    """Return the indexes of a minimal set of faults for which `still_fails(plan)` is true."""
    return shrink_indexes(range(len(plan.faults)), lambda kept: still_fails(plan.keeping(kept)))


def shrink_indexes(indexes, still_fails):
    """Return a minimal part of the indexes for which `still_fails(indexes)` is true."""
    kept = list(indexes)
    chunk = max(1, len(kept) // 2)
    runs = 0
    while chunk > 0 and runs < MAX_SHRINK_RUNS:
        for start in range(0, len(kept), chunk):
            candidate = kept[:start] + kept[start + chunk :]
            runs += 1
            if still_fails(candidate):
                kept = candidate
                break
        else:
            chunk //= 2
    return kept


def describe_failure(result):
    """Return the violations, the faults that cause them, and the command that replays them."""
    plan = result.plan
    invariants = {violation.id for violation in result.violations}
    kept = shrink(plan, lambda candidate: violated_invariants(candidate) & invariants)
    faults = ",".join(map(str, kept)) or "none"
    lines = [
        f"seed {plan.seed}: {len(result.violations)} violations",
        *(relative_times(str(violation)) for violation in result.violations[:5]),
        *map(str, plan.jobs),
        f"instances={len(plan.hosts)} workers={plan.workers} settled_ms={plan.settled_ms}",
        *(f"fault {index}: {plan.faults[index]}" for index in kept),
        f"replay: {shlex.quote(sys.executable)} -m tests.search seeded_core --seed {plan.seed} --faults {faults}",
    ]
    return "\n  ".join(lines)
