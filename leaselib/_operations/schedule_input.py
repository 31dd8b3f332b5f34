"""Interpret what an operator types as a job's new schedule. The CLI, the dashboard and `reschedule` share this.

Text such as `2h` is ambiguous. For a one-off, it is a time, and for a recurring job, an interval. To turn one kind of
job into the other, the operator must be explicit, with `every`, `at`, `in` or a cron expression.
"""

import re
from contextlib import suppress
from datetime import datetime, tzinfo

from leaselib._util.timeparse import parse_time
from leaselib._util.validation import clean_text
from leaselib.errors import ConfigurationError
from leaselib.schedules import At, Cron, Schedule
from leaselib.schedules._typed import parse_interval, parse_typed_schedule

MIN_CRON_FIELDS = 5


def parse_moment(text: str, now: datetime, zone: str = "") -> At:
    """Parse `now`, or anything that `parse_time` accepts, with an optional `at`."""
    typed = re.sub(r"^at\s+", "", clean_text(text), flags=re.IGNORECASE)
    return At(now if typed.lower() == "now" else parse_time(typed, now, zone=zone))


def parse_schedule_input(text: str, now: datetime, *, is_one_off: bool, zone: str = "") -> Schedule:
    """Parse a time, an interval or a cron expression for a job that currently is, or is not, a one-off.

    `zone` is the default zone of a time, as in `parse_time`.

    Raises:
        ConfigurationError: The text is none of these, or could mean either for a job that repeats.
    """
    typed = " ".join(clean_text(text).split())
    if typed.lower().startswith(("at ", "in ")):
        return parse_moment(typed, now, zone)
    if typed.lower().startswith(("every ", "cron ", "@")):
        return parse_typed_schedule(typed)
    try:
        moment = parse_moment(typed, now, zone)
    except ConfigurationError:
        if is_one_off and len(typed.split()) < MIN_CRON_FIELDS:
            raise  # It cannot be a cron expression, so it was meant as a time.
        return parse_typed_schedule(typed)
    if is_one_off:
        return moment
    if ":" not in typed:  # A time of day such as `09:00:00` is not taken for an interval.
        with suppress(ConfigurationError):
            return parse_interval(typed)
    raise ConfigurationError(
        f"{typed!r:.100} is a time, but the job repeats. Write {'at ' + typed!r:.110} to run it only once, or give "
        "an interval such as 'every 2h' or a cron expression such as '0 9 * * *'."
    )


def with_fallback_zone(schedule: Schedule | str | None, tz: str | tzinfo) -> Schedule | str | None:
    """Give a cron schedule or expression the zone that applies if neither it nor its job has one."""
    parsed = schedule
    if isinstance(schedule, str):
        with suppress(ConfigurationError):  # The text may be a time, which only `parse_schedule_input` can tell.
            parsed = parse_typed_schedule(schedule)
    return parsed._with_default_zone(tz, is_fallback=True) if isinstance(parsed, Cron) else schedule
