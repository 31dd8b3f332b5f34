"""The simulation detects deliberate defects, and shrinks the faults that expose them."""

import functools

import pytest

from tests.model import wrong_rules
from tests.simulation import runner
from tests.simulation.generator import LONG_RUN_SEEDS, make_plan
from tests.simulation.managed.generator import MANAGED_SEEDS
from tests.simulation.mutants import MUTANTS, has_clients
from tests.support.history import INVARIANTS
from tests.system.chaos.process_mutants import PROCESS_MUTANTS

MAX_SEEDS = 400


def exposes(mutant, plan):
    return mutant.invariant in runner.violated_invariants(plan)


def find_exposing_plan(mutant):
    seeds = MANAGED_SEEDS[:MAX_SEEDS] if mutant.requires is has_clients else range(MAX_SEEDS)
    plans = map(make_plan, seeds)
    return next((plan for plan in plans if mutant.requires(plan) and exposes(mutant, plan)), None)


def test_each_invariant_has_a_mutant_that_must_be_reported_under_it():
    covered = {mutant.invariant for mutant in MUTANTS.values()} | set(PROCESS_MUTANTS)
    for mutant in wrong_rules.MUTANTS:
        if len(mutant.caught_by) == 1:
            covered |= mutant.caught_by
    assert covered == set(INVARIANTS)


@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.parametrize("name", MUTANTS)
def test_mutant_is_detected(name, monkeypatch):
    MUTANTS[name].install(monkeypatch)
    assert find_exposing_plan(MUTANTS[name]) is not None


@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.parametrize("name", ["clock_steps_are_not_noticed", "pause_is_ignored"])
def test_failing_plan_is_shrunk_to_a_minimal_one(name, monkeypatch):
    MUTANTS[name].install(monkeypatch)
    fails = functools.partial(exposes, MUTANTS[name])
    plan = find_exposing_plan(MUTANTS[name])
    kept = runner.shrink(plan, fails)
    assert fails(plan.keeping(kept))
    for removed in kept:
        assert not fails(plan.keeping(index for index in kept if index != removed))


@pytest.mark.long
@pytest.mark.timeout(600)
def test_long_runs_detect_a_bypass_of_max_attempts(monkeypatch, effort):
    MUTANTS["unreachable_attempt_is_handed_over"].install(monkeypatch)
    seeds = LONG_RUN_SEEDS[: 5 * effort]
    detected = [seed for seed in seeds if "S10" in runner.violated_invariants(make_plan(seed))]
    print(f"Detected with {len(detected)} of {len(seeds)} seeds: {detected}")
    assert detected
