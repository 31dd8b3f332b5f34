"""The backoffs of stored jobs that cannot be loaded."""

import pytest

from leaselib._engine.core.io.timers import Backoffs


@pytest.mark.parametrize(("now_ms", "is_remembered"), [(2_099, True), (2_100, False)])
def test_delay_starts_again_long_after_the_last_one_has_ended(now_ms, is_remembered):
    backoffs = Backoffs(min_delay_ms=100, max_delay_ms=1_000)
    backoffs.add("job", 0)
    backoffs.prune(now_ms)
    backoffs.add("job", now_ms)
    assert backoffs.is_waiting("job", now_ms + 100) == is_remembered
