"""The core's intervals."""

from leaselib._engine.core import Timing


def test_poll_interval_does_not_enable_the_polls_that_are_turned_off():
    assert Timing().without_control().with_poll_interval(9_000) == Timing().with_poll_interval(9_000).without_control()
