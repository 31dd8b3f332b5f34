"""Read a handler's `rate`, such as `14/s`."""

import re
from contextlib import suppress

from leaselib._util.formatting import short_repr
from leaselib._util.validation import duration_ms
from leaselib.errors import ConfigurationError

LATE_START_MS = 20
"""A start that is this late does not delay the next one, so that the time for a claim does not lower the rate."""
MARGIN_MS = 65
"""Added to the period, because calls reach a provider less evenly than they start."""

# A number such as 1.000 is refused, because its point may separate thousands.
_COUNT = r"[0-9]{1,3}(?:[,_][0-9]{3}){1,2}|[0-9]{1,9}(?:\.[0-9]{1,2})?"
_RATE = re.compile(rf"({_COUNT}) ?(?:/| per ) ?([0-9]{{0,6}}) ?([a-z]{{1,10}})", re.IGNORECASE)


def start_gap_ms(rate: object) -> float:
    """Return the time between two starts with which no period has more than `rate` allows, or 0 without a rate."""
    if rate is None:
        return 0
    if isinstance(rate, str) and (match := _RATE.fullmatch(" ".join(rate.split()))):
        count, units, unit = float(match[1].replace(",", "")), match[2] or "1", match[3]
        may_mean_months = unit == "M"
        if count and not may_mean_months:
            with suppress(ConfigurationError):
                period_ms = duration_ms("rate", units + unit.lower(), min_ms=1_000)
                return (period_ms + LATE_START_MS + MARGIN_MS) / count
    raise ConfigurationError(
        f"rate must be a positive number of starts in a period of a second or more, got {short_repr(rate)}. "
        "Example: rate='14/s', rate='100/min', rate='1000/hour' or rate='50/10s'"
    )
