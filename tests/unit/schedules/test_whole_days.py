"""Which intervals keep their local time by default, and which count elapsed time."""

from datetime import UTC, datetime, timedelta, tzinfo
from zoneinfo import ZoneInfo

import pytest
import pytz

from leaselib import Every, Scheduler
from leaselib.schedules import parse_schedule, schedule_warnings

PARIS = ZoneInfo("Europe/Paris")
WINTER_AND_SUMMER = [datetime(2031, month, 1, tzinfo=UTC) for month in (1, 7)]


@pytest.mark.parametrize(
    ("arguments", "hour"),
    [
        ({"days": 1, "tz": PARIS}, 0),
        ({"hours": 24, "tz": PARIS}, 0),
        ({"weeks": 1, "tz": PARIS, "end": "2040-01-01"}, 0),
        ({"weeks": 2, "start": "2030-01-02 09:00", "tz": PARIS}, 9),
        ({"days": 1, "start": datetime(2030, 7, 2, 9, tzinfo=PARIS)}, 9),
        ({"days": 1, "start": pytz.timezone("Europe/Paris").localize(datetime(2030, 7, 2, 9))}, 9),
    ],
)
def test_local_time_is_the_same_in_winter_and_summer(arguments, hour):
    scheduler = Scheduler("memory://", tz="Asia/Tokyo")
    scheduler.every(**arguments, name="job")(lambda: None)
    schedule = Every(**arguments)
    assert [schedule.next(after).astimezone(PARIS).hour for after in WINTER_AND_SUMMER] == [hour, hour]
    assert parse_schedule(schedule.describe()) == schedule == scheduler.jobs["job"].schedule
    assert schedule_warnings(schedule) == []


@pytest.mark.parametrize(
    ("arguments", "description"),
    [
        ({"days": 1}, "every 1 d"),
        ({"days": 1, "end": "2090-01-01 12:00"}, "every 1 d until 2090-01-01T11:00:00Z"),
        ({"days": 1, "tz": "UTC"}, "every 1 d"),
        ({"days": 1, "tz": PARIS, "local_time": False}, "every 1 d"),
        ({"hours": 36, "tz": PARIS}, "every 36 h"),
        ({"days": 1, "start": "2030-01-02 09:00Z", "tz": PARIS}, "every 1 d from 2030-01-02T09:00:00Z"),
        ({"days": 1, "start": "2030-01-02 09:00", "tz": "Asia/Tokyo"}, "every 1 d from 2030-01-02T00:00:00Z"),
        ({"days": 1, "start": "2030-01-02 09:00", "local_time": False}, "every 1 d from 2030-01-02T08:00:00Z"),
    ],
)
def test_other_intervals_count_elapsed_time(arguments, description):
    scheduler = Scheduler("memory://", tz=PARIS)
    scheduler.every(**arguments, name="job")(lambda: None)
    assert scheduler.jobs["job"].schedule.describe() == description


def test_start_in_a_zone_without_a_name_is_warned_about():
    class Unnamed(tzinfo):
        def utcoffset(self, moment):
            return self.dst(moment)

        def dst(self, moment):
            return timedelta(hours=4 <= moment.month <= 9)

    schedule = Every(days=1, start=datetime(2030, 1, 2, 9, tzinfo=Unnamed()))
    (warning,) = schedule_warnings(schedule)
    assert "Give start a ZoneInfo" in warning
    assert schedule.describe() == "every 1 d from 2030-01-02T09:00:00Z"
