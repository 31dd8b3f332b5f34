"""Plain English explanations of schedules."""

import pytest

from leaselib import Cron, Every, Schedule
from leaselib.schedules import explain_schedule

PARIS = "Europe/Paris"


@pytest.mark.parametrize(
    ("schedule", "expected"),
    [
        (Every(60), "every minute"),
        (Every(90), "every 90 seconds"),
        (Every(days=1), "every day"),
        (Cron("* * * * *"), "every minute"),
        (Cron("*/5 * * * *", PARIS), "every 5 minutes"),
        (Cron("@hourly", PARIS), "every hour"),
        (Cron("*/10 * * * * *"), "every 10 seconds"),
        (Cron("5 * * * *"), "every hour at :05, every day, UTC"),
        (Cron("5,20 * * * *", PARIS), "every hour at :05 and :20, every day, Europe/Paris time"),
        (Cron("0 6 * * *", PARIS), "at 06:00, every day, Europe/Paris time"),
        (Cron("0 6,18 * * 1-5"), "at 06:00 and 18:00, from Monday to Friday, UTC"),
        (Cron("*/10 9-17 * * 1-5"), "every 10 minutes, 09:00 to 17:59, from Monday to Friday, UTC"),
        (Cron("0 0 * * sat,sun"), "at 00:00, on Saturdays and Sundays, UTC"),
        (Cron("0 9 1-31 * 1"), "at 09:00, every day, UTC"),
        (Cron("0 9 5 * 0-6"), "at 09:00, every day, UTC"),
        (Cron("@weekly"), "at 00:00, on Sundays, UTC"),
        (Cron("0 0 1 * *"), "at 00:00, on day 1 of the month, UTC"),
        (Cron("0 0 L 1,6 *"), "at 00:00, on the last day of the month in January and June, UTC"),
        (Cron("0 9 1 * 1"), "at 09:00, on Mondays, and also on day 1 of the month, UTC"),
        (Cron("0 9 */15 * 1"), "at 09:00, on Mondays, if it is on day 1, 16 and 31 of the month, UTC"),
        (Cron("0 9 * * 5#2"), "at 09:00, on the second Friday of the month, UTC"),
        (Cron("0 9 * * L5"), "at 09:00, on the last Friday of the month, UTC"),
        (Cron("15 30 9 * * *"), "at 09:30:15, every day, UTC"),
        (Cron("0 9 1 6 1"), "at 09:00, on Mondays, and also on day 1 of the month, but only in June, UTC"),
        (Cron(week="*/2", hour=9, weekday="fri"), "at 09:00, on Fridays, in ISO week 1 to 53 in steps of 2, UTC"),
        (Cron(minute="*/5", year=2030), "every 5 minutes, every day, in year 2030, UTC"),
        (Every(60, start="2030-01-01T00:00:30Z"), "every minute, from 2030-01-01 00:00:30 UTC"),
        (Cron("@hourly", end="2030-01-01T00:00Z"), "every hour, until 2030-01-01 00:00:00 UTC"),
        (Cron("15 */20 * * * *"), "every minute at :15 in minute 0, 20 and 40, every day, UTC"),
        (Cron("5,20 * * * * *"), "every minute at :05 and :20, every day, UTC"),
        (Cron("0 9 1-31 6 1"), "at 09:00, every day in June, UTC"),
        (Cron("0 9 * * 1,3,5"), "at 09:00, on Mondays, Wednesdays and Fridays, UTC"),
        (Cron(hour=9, week="1-10"), "at 09:00, every day, in ISO week 1 to 10, UTC"),
        (Cron(hour=9, week="1,3,5-9"), "at 09:00, every day, in ISO week 1, 3 and 5 to 9, UTC"),
    ],
    ids=str,
)
def test_explanation_matches_the_schedule(schedule: Schedule, expected: str) -> None:
    assert explain_schedule(schedule) == expected
