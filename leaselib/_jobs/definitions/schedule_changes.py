"""Notice that a new schedule leaves a day, week or month without its slot, or gives it two.

A new schedule applies from the moment of the change, as in cron. Moving a daily report from 14:00 to 10:00 at noon
therefore drops that day's report. No slot is listed as lost, because none was ever due. These functions only warn.
"""

from datetime import date, datetime, time, timedelta, tzinfo
from typing import Literal, NamedTuple

from leaselib._jobs.definitions.slots import read_schedule
from leaselib._leases.records import JobState
from leaselib._util.clock import from_ms, to_ms
from leaselib._util.formatting import format_iso
from leaselib._util.suggestions import suggest_command
from leaselib.schedules import At, Schedule

Unit = Literal["month", "week", "day"]
_PAUSE_MARGIN_MS = 60_000
"""A slot exactly at the end of a pause runs, so the suggested pause ends a little later."""
_NIGHT = timedelta(hours=6)
"""A slot that moves across midnight by no more than this, as from 23:00 to 01:00, stays in the same night."""


class _Period(NamedTuple):
    """A calendar day, a week from Monday, or a month. It has no time zone, like the date on a report."""

    first: date
    following: date

    @classmethod
    def around(cls, time_ms: int, unit: Unit, zone: tzinfo) -> _Period:
        day = from_ms(time_ms).astimezone(zone).date()
        if unit == "month":
            first = day.replace(day=1)
            return cls(first, (first + timedelta(days=31)).replace(day=1))
        if unit == "week":
            monday = day - timedelta(days=day.weekday())
            return cls(monday, monday + timedelta(weeks=1))
        return cls(day, day + timedelta(days=1))

    def count_slots(self, schedule: Schedule) -> int:
        """Return how many slots a schedule has in this period of its own zone: 0, 1, or 2 for any more."""
        start_ms, end_ms = (to_ms(datetime.combine(day, time(), schedule.tz)) for day in self)
        return schedule.count_ms(start_ms, end_ms - 1, 2)

    def describe(self, unit: Unit) -> str:
        if unit == "month":
            return f"the month {self.first:%Y-%m}"
        return f"the week of {self.first}" if unit == "week" else f"the day {self.first}"


def describe_uneven_period(state: JobState, old_text: str | None, new_text: str | None, now_ms: int) -> str | None:
    """Return a warning if replacing a job's schedule now leaves a period without a run, or gives it two.

    There is no warning for a job that has not run yet or is paused, for a one-off or for a custom schedule.
    """
    if old_text == new_text or state.newest is None or state.facts.active_pause(now_ms):
        return None
    old, new = read_schedule(old_text), read_schedule(new_text)
    if old is None or new is None or isinstance(old, At) or isinstance(new, At):
        return None
    last_ms, next_ms = _last_slot_ms(state, old, now_ms), new.next_ms(now_ms)
    if last_ms is None or next_ms is None:
        return None
    slots = f"The last slot was {_local(last_ms, old)}, and the next is {_local(next_ms, new)}."

    if (shared := _shared_period(old, last_ms, new, next_ms)) is not None:
        unit, period = shared
        if period.count_slots(old) == period.count_slots(new) == 1:
            pause = suggest_command("pause", state.job, until=format_iso(from_ms(next_ms + _PAUSE_MARGIN_MS)))
            return f"The new schedule gives {period.describe(unit)} a second run. {slots} To skip that, use {pause}."

    # Look for a period without a run. After a move from 14:00 to 10:00 at noon, `dropped_ms` is 14:00, which no longer
    # applies. `passed_ms` is 10:00, which had passed before the change.
    dropped_ms, passed_ms = old.next_ms(now_ms), new.latest_ms(now_ms)
    if dropped_ms is None or passed_ms is None:
        return None
    if (shared := _shared_period(old, dropped_ms, new, passed_ms)) is not None:
        unit, period = shared
        has_run = _Period.around(max(last_ms, state.newest.original_ms), unit, old.tz) >= period
        will_run = _Period.around(next_ms, unit, new.tz) == period or passed_ms == state.facts.due_ms
        if not has_run and not will_run:
            return (
                f"The new schedule leaves {period.describe(unit)} without a run. {slots} To make up for it, use "
                f"{suggest_command('run', state.job)}."
            )
    return None


def _last_slot_ms(state: JobState, old: Schedule, now_ms: int) -> int | None:
    """Return the latest scheduled slot that has started.

    `state` lacks the history. If the newest run is manual, assume that the old schedule's last slot before it ran.
    """
    newest = state.newest
    if newest is None:
        return None
    if not newest.was_requested:
        return newest.slot_ms
    facts = state.facts
    in_force_since_ms = max(facts.since_ms or 0, facts.override.since_ms if facts.override else 0)
    slot_ms = old.latest_ms(min(now_ms, newest.slot_ms))
    return slot_ms if slot_ms is not None and slot_ms >= in_force_since_ms else None


def _shared_period(old: Schedule, old_ms: int, new: Schedule, new_ms: int) -> tuple[Unit, _Period] | None:
    """Return the day, week or month whose work both slots would do, or None if they belong to different periods."""
    unit = _unit_of(old, old_ms, new, new_ms)
    period = _Period.around(old_ms, unit, old.tz)
    if period != _Period.around(new_ms, unit, new.tz):
        return None
    # Slots at opposite ends of a day or week do different work. For example, 01:00 and 23:00 of one date belong to
    # different nights. So the slots share no period if their distance is within `_NIGHT` of the period's length. Months
    # are exempt: a monthly job usually works on the month of its `ctx.slot`, so the 1st and the 31st do the same work.
    apart = timedelta(milliseconds=abs(old_ms - new_ms))
    if unit != "month" and apart >= period.following - period.first - _NIGHT:
        return None
    # The slots must also share the period when both are read in one zone. For example, 23:00 in London on a month's
    # last day is 08:00 on the 1st in Tokyo. Rewriting the schedule that way moves no slot, so it must not warn.
    for zone in (old.tz, new.tz):
        if _Period.around(old_ms, unit, zone) == _Period.around(new_ms, unit, zone):
            return unit, period
    return None


def _unit_of(old: Schedule, old_ms: int, new: Schedule, new_ms: int) -> Unit:
    """Return the longest kind of period in which each of the two slots is its schedule's only one, or else a day."""
    units: tuple[Unit, ...] = ("month", "week")
    for unit in units:
        old_count = _Period.around(old_ms, unit, old.tz).count_slots(old)
        if old_count == _Period.around(new_ms, unit, new.tz).count_slots(new) == 1:
            return unit
    return "day"


def _local(slot_ms: int, schedule: Schedule) -> str:
    return f"{from_ms(slot_ms).astimezone(schedule.tz):%Y-%m-%d %H:%M %Z}"
