"""Parse a schedule as an operator types it."""

from contextlib import suppress
from datetime import timedelta

from leaselib._util.clock import MILLISECOND
from leaselib._util.parsing import MAX_TEXT_LENGTH, ParseError, is_number, normalize, parse_duration
from leaselib._util.validation import MAX_DURATION_MS, clean_text, explain
from leaselib.errors import ConfigurationError
from leaselib.schedules._base import Schedule
from leaselib.schedules._cron import Cron
from leaselib.schedules._every import Every
from leaselib.schedules._stored import parse_schedule
from leaselib.schedules._zones import resolve_zone

CRON_FIELD_COUNTS = (5, 6)
EXAMPLES = "Examples: 'every 5 min', '0 6 * * 1-5', '@daily Europe/Paris'."


def parse_interval(text: str) -> Every:
    """Parse an interval such as `5min`, `every hour` or `every 1h30min`, or raise ConfigurationError."""
    try:
        typed = normalize(clean_text(text))
        if typed.lower().startswith("every "):
            typed = typed.partition(" ")[2]
            if typed.isalpha():
                typed = f"1 {typed}"
        if is_number(typed):  # An operator who meant minutes would run the job 60 times too often.
            raise ParseError(f"The number {typed} has no unit.")
        interval = parse_duration(typed)
        if interval < MILLISECOND or interval % MILLISECOND:
            raise ParseError("It must be a whole number of milliseconds, and more than zero.")
        if interval > timedelta(milliseconds=MAX_DURATION_MS):
            raise ParseError("The limit is 100 years.")
    except ParseError as error:
        raise ConfigurationError(
            f"Cannot parse {text!r:.100} as an interval.{explain(error)} Examples: 30s, 1h30min."
        ) from None
    return Every(interval)


def parse_typed_schedule(text: str) -> Schedule:
    """Parse an interval, a cron expression with an optional time zone, or a schedule's description.

    Raises:
        ConfigurationError: The text is none of these.
    """
    text = " ".join(clean_text(text).split())
    if text.startswith(("cron ", "at ")) or " until " in text or " from " in text:
        return parse_schedule(text)  # The text can only be a description, so report this parser's error.
    with suppress(ConfigurationError):  # Other text may be a description too, such as `every 5 min`.
        return parse_schedule(text)
    if _looks_like_interval(text):
        return parse_interval(text)
    return _parse_cron(text)


def _parse_cron(text: str) -> Cron:
    """Parse a cron expression with an optional zone. Replace those errors of `Cron` whose advice is Python code."""
    with suppress(ConfigurationError):
        return Cron(text)
    problem = f"Cannot parse {text!r:.100} as an interval or a cron expression, which has five fields."
    expression, _, zone = text.rpartition(" ")
    if zone[:1].isalpha() and _has_cron_shape(expression):
        try:
            resolve_zone(zone)
        except ConfigurationError:
            problem = f"{zone!r:.100} is not a time zone name."
        else:
            return Cron(expression, zone)
    elif _has_cron_shape(text):
        return Cron(text)  # This raises the error that names the invalid field.
    raise ConfigurationError(f"{problem} {EXAMPLES}")


def _has_cron_shape(text: str) -> bool:
    count = len(text.split())
    return count in CRON_FIELD_COUNTS or (count == 1 and text.startswith("@"))


def _looks_like_interval(text: str) -> bool:
    if text.lower().startswith("every "):
        return True
    try:
        parse_duration(text)
    except ParseError as error:
        # If the error has a message, such as about an unknown unit, treat the text as an interval. The operator then
        # sees that message, instead of a complaint about the number of cron fields. But leave oversized text, or more
        # than two words, to the cron parser.
        return bool(str(error)) and len(text) <= MAX_TEXT_LENGTH and len(text.split()) <= 2
    return True
