"""Put single cases of a test into the `slow` or the `release` tier, where a literal `pytest.param` cannot."""

import pytest

TIERS = ("slow", "release")
"""The markers of the tests that do not run by default. If a case has both, the later one counts."""


def slow_except(values, *quick):
    """Return the values of a parameter, with all but the `quick` ones marked `slow`."""
    return [value if value in quick else pytest.param(value, marks=pytest.mark.slow) for value in values]


def release_except(values, *on_each_commit):
    """Return the values of a parameter, with all but those to test `on_each_commit` marked `release`."""
    return [value if value in on_each_commit else pytest.param(value, marks=pytest.mark.release) for value in values]


def tier_of(item):
    """Return "release", "slow" or "default"."""
    for tier in reversed(TIERS):
        if item.get_closest_marker(tier):
            return tier
    return "default"
