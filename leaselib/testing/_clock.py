"""Virtual time."""

from __future__ import annotations

from datetime import datetime, timezone

from leaselib._util.clock import to_ms
from leaselib.errors import ConfigurationError

DEFAULT_START = datetime(2026, 1, 1, tzinfo=timezone.utc)


class VirtualClock:
    """A clock that moves only when `now_ms`, in milliseconds since the epoch, is assigned."""

    def __init__(self, now_ms: int) -> None:
        self.now_ms = now_ms

    def boot_ms(self) -> int:
        return self.now_ms

    def wall_ms(self) -> int:
        return self.now_ms


def instant_ms(argument: str, value: object) -> int:
    """Convert an aware datetime to milliseconds since the epoch, or raise ConfigurationError."""
    if not isinstance(value, datetime) or value.utcoffset() is None:
        raise ConfigurationError(
            f"{argument} must be an aware datetime, such as datetime(2026, 1, 31, tzinfo=timezone.utc), got "
            f"{value!r:.100}."
        )
    return to_ms(value)
