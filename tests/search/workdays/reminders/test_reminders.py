"""Reminders with later tries go out once despite edits, deploys, kills, outages and repairs, on every store."""

import pytest

from tests.search.workdays.runner import assert_days_pass

pytestmark = [pytest.mark.system, pytest.mark.timeout(600)]


@pytest.mark.slow
@pytest.mark.parametrize(("backend", "seed"), [("sqlite", 6_000), ("redis", 6_001)])
def test_reminders_go_out_once(backend, seed, new_store):
    assert_days_pass(backend, [seed], new_store)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("backend", "first", "count"),
    [
        ("memory", 6_002, 8),
        ("sqlite", 6_020, 2),
        ("redis", 6_022, 2),
        ("postgres", 6_024, 2),
        ("redis-cluster", 6_026, 1),
    ],
)
def test_reminders_go_out_once_on_more_days(backend, first, count, new_store, effort):
    assert_days_pass(backend, range(first, first + count * effort), new_store)
