"""Every deliberate bug is detected, and every invariant has a bug that violates it."""

import pytest

from tests.search.mutation.bugs import BUGS
from tests.search.mutation.detectors import installed
from tests.search.seeded_core import runner
from tests.support.history import INVARIANTS

PAIRS = [
    pytest.param(bug, detector, marks=detector.marks, id=f"{bug.name}-{type(detector).__name__}")
    for bug in BUGS.values()
    for detector in bug.detectors
]


@pytest.mark.parametrize(("bug", "detector"), PAIRS)
def test_bug_is_detected(bug, detector, request):
    assert detector.detects(bug, request)


@pytest.mark.parametrize("bug", BUGS.values(), ids=list(BUGS))
def test_bug_still_fits_the_source(bug):
    assert bug.detectors
    with pytest.MonkeyPatch.context() as patch:
        bug.install(patch)


def test_each_invariant_has_a_bug_that_must_be_reported_under_it():
    detectors = [
        detector for bug in BUGS.values() for detector in bug.detectors if not getattr(detector, "other", None)
    ]
    assert {detector.invariant for detector in detectors} - {None} == set(INVARIANTS)


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("name", ["clock_steps_are_not_noticed", "pause_is_ignored"])
def test_failing_plan_is_shrunk_to_a_minimal_one(name):
    (detector,) = BUGS[name].detectors
    with installed(BUGS[name]):
        plan = detector.find_plan()
        kept = runner.shrink(plan, detector.fails)
        assert detector.fails(plan.keeping(kept))
        for removed in kept:
            assert not detector.fails(plan.keeping(index for index in kept if index != removed))
