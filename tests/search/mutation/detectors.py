"""The ways in which the tests can detect a bug.

`detects(bug, request)` returns whether one did. `request` gives access to pytest's fixtures.
"""

import contextlib
import functools
import subprocess
import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass

import pytest

from tests.search.random_operations.explorer import Walk
from tests.search.seeded_core import runner
from tests.search.seeded_core.generator import LONG_RUN_SEEDS, make_plan
from tests.search.seeded_core.real_store import check_plan_on
from tests.search.stress.checks import check_report, run_scenario
from tests.search.stress.scenarios import make_scenario
from tests.search.workdays.runner import run_day
from tests.support.clocks.virtual_programs import empty_stores
from tests.support.plugins.deliberate_bug import BUG_VARIABLE
from tests.support.programs import PROJECT_ROOT
from tests.support.stores.store_registry import STORES

MAX_SEEDS = 400
MAX_DAYS = 40
QUICK_WALKS = 400
SLOW = (pytest.mark.slow, pytest.mark.timeout(600))
SLOW_SYSTEM = (*SLOW, pytest.mark.system)


@contextlib.contextmanager
def installed(bug):
    """Install a bug in this process and in its children."""
    with pytest.MonkeyPatch.context() as patch:
        bug.install(patch)
        patch.setenv(BUG_VARIABLE, bug.name)
        yield


def _ids(violations):
    return {violation.id for violation in violations}


@dataclass(frozen=True)
class Walks:
    """Random walks over the lease rules violate the invariant, or alternatively `other`."""

    invariant: str
    other: str | None = None
    walks: int = QUICK_WALKS

    @property
    def marks(self):
        return SLOW if self.walks > QUICK_WALKS else ()

    def detects(self, bug, request):
        for seed in range(self.walks):
            with installed(bug):
                caught = Walk(seed).report().ids() & {self.invariant, self.other}
            if caught and not Walk(seed).report().violations:  # The same walk must pass without the bug.
                return True
        return False


@dataclass(frozen=True)
class SeededCore:
    """A seeded cluster violates the invariant. `requires(plan)` shortens the search to the plans that can."""

    invariant: str
    requires: Callable = lambda plan: True
    seeds: Sequence[int] = range(MAX_SEEDS)
    marks = SLOW

    def fails(self, plan):
        return self.invariant in runner.violated_invariants(plan)

    def find_plan(self):
        return next((plan for plan in map(make_plan, self.seeds) if self.requires(plan) and self.fails(plan)), None)

    def detects(self, bug, request):
        with installed(bug):
            return self.find_plan() is not None


@dataclass(frozen=True)
class SeededCoreOnStore:
    """A seeded cluster with long runs violates the invariant on a real store."""

    invariant: str
    store: str
    marks = SLOW_SYSTEM

    def detects(self, bug, request):
        with installed(bug), STORES[self.store].factory(request.getfixturevalue("tmp_path")) as store:
            return any(self.invariant in _ids(check_plan_on(store, make_plan(seed))[1]) for seed in LONG_RUN_SEEDS[:3])


@dataclass(frozen=True)
class Stress:
    """The real threads violate the invariant under a workload."""

    invariant: str
    workload: str
    store: str = "memory"
    marks = SLOW_SYSTEM

    def detects(self, bug, request):
        with empty_stores(self.store, request.getfixturevalue("tmp_path")) as new_store, installed(bug):
            for seed in range(5):
                report = run_scenario(self.workload, seed, new_store())
                if self.invariant in _ids(check_report(make_scenario(self.workload, seed), report)):
                    return True
        return False


@functools.cache  # Many bugs are detected on the same day.
def _violated_without_a_bug(seed):
    return _ids(run_day(seed)[1])


@dataclass(frozen=True)
class Workday:
    """A busy day violates the invariant, and does not without the bug. `first` shortens the search."""

    invariant: str
    first: int = 0
    marks = SLOW_SYSTEM

    def fails(self, seed):
        return self.invariant in _ids(run_day(seed)[1])

    def detects(self, bug, request):
        for seed in range(self.first, self.first + MAX_DAYS):
            with installed(bug):
                caught = self.fails(seed)
            if caught and self.invariant not in _violated_without_a_bug(seed):
                return True
        return False


@dataclass(frozen=True)
class Scenario:
    """A function of `process_scenarios` finds no violation without the bug, and only this one with it."""

    invariant: str
    run: Callable
    marks: tuple = SLOW_SYSTEM

    def detects(self, bug, request):
        new_folder = request.getfixturevalue("tmp_path_factory").mktemp
        assert self.run(new_folder("correct")) == []
        with installed(bug):
            return _ids(self.run(new_folder("wrong"))) == {self.invariant}


@dataclass(frozen=True)
class FailingTest:
    """An assertion fails in a test file, or in one test of it. `path` is relative to the tests folder."""

    path: str
    store: str = "memory"
    invariant = None
    marks = SLOW_SYSTEM

    def detects(self, bug, request):
        with STORES[self.store].factory(request.getfixturevalue("tmp_path")) as correct:
            correct.store.ping()  # This skips the test if the server is not installed.
        command = [sys.executable, "-m", "pytest", "-x", "--stores", self.store, f"tests/{self.path}"]
        if "::" not in self.path:
            command += ["--slow"]
        with installed(bug):
            output = subprocess.run(command, cwd=PROJECT_ROOT, capture_output=True, text=True).stdout
        print(output)
        # A bug with a syntax error would raise another exception, which proves nothing.
        return "1 failed" in output and (": AssertionError" in output or ": Failed" in output)


class LeaseRules(FailingTest):
    """An assertion fails in the tests of the lease rules, without the help of any other folder.

    `file` shortens the search to one file of that folder.
    """

    def __init__(self, store="memory", file=""):
        super().__init__(f"lease_rules/{file}", store)
