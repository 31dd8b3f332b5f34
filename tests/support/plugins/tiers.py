"""Say when a test runs: by default, on each commit, or only before a release.

A test's author marks it `slow`. A measurement then lists the costly ones among those in `release_tier.txt`.
"""

from functools import cache
from pathlib import Path

import pytest

RELEASE_TIER = Path(__file__).parents[2] / "release_tier.txt"
"""Each line names a test function or one case. A test that is new or renamed therefore runs on each commit."""


def slow_except(values, *quick):
    """Return the values of a parameter, with all but the `quick` ones marked `slow`."""
    return [value if value in quick else pytest.param(value, marks=pytest.mark.slow) for value in values]


def names_of(case):
    """Return the names that select a case, given its node ID: that of its function, and its own."""
    return case.partition("[")[0], case


@cache
def costly_names():
    """Return the lines of `release_tier.txt`."""
    return frozenset(RELEASE_TIER.read_text("utf-8").splitlines())


def is_costly(case):
    return not costly_names().isdisjoint(names_of(case))


def tier_of(item):
    """Return "release", "slow" or "default"."""
    if not item.get_closest_marker("slow"):
        return "default"
    return "release" if is_costly(item.nodeid) else "slow"
