"""The guarantees hold under random faults while instances build one batch during the round trip of another."""

from collections import Counter
from dataclasses import replace
from random import Random

import pytest

from leaselib._engine.core import Coordinator
from tests.search.seeded_core import generator
from tests.search.seeded_core.bursts import burst_plan
from tests.search.seeded_core.checks import check_plan
from tests.search.seeded_core.timeline import relative_times


def overlap_plan(seed):
    """Return a burst, in which more claims are ready than a batch takes, or else an ordinary plan."""
    if seed % 4 == 3:
        return replace(generator.make_plan(seed), overlaps=True)
    plan = replace(burst_plan(seed), overlaps=True)
    plan = replace(plan, jobs=tuple(replace(job, options=job.options | {"jitter": 0}) for job in plan.jobs))
    return generator._with_operator(Random(seed), plan) if seed % 4 == 1 else plan


def run_seeds(seeds):
    """Return the violations by seed, and what has become of the following batches."""
    found, overlaps = {}, Counter()
    for seed in seeds:
        cluster, violations = check_plan(overlap_plan(seed))
        for member in cluster.members:
            overlaps += member.overlaps
        if violations:
            found[seed] = [relative_times(str(violation)) for violation in violations[:3]]
    return found, overlaps


@pytest.mark.slow
def test_guarantees_hold_with_the_overlap(effort):
    found, overlaps = run_seeds(range(4 * effort))
    assert found == {}
    assert set(overlaps) == {"sent", "withheld"}


@pytest.mark.slow
def test_checker_notices_a_batch_that_is_sent_despite_an_outage(monkeypatch):
    monkeypatch.setattr(Coordinator, "release_following", lambda *_: None)
    found, _ = run_seeds(range(8))
    assert "a claim was sent before" in str(found)
