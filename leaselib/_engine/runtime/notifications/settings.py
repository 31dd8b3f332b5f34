"""Internal timeouts of the threads that notify. Tests replace them."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class NotificationSettings:
    """The part of `RuntimeSettings` that events, alerts and pings use.

    Attributes:
        max_sleep_ms: Longest uninterrupted wait. Waits do not count system suspend, so threads re-read the clock.
        ping_timeout_s: Timeout of one ping request.
        ping_retry_delays_s: Delay before each retry of a ping.
        ping_closing_delay_s: Delay before a retry while `stop()` is waiting.
    """

    max_sleep_ms: int = 60_000
    ping_timeout_s: float = 10.0
    ping_retry_delays_s: tuple[float, ...] = (0.5, 2.0, 8.0)
    ping_closing_delay_s: float = 0.1


DEFAULT_SETTINGS = NotificationSettings()
