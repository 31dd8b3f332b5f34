"""Formatting text, durations and times for display."""

import unicodedata
from datetime import timedelta

import pytest
from hypothesis import given
from hypothesis import strategies as st

from leaselib._util.clock import from_ms
from leaselib._util.formatting import escape, format_duration, format_time


@pytest.mark.slow
@given(st.text())
def test_escape_changes_only_unprintable_text(text):
    assert all(char.isprintable() or unicodedata.category(char) == "Zs" for char in escape(text))
    if text.isprintable():
        assert escape(text) == text


@pytest.mark.parametrize(
    ("seconds", "text"),
    [
        (-1, "0.0 s"),
        (0.04, "0.0 s"),
        (9.94, "9.9 s"),
        (9.96, "9 s"),
        (119, "119 s"),
        (120, "2 min"),
        (7199, "119 min"),
        (7200, "2 h"),
        (172_800, "2 d"),
        (1e11, "1157407 d"),
    ],
)
def test_duration_uses_largest_suitable_unit(seconds, text):
    assert format_duration(seconds) == text


def test_time_omits_current_date_and_zero_milliseconds():
    now = from_ms(1_800_000_000_000)
    assert format_time(now, now) == "08:00:00Z"
    assert format_time(now - timedelta(days=1, milliseconds=5), now) == "2027-01-14 07:59:59.995Z"
