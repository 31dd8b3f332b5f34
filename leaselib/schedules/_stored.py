"""Rebuild a schedule from the text that stores keep."""

from __future__ import annotations

import re

from leaselib.errors import ConfigurationError
from leaselib.schedules._at import At
from leaselib.schedules._base import Schedule
from leaselib.schedules._cron import Cron
from leaselib.schedules._every import UNITS_MS, Every
from leaselib.schedules._instants import INSTANT_PATTERN

_AT = re.compile(f"at ({INSTANT_PATTERN})")
_EVERY = re.compile(r"every (\d{1,18}) (\w+)")
_CRON = re.compile(r"cron '([^']*)' (\S+)")


def parse_schedule(text: str) -> Schedule:
    """Rebuild a schedule from its description.

    Args:
        text: The result of `Schedule.describe()`.

    Returns:
        An equal schedule.

    Raises:
        ConfigurationError: The text does not describe a built-in schedule.
    """
    if at := _AT.fullmatch(text):
        return At(at[1])
    if (every := _EVERY.fullmatch(text)) and every[2] in UNITS_MS:
        return Every(int(every[1]) * UNITS_MS[every[2]] / 1000)
    if cron := _CRON.fullmatch(text):
        return Cron(cron[1], cron[2])
    raise ConfigurationError(f"Cannot read the stored schedule {text!r:.200}. Expected text such as 'every 5 min'.")
