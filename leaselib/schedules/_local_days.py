"""The slots of an interval of whole days that keeps its local time."""

from __future__ import annotations

from bisect import bisect_left
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone, tzinfo
from zoneinfo import ZoneInfo

from leaselib._util.clock import from_ms, to_ms
from leaselib.schedules._base import END_MS

DAY_MS = 86_400_000


@dataclass(frozen=True)
class LocalDays:
    """A local time that recurs every few days. The slots are numbered from 0.

    As in a cron schedule, a time that daylight saving time skips is due at the end of the gap, and a time that it
    repeats is due only the first time.

    Attributes:
        first: The local time of the first slot, without a zone.
    """

    first: datetime
    days: int
    zone: ZoneInfo | timezone

    def local_time(self, number: int) -> datetime:
        """Return the local time that a slot represents."""
        return self.first + timedelta(days=number * self.days)

    def slot_ms(self, number: int) -> int:
        """Return a slot, or END_MS if it is beyond the supported years."""
        if self._estimate_ms(number) >= END_MS + 2 * DAY_MS:
            return END_MS
        local = self.local_time(number)
        usual_ms, second_reading_ms = (to_ms(local.replace(tzinfo=self.zone, fold=fold)) for fold in (0, 1))
        if usual_ms <= second_reading_ms:
            return min(usual_ms, END_MS)
        around_gap = range(second_reading_ms, usual_ms)
        return around_gap.start + bisect_left(around_gap, local, key=lambda at_ms: clock_time(at_ms, self.zone))

    def count_until(self, at_ms: int) -> int:
        """Return the number of slots at or before a time, which is also the number of the next slot."""
        at_ms = min(at_ms, END_MS - 1)
        # A UTC offset is less than a day, so this starts at or just below the result.
        count = max(0, (at_ms - DAY_MS - self._estimate_ms(0)) // (self.days * DAY_MS))
        while self.slot_ms(count) <= at_ms:
            count += 1
        return count

    def format(self, number: int, separator: str = "T") -> str:
        """Return a slot's local time and zone. The result is stored, so the format must never change."""
        local = self.local_time(number)
        return f"{local.isoformat(separator, 'milliseconds' if local.microsecond else 'seconds')} {self.zone}"

    def _estimate_ms(self, number: int) -> int:
        """Return a slot as if the zone were UTC."""
        return to_ms(self.first.replace(tzinfo=timezone.utc)) + number * self.days * DAY_MS


def clock_time(at_ms: int, zone: tzinfo | None) -> datetime:
    """Return what the clock shows in a zone."""
    return from_ms(at_ms).astimezone(zone).replace(tzinfo=None, fold=0)
