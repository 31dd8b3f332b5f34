"""Invariant checkers shared by the model tests, the seeded core, the stress tests and tests with real processes.

- `invariants` lists the invariants, and `base` defines a history.
- `decisions` and `job_record` check what a store decided. `audit` records the decisions of real stores.
- `processes` checks what processes logged, and `cross_checks` compares that with the decisions.
- `guarantees` and `liveness` check progress and time bounds.
"""

from tests.support.history import cross_checks, decisions, processes
from tests.support.history.base import Entry, Fact, History, JobProfile, Violation
from tests.support.history.invariants import INVARIANTS


def check(history: History) -> list[Violation]:
    """Return the violations of safety invariants in a history."""
    violations = decisions.check(history.decisions).violations
    attempts, problems = processes.collect(history)
    violations += problems
    violations += processes.check(history, attempts)
    if history.decisions:
        violations += cross_checks.check(history, attempts)
    return violations


__all__ = ["INVARIANTS", "Entry", "Fact", "History", "JobProfile", "Violation", "check"]
