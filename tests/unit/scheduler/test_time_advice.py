"""No error about a time advises the current time, which would give each instance its own slots, or a certain date."""

import re
from datetime import datetime

import pytest

from leaselib import ConfigurationError, Every, Scheduler

NAIVE = datetime(2030, 1, 31, 9)


def error_of(call):
    with pytest.raises(ConfigurationError) as caught:
        call(Scheduler("memory://"))
    return str(caught.value)


@pytest.mark.parametrize(
    "call",
    [
        lambda scheduler: scheduler.every(hours=6, start=NAIVE),
        lambda scheduler: scheduler.every(hours=6, end=NAIVE),
        lambda scheduler: scheduler.cron("0 6 * * *", start=NAIVE),
        lambda scheduler: scheduler.at(NAIVE),
        lambda scheduler: scheduler.every(hours=6, next_run_time=NAIVE),
        lambda scheduler: scheduler.every(hours=6, start_date=NAIVE),
        lambda scheduler: scheduler.every(hours=6, run_date=NAIVE),
    ],
)
def test_job_in_code_is_advised_a_fixed_time(call):
    message = error_of(call)
    assert "a fixed time" in message
    assert "now(" not in message


@pytest.mark.parametrize(
    "call",
    [
        lambda scheduler: scheduler.at("soon"),
        lambda scheduler: scheduler.every(weeks=2, local_time=True),
        lambda scheduler: Every(hours=6).next(NAIVE),
    ],
)
def test_example_is_neither_the_current_time_nor_a_date_that_passes(call):
    assert not re.search(r"now\(|\d{4}-\d\d-\d\d", error_of(call))
