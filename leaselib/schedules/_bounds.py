"""The `start` and `end` of a schedule."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime, tzinfo

from leaselib._util.clock import from_ms
from leaselib.errors import ConfigurationError
from leaselib.schedules._base import Schedule
from leaselib.schedules._instants import Instant, explain_instant, format_instant, instant_ms


@dataclass(frozen=True)
class Bounds:
    """The period in which a schedule has slots. Both ends are inclusive, and None means unlimited."""

    start_ms: int | None = None
    end_ms: int | None = None

    @classmethod
    def parse(cls, start: Instant | None, end: Instant | None, zone: tzinfo | None) -> Bounds:
        """Validate the `start` and `end` arguments, or raise ConfigurationError."""
        start_ms = None if start is None else instant_ms("start", start, zone)
        end_ms = None if end is None else instant_ms("end", end, zone)
        if start_ms is not None and end_ms is not None and end_ms < start_ms:
            raise ConfigurationError(
                f"end ({format_instant(end_ms)}) is before start ({format_instant(start_ms)}). Swap or correct them."
            )
        return cls(start_ms, end_ms)

    def not_before_start(self, at_ms: int) -> int:
        """Return the time from which to search forward."""
        return at_ms if self.start_ms is None else max(at_ms, self.start_ms)

    def not_after_end(self, at_ms: int) -> int:
        """Return the time from which to search backward."""
        return at_ms if self.end_ms is None else min(at_ms, self.end_ms)

    def keep(self, slot_ms: int) -> int | None:
        """Return the slot if it is within the bounds, and otherwise None."""
        return slot_ms if self.not_before_start(slot_ms) == self.not_after_end(slot_ms) else None

    def describe(self) -> str:
        """Return the suffix for `Schedule.describe()`. It is empty without bounds."""
        return "".join(f" {word} {format_instant(at_ms)}" for word, at_ms in self._limits())

    def explain(self) -> str:
        """Return the suffix for an explanation in plain English."""
        return "".join(f", {word} {explain_instant(at_ms)}" for word, at_ms in self._limits())

    def _limits(self) -> list[tuple[str, int]]:
        limits = {"from": self.start_ms, "until": self.end_ms}
        return [(word, at_ms) for word, at_ms in limits.items() if at_ms is not None]


class BoundedSchedule(Schedule):
    """A recurring schedule that takes `start` and `end`."""

    _bounds: Bounds = Bounds()

    @property
    def start(self) -> datetime | None:
        """The earliest time at which the schedule can be due, in UTC, if it has one."""
        return None if self._bounds.start_ms is None else from_ms(self._bounds.start_ms)

    @property
    def end(self) -> datetime | None:
        """The latest time at which the schedule can be due, in UTC, if it has one."""
        return None if self._bounds.end_ms is None else from_ms(self._bounds.end_ms)
