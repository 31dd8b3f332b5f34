"""The constants of the lease rules. The Lua and SQL implementations must use the same values."""

LATE_TOLERANCE_MS = 10_000
"""How far a claim may exceed its allowed lateness, to cover its time in transit (rule 6)."""

EARLY_MS = 1_000
"""How far a slot may be ahead of the store's clock and still start."""

TRIM_MARGIN_MS = 60_000
"""How long a run is kept after the last moment at which a claim for it could be accepted."""

TRIM_BATCH = 16
"""The maximum number of runs that one claim trims, which keeps its cost independent of the history size."""

MAX_KEPT_FAILURES = 100
"""How many of a job's most recent unsuccessful runs are exempt from trimming, unless `history_size` is smaller."""

MAX_PAST_ATTEMPTS = 20
"""The maximum number of earlier attempts stored with a run. The oldest are dropped first."""

MAX_RUNNING = 1_000
"""The maximum number of unfinished runs that one claim inspects. Any others are assumed to be live."""

MIN_GAP_MS = 60_000
"""A deleted slot at most this far after the watermark extends the last range in the job's record (see `rules.jobs`).

Extending the last range only raises the watermark, so a frequent job does not rewrite its metadata at each trim.
"""

MIN_ENTRY_AGE_MS = 120_000
"""Younger entries are never evicted from the entry table, because an instance may not have read them yet."""

MIN_TIME_MS = -62_135_596_800_000
"""The start of year 1. No slot is earlier."""

MAX_TIME_MS = 253_402_300_800_000
"""The end of year 9999. Every slot is earlier."""


def horizon_ms(now_ms: int) -> int:
    """Return the *horizon*, the latest slot that may start now. It is just ahead of the store's clock.

    If a past event has a time beyond the horizon, the store's clock was set back. Most rules ignore such times, so that
    they do not block the job until the clock catches up.
    """
    return now_ms + EARLY_MS
