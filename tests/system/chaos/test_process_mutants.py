"""The checkers report each deliberate process-level defect under its own invariant only."""

import pytest

from tests.system.chaos.process_mutants import PROCESS_MUTANTS

pytestmark = [pytest.mark.system, pytest.mark.long, pytest.mark.timing, pytest.mark.timeout(180)]


@pytest.mark.parametrize("mutated", [False, True])
@pytest.mark.parametrize("invariant", PROCESS_MUTANTS)
def test_invariant_is_violated_only_with_its_defect(invariant, mutated, tmp_path):
    violations = PROCESS_MUTANTS[invariant](tmp_path, mutated=mutated)
    assert {violation.id for violation in violations} == ({invariant} if mutated else set())
