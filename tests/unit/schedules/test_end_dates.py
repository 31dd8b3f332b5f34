"""An `end` that is a date includes that whole day."""

from datetime import UTC, date, datetime
from zoneinfo import ZoneInfo

import pytest

from leaselib import ConfigurationError, Cron, Every
from leaselib.schedules import parse_schedule, schedule_warnings

LATER = datetime(2090, 1, 1, tzinfo=UTC)


@pytest.mark.parametrize("as_text", [False, True])
@pytest.mark.parametrize(
    ("zone", "day"),
    [
        ("Pacific/Auckland", date(2040, 12, 31)),
        ("Europe/Paris", date(2026, 3, 29)),  # This day has 23 hours.
        ("Europe/Paris", date(2026, 10, 25)),  # This day has 25 hours.
        ("America/Santiago", date(2023, 9, 2)),  # The next day begins at 01:00.
    ],
)
def test_last_slot_is_the_last_of_that_day(zone, day, as_text):
    end = str(day) if as_text else day
    for schedule in (
        Every(hours=1, end=end, tz=zone),
        Cron("0 * * * *", zone, end=end),
        Cron(hour=23, tz=zone, end=end),
    ):
        last = schedule.latest(LATER).astimezone(ZoneInfo(zone))
        assert (last.date(), last.hour) == (day, 23)
        assert parse_schedule(schedule.describe()) == schedule
        assert schedule_warnings(schedule) == []


def test_start_may_be_later_on_the_same_day():
    schedule = Every(hours=6, start="2040-12-31 09:00", end="2040-12-31", tz="UTC")
    assert schedule.latest(LATER) == datetime(2040, 12, 31, 21, tzinfo=UTC)
    with pytest.raises(ConfigurationError, match="before start"):
        Every(hours=6, start="2041-01-01", end="2040-12-31", tz="UTC")


@pytest.mark.parametrize(
    ("fields", "end"),
    [({"hour": 0}, "2040-12-31"), ({"hour": 9, "weekday": "tue"}, "2040-12-31"), ({"hour": 9}, "2040-12-31 00:00")],
)
def test_description_ends_at_midnight_if_no_later_slot_is_included(fields, end):
    assert Cron(**fields, tz="UTC", end=end).describe().endswith(" until 2040-12-31T00:00:00Z")
