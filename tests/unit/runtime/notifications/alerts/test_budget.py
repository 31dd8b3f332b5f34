"""How the time of a stop is divided between sharing, saving and sending alerts."""

import pytest

from leaselib._engine.runtime.notifications.alerts.budget import StoreBudget


@pytest.mark.parametrize(("now_ms", "expected"), [(9_999, False), (10_000, True), (14_999, True), (15_000, False)])
def test_saving_alone_is_allowed_from_half_of_the_stop_until_its_last_calls(now_ms, expected):
    clock_ms = 0
    budget = StoreBudget(lambda: clock_ms)
    budget.hurry(half_ms=10_000)
    clock_ms = now_ms
    assert budget.allows_only_saving() is expected
