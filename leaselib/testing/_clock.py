"""Virtual time."""

from datetime import UTC, datetime

DEFAULT_START = datetime(2026, 1, 1, tzinfo=UTC)


class VirtualClock:
    """A clock that moves only when `now_ms`, in milliseconds since the epoch, is assigned."""

    def __init__(self, now_ms: int) -> None:
        self.now_ms = now_ms

    def boot_ms(self) -> int:
        return self.now_ms

    def wall_ms(self) -> int:
        return self.now_ms
