"""Rebuild a schedule from the text that stores keep."""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import datetime, timedelta
from typing import Any

from leaselib.errors import ConfigurationError
from leaselib.schedules._at import At
from leaselib.schedules._base import Schedule
from leaselib.schedules._calendar import FIELDS, split_fields
from leaselib.schedules._cron import Cron
from leaselib.schedules._every import UNITS_MS, Every
from leaselib.schedules._instants import INSTANT_PATTERN, LOCAL_TIME_PATTERN

_AT = re.compile(f"at ({INSTANT_PATTERN})")
_END = f"(?: until (?P<end>{INSTANT_PATTERN}))?"
_BOUNDS = f"(?: from (?P<start>{INSTANT_PATTERN}))?{_END}"
_EVERY = re.compile(rf"every (\d{{1,18}}) ({'|'.join(UNITS_MS)}){_BOUNDS}")
_EVERY_LOCAL = re.compile(rf"every (\d{{1,9}}) d from (?P<start>{LOCAL_TIME_PATTERN}) (?P<tz>\S+){_END}")
_CRON = re.compile(rf"cron '([^']*)' (\S+){_BOUNDS}")
_CALENDAR = re.compile(rf"cron ((?:(?:{'|'.join(FIELDS)})=\S+ ){{1,8}})([^\s=]+){_BOUNDS}")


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
        with suppress(ValueError):  # Every one-off passes through here, and the general parser is much slower.
            return At(datetime.fromisoformat(at[1][:-1] + "+00:00"))
    if every := _EVERY.fullmatch(text):
        with suppress(OverflowError):
            interval = timedelta(milliseconds=int(every[1]) * UNITS_MS[every[2]])
            return Every(interval, start=every["start"], end=every["end"])
    if every := _EVERY_LOCAL.fullmatch(text):
        return Every(days=int(every[1]), start=every["start"], end=every["end"], tz=every["tz"], local_time=True)
    if cron := _CRON.fullmatch(text):
        return Cron(cron[1], cron[2], start=cron["start"], end=cron["end"])
    if cron := _CALENDAR.fullmatch(text):
        fields: dict[str, Any] = split_fields(cron[1])
        return Cron(**fields, tz=cron[2], start=cron["start"], end=cron["end"])
    raise ConfigurationError(f"Cannot read the stored schedule {text!r:.200}. Expected text such as 'every 5 min'.")
