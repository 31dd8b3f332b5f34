"""Read a handler's `rate`, such as `14/s`."""

import re

from leaselib._util.formatting import short_repr
from leaselib._util.parsing import ParseError, normalize, parse_duration, parse_number
from leaselib._util.validation import MAX_DURATION_MS, explain
from leaselib.errors import ConfigurationError

LATE_START_MS = 20
"""A start that is this late does not delay the next one, so that the time for a claim does not lower the rate."""
MARGIN_MS = 65
"""Added to the period, because calls reach a provider less evenly than they start."""
MAX_COUNT = 10**9

_RATE = re.compile(r"(\S+?) ?(?:/| per ) ?(.+)", re.IGNORECASE)


def start_gap_ms(rate: object) -> float:
    """Return the time between two starts with which no period has more than `rate` allows, or 0 without a rate."""
    if rate is None:
        return 0
    try:
        if not isinstance(rate, str) or not (match := _RATE.fullmatch(normalize(rate))):
            raise ParseError
        count, period = _parse_count(match[1]), match[2]
        period_ms = parse_duration(f"1{period}" if period.isalpha() else period).total_seconds() * 1000
        if count <= 0 or period_ms < 1000:
            raise ParseError
        if count > MAX_COUNT or period_ms / count > MAX_DURATION_MS:
            raise ParseError(f"The limits are {MAX_COUNT:,} starts in a period, and 100 years between two starts.")
    except ParseError as error:
        raise ConfigurationError(
            f"rate must be a positive number of starts in a period of a second or more, got {short_repr(rate)}."
            f"{explain(error)} Example: rate='14/s', rate='100/min', rate='1000/hour' or rate='50/10s'"
        ) from None
    return (period_ms + LATE_START_MS + MARGIN_MS) / count


def _parse_count(text: str) -> float:
    """Parse a number that may have commas between its thousands, as providers write their quotas."""
    if re.fullmatch(r"[1-9]\d{0,2}\.\d\d0", text):  # Refuse 1.500, whose dot may separate thousands.
        raise ParseError(f"The dot is ambiguous; write {text.replace('.', '')} or {float(text):g}.")
    has_thousands = re.fullmatch(r"[1-9]\d{0,2}(?:,\d{3})+", text)
    return float(parse_number(text.replace(",", "") if has_thousands else text))
