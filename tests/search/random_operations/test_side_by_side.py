"""The comparison accepts a result that was right at some time during the query, and no other."""

import pytest

from leaselib._leases import rules
from leaselib._util.clock import to_ms
from tests.search.random_operations.side_by_side import SideBySide

CHANGES_AFTER_PAUSE_MS = {"status": 0, "jobs": rules.LATE_TOLERANCE_MS + rules.TRIM_MARGIN_MS}
"""How long after the end of a pause each query's result changes, for a job that has nothing but the pause."""

pytestmark = [
    pytest.mark.parametrize("store_name", ["memory"]),
    pytest.mark.parametrize("query", CHANGES_AFTER_PAUSE_MS),
]


@pytest.fixture
def both(sut, query):
    """Return a store and its reference, in which the query's result changes after 0.5 s and again after 1.5 s."""
    both = SideBySide(sut, "compared", ["a", "b"])
    since_ms = to_ms(both.store.now()) - CHANGES_AFTER_PAUSE_MS[query]
    for job, duration_ms in (("a", 500), ("b", 1_500)):
        both.update_metadata(job, {"paused": [since_ms + duration_ms, since_ms, "operator", ""]})
    return both


@pytest.mark.parametrize("executed_after_s", [0, 1, 2])
def test_result_may_change_during_a_slow_query(sut, both, query, monkeypatch, executed_after_s):
    read = getattr(both.store, query)
    results = []

    def read_slowly(*args):
        for _ in range(3):
            results.append(read(*args))
            sut.clock.advance(1)
        return results[executed_after_s]

    monkeypatch.setattr(both.store, query, read_slowly)
    both.compare()
    assert results[0] != results[1] != results[2]


def test_result_from_before_the_query_is_rejected(sut, both, query, monkeypatch):
    outdated = getattr(both.store, query)()
    sut.clock.advance(1)
    monkeypatch.setattr(both.store, query, lambda *_: outdated)
    with pytest.raises(AssertionError, match=f"wrong {query}"):
        both.compare()
