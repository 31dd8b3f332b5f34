"""S19 allows one hang after a lost lease, and still rejects every other repeated `lost` event."""

from types import SimpleNamespace

import pytest

from tests.support.history.processes import _check_final_events


@pytest.mark.parametrize(
    ("reasons", "is_allowed"),
    [
        ("unreachable timeout", True),
        ("unreachable cancelled", True),
        ("unreachable refused", False),
        ("timeout timeout", False),
        ("timeout unreachable", False),
        ("unreachable timeout timeout", False),
    ],
)
def test_repeated_lost_event(reasons, is_allowed):
    attempt = SimpleNamespace(
        began=True, final_events=[{"event": "lost", "reason": reason} for reason in reasons.split()]
    )
    assert (list(_check_final_events(attempt, exited_normally=True)) == []) is is_allowed
