"""Parsing the durations and times that operators type."""

import time
from datetime import datetime, timedelta, timezone

import pytest

from leaselib import (
    ConfigurationError,
)
from leaselib._util.timeparse import parse_duration, parse_time
from tests.support.cli import HOSTILE_TEXT

NOW = datetime(2026, 12, 22, 12, tzinfo=timezone.utc)


@pytest.fixture
def local_zone_is_paris(monkeypatch):
    with monkeypatch.context() as patch:
        patch.setenv("TZ", "Europe/Paris")
        time.tzset()
        yield
    time.tzset()


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        ("2h", 7200),
        ("5min", 300),
        ("5 min", 300),
        ("1h30min", 5400),
        ("1 hour 30 mins", 5400),
        ("1.5h", 5400),
        ("90S", 90),
        ("2 weeks", 1_209_600),
        ("1d", 86_400),
        ("2m", 120),
        ("500ms", 0.5),
        ("1s 20 milliseconds", 1.02),
    ],
)
def test_valid_duration(text, seconds):
    assert parse_duration(text) == timedelta(seconds=seconds)


@pytest.mark.parametrize("text", ["", "5", "min", "h2", "0s", "2 moons", "-2h", "2h!", "9" * 400 + "h", HOSTILE_TEXT])
def test_invalid_duration_returns_none(text):
    assert parse_duration(text) is None


@pytest.mark.usefixtures("local_zone_is_paris")
@pytest.mark.parametrize(
    ("text", "utc"),
    [
        ("2h", "2026-12-22 14:00"),
        ("18:00", "2026-12-22 17:00"),
        ("13:00", "2026-12-23 12:00"),  # The current time of day means tomorrow.
        ("8:00", "2026-12-23 07:00"),
        ("18:00Z", "2026-12-22 18:00"),
        ("18:00+05:00", "2026-12-22 13:00"),
        ("2026-12-24 08:00", "2026-12-24 07:00"),
        ("2026-07-24 8:00:30", "2026-07-24 06:00:30"),
        ("2026-12-24T08:00:00.000Z", "2026-12-24 08:00"),
        ("2026-12-24", "2026-12-23 23:00"),
    ],
)
def test_time_is_local_unless_it_has_an_offset(text, utc):
    assert parse_time(text, NOW) == datetime.fromisoformat(utc).replace(tzinfo=timezone.utc)


@pytest.mark.parametrize(
    "text",
    ["", "tomorrow", "18", "25:00", "2026-13-01", "9999-12-31 23:59-05:00", "0001-01-01 00:00+05:00", HOSTILE_TEXT],
)
def test_invalid_time_error_gives_examples(text):
    with pytest.raises(ConfigurationError, match="Examples: '2026-12-24 08:00', 18:00"):
        parse_time(text, NOW)
