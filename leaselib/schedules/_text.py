"""Schedules from the words that `Schedule.describe` puts them into, as stores keep them."""

from __future__ import annotations

import re

from leaselib.errors import ConfigurationError
from leaselib.schedules._base import Schedule
from leaselib.schedules._cron import Cron
from leaselib.schedules._every import UNITS_MS, Every

_EVERY, _CRON = re.compile(r"every (\d{1,18}) (\w+)"), re.compile(r"cron '([^']*)' (\S+)")


def schedule_of(text: str) -> Schedule:
    """The schedule with that description.

    Raises:
        ConfigurationError: it isn't one of an interval or of a cron expression.
    """
    if (every := _EVERY.fullmatch(text)) and every[2] in UNITS_MS:
        return Every(int(every[1]) * UNITS_MS[every[2]] / 1000)
    if cron := _CRON.fullmatch(text):
        return Cron(cron[1], cron[2])
    raise ConfigurationError(f'a schedule is stored as "every 5 min" or "cron \'0 6 * * *\' UTC", not {text!r:.200}')
