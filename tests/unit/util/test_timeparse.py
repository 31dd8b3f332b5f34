"""Parsing the times that operators type."""

import time
from datetime import UTC, datetime, timedelta

import pytest
from hypothesis import given, seed
from hypothesis import strategies as st

from leaselib import (
    ConfigurationError,
)
from leaselib._util.formatting import format_iso, format_time
from leaselib._util.parsing import ParseError
from leaselib._util.timeparse import parse_datetime, parse_time, to_datetime
from tests.support.operators.cli import HOSTILE_TEXT

NOW = datetime(2026, 12, 22, 12, tzinfo=UTC)


@pytest.fixture
def local_zone_is_paris(monkeypatch):
    with monkeypatch.context() as patch:
        patch.setenv("TZ", "Europe/Paris")
        time.tzset()
        yield
    time.tzset()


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
        ("in 2h", "2026-12-22 14:00"),
        ("+PT2H", "2026-12-22 14:00"),
        ("2 hours from now", "2026-12-22 14:00"),
        ("9am", "2026-12-23 08:00"),
        ("6:30 P.M.", "2026-12-22 17:30"),
        ("12am", "2026-12-22 23:00"),
        ("12pm utc", "2026-12-23 12:00"),
        ("tomorrow at noon", "2026-12-23 11:00"),
        ("9am America/New_York", "2026-12-22 14:00"),
        ("18:00 UTC-05:00", "2026-12-22 23:00"),
        ("2026-12-24T08:00-05:00", "2026-12-24 13:00"),
        ("2026-12-24 08:00:00-05:00", "2026-12-24 13:00"),
        ("2026-12-24 08:00:00 -03", "2026-12-24 11:00"),
        ("2026-10-25 02:30:00 CEST", "2026-10-25 00:30"),
        ("2026-10-25 02:30:00 CET", "2026-10-25 01:30"),
        ("20261224T0800Z", "2026-12-24 08:00"),
        ("24.12.2026 8:00", "2026-12-24 07:00"),
        ("12/24/2026 8:00 AM", "2026-12-24 07:00"),
        ("Thu, 24 Dec 2026 08:00:00 GMT", "2026-12-24 08:00"),
        ("December 24th, 2026 at 8am", "2026-12-24 07:00"),
        ("\ufeff'18:00'\r\n", "2026-12-22 17:00"),
    ],
)
def test_time_is_local_unless_it_has_an_offset(text, utc):
    assert parse_time(text, NOW) == datetime.fromisoformat(utc).replace(tzinfo=UTC)


@pytest.mark.parametrize(
    "text",
    ["", "tomorrow", "18", "25:00", "2026-13-01", "9999-12-31 23:59-05:00", "0001-01-01 00:00+05:00", HOSTILE_TEXT],
)
def test_invalid_time_error_gives_examples(text):
    with pytest.raises(ConfigurationError, match="Examples: '2026-12-24 08:00', 18:00"):
        parse_time(text, NOW)


@pytest.mark.usefixtures("local_zone_is_paris")
@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("18:00-20:00", "range"),
        ("22:00-06:00", "range"),
        ("9am-5pm", "range"),
        ("2026-12-24 08:00-10:00", "range"),
        ("18:00+20:00", "No time zone has the offset"),
        ("18", "number alone"),
        ("01/02/2027", "order of day and month"),
        ("18:00 EST", "abbreviations are ambiguous"),
        ("18:00 Mars/Olympus", "is unknown"),
        ("2027-03-28 02:30", "skips"),
        ("2027-10-31 02:30", "repeats"),
        ("2027-02-30", "does not exist"),
        ("Fri 2026-12-24", "is a Thursday"),
        ("13pm", "from 1 to 12"),
        ("in 1 month", "vary in length"),
        ("0s", "positive"),
        pytest.param("1h" * 500_000, "the limit is 200", id="oversized"),
    ],
)
def test_ambiguous_time_is_refused_with_the_cause(text, cause):
    with pytest.raises(ConfigurationError, match=cause):
        parse_time(text, NOW)


@seed(1)
@given(st.integers(-(10**11), 10**11) | st.integers(-(10**8), 10**8))
def test_printed_time_is_read_back(offset_ms):
    instant = NOW + timedelta(milliseconds=offset_ms)
    for text in (format_iso(instant), format_time(instant, NOW), str(instant), f"{instant:%Y-%m-%d %H:%M:%S.%f} UTC"):
        assert parse_time(text, NOW, upcoming=False) == instant


FRAGMENTS = ["2026-12-24", "9999-12-31", "0001-01-01", "18", ":", "00", "T", "Z", "+", "-", " ", "am", "in ", "h", "a/"]


@seed(1)
@given(st.text() | st.lists(st.sampled_from(FRAGMENTS), max_size=8).map("".join))
def test_any_text_gives_a_utc_time_or_a_short_error(text):
    try:
        is_valid = parse_time(text, NOW).utcoffset() == timedelta()
    except ConfigurationError as error:
        is_valid = len(str(error)) < 1000
    assert is_valid


@pytest.mark.parametrize("value", ["2h", timedelta(hours=2), NOW + timedelta(hours=2)])
def test_time_argument_may_be_text_a_timedelta_or_a_datetime(value):
    assert to_datetime("until", value, NOW) == NOW + timedelta(hours=2)


@pytest.mark.parametrize("value", [7200, NOW.replace(tzinfo=None), NOW.date(), timedelta.max])
def test_other_time_argument_is_refused(value):
    with pytest.raises(ConfigurationError, match="until must be an aware datetime"):
        to_datetime("until", value, NOW)


def test_fixed_datetime_is_naive_unless_it_names_a_zone():
    assert parse_datetime("22 Dec 2026 12pm") == NOW.replace(tzinfo=None)
    assert parse_datetime("2026-12-22 13:00 Europe/Paris") == NOW


@pytest.mark.usefixtures("local_zone_is_paris")
@pytest.mark.parametrize("text", ["18:00Z", "in 2h", "tomorrow 9am", "2026-12-22 13:00 CET", "9999-12-31T23:00-05:00"])
def test_fixed_datetime_depends_on_neither_the_clock_nor_the_machine(text):
    with pytest.raises(ParseError):
        parse_datetime(text)


@pytest.mark.parametrize("day", ["tomorrow", "2026-12-23", "Wed, 23 Dec 2026", "Dec 23rd, 2026"])
@pytest.mark.parametrize(
    "form", ["9 am {}", "at 09:00 on {}", "9a.m., {}", "9:00 UTC {}", "9am {} UTC", "10:00 Europe/Paris on {}"]
)
def test_time_of_day_may_precede_the_date(form, day):
    text = form.format(day)
    zone = " UTC" if "UTC" in text or "Paris" in text else ""
    assert parse_time(text, NOW) == parse_time(f"{day} 09:00{zone}", NOW)


@pytest.mark.parametrize("text", ["9am tomorrow 10am", "9 tomorrow", "9am UTC tomorrow Europe/Paris", "2h tomorrow"])
def test_unclear_text_before_a_date_is_refused(text):
    with pytest.raises(ConfigurationError, match="Cannot parse"):
        parse_time(text, NOW)


@pytest.mark.parametrize(("text", "microsecond"), [("2s", 0), ("1500ms", 750_000)])
def test_relative_time_keeps_fractions_only_if_the_duration_has_them(text, microsecond):
    assert parse_time(text, NOW.replace(microsecond=250_000)).microsecond == microsecond


def test_weekday_alone_is_refused_with_the_cause():
    with pytest.raises(ConfigurationError, match="A weekday needs a date"):
        parse_time("Monday 9am", NOW)
