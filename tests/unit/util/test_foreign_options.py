"""Advice on unknown options."""

import pytest

from leaselib._util.foreign_options import unknown_option


@pytest.mark.parametrize("name", ["weekday", "hours", "hour"])
def test_advice_on_schedules_is_not_given_where_no_schedule_is_expected(name):
    assert str(unknown_option(name, ["lease", "jitter"])) == f"Unknown option {name!r}. Choose from: lease, jitter."
