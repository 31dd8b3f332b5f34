"""Parsing of cron text: accepted expressions and their slots, rejected expressions and their errors."""

from contextlib import suppress
from datetime import UTC, datetime

import pytest
from hypothesis import given, seed
from hypothesis import strategies as st

from leaselib.errors import ConfigurationError
from leaselib.schedules import Cron
from leaselib.schedules._cron_parse import parse
from tests.support.work import at_most_calls
from tests.unit.schedules import cron_oracle

UTC = UTC

LAYOUT_HINT = (
    "Expected five fields (minute, hour, day of month, month, day of week), such as '0 6 * * *', six with seconds"
)
# Keyed by text that the error must contain.
REFUSED = {
    LAYOUT_HINT: [
        "", "   ", "* * * *", "5", "0 6 * * *\n0 7 * * *", "0 0 12 * * 1 2026", "@reboot", "@every 5m", "@every_minute",
        "@noon", "@", "@daily 5", "CRON_TZ=Europe/Paris 0 6 * * *", "TZ=Europe/Paris 0 6 * * *",
    ],
    "Use values from 0 to 59, such as 1,3,5": [
        "60 * * * *", "60 0 0 * * *", "MON * * * *", "JUL-5 * * * *", "R R * * *", "5,H * * * *", "L * * * *",
        "x * * * *", "1,,2 * * * *", "5- * * * *", "-5 * * * *", "*-5 * * * *", "*5 * * * *", "*/-5 * * * *",
        "1/2/3 * * * *", "1-2-3 * * * *", "1_5 * * * *", "1.5 * * * *", "5\x00 * * * *", "\u00b2 * * * *",
        "0-0 * * * *", "59/15 * * * *", "59/15 * * * * *", "*/0 * * * *", "*/61 * * * *", "0-30/61 * * * *",
        "*/90 * * * * *", "*/ * * * *", "? 6 * * *",
    ],
    "Use values from 0 to 23": ["0 20-4/3 * * *"],
    "Use values from 1 to 31, such as 1,3,5, a range 1-5, steps */2 or 1-5/2, or *. L is the last day": [
        "0 0 0 * *", "0 0 32 * *", "0 0 1-32 * *", "0 0 15W * *", "0 0 W15 * *", "0 0 LW * *", "0 0 1,15w * *",
        "0 0 L-3 * *", "0 0 L5 * *", "0 0 5#2 * *", "0 0 L/2 * *",
    ],
    "Use values from 1 to 12 or JAN to DEC": [
        "0 0 1 0 *", "0 0 1 13 *", "0 0 * FOO *", "0 0 1 JUL-L *", "0 0 * NOV-FEB/2 *",
    ],
    "Use values from 0 to 7 or SUN to SAT": [
        "0 0 * * 8", "0 0 * * JAN", "0 0 * * 1-L", "0 0 * * */8", "0 0 * * SUN-SUN", "0 0 * * 7-7", "0 0 * * SAT/2",
        "0 0 * * 7/2", "0 0 * * FRI-TUE/2", "0 6 * * * 😀",
        "0 0 * * 1/3", "0 0 * * 0,MON/3",  # cron programs differ in whether 7 follows
    ],
    "L5 for the last Friday of the month and 5#2 for the second": [
        "0 0 * * 5L", "0 0 * * LFRI", "0 0 * * L", "0 0 * * L8", "0 0 * * 5#6", "0 0 * * 5#0", "0 0 * * 1-5#2",
        "0 0 * * 8#1", "0 0 * * 5#2,3", "0 0 * * 5,L5", "0 0 * * *,5#1",
    ],
    "its dates do not exist, or daylight saving time always skips its times. Use a day that exists, such as 28": [
        "0 0 30 2 *", "0 0 31 4,6,9,11 *", "0 0 30,31 FEB ?", "0 0 31 JUN */2", "0 0 */31 2 L1", "* * * 30 2 *",
    ],
}  # fmt: skip


@pytest.mark.parametrize(("message", "expression"), [(message, e) for message, texts in REFUSED.items() for e in texts])
def test_invalid_or_ambiguous_expression_is_rejected_with_advice(message: str, expression: str) -> None:
    with at_most_calls(40_000), pytest.raises(ConfigurationError) as raised:
        Cron(expression)
    assert repr(" ".join(expression.split())) in str(raised.value)
    assert message in str(raised.value)


BY_NAME = "syntax, where Sunday is 1. Write weekdays by name and omit the year"
# Text pasted from other tools, keyed by what the error must say.
PASTED = {
    f"AWS {BY_NAME}": [
        "0 6 * * ? *", "0 6 1 * ? *", "30 9 15 1 ? 2026", "0 18 ? * MON-FRI *", "0 8 ? * 2 *", "cron(0 6 * * ? *)",
    ],
    f"Quartz {BY_NAME}": [
        "0 0 6 ? * 2", "0 0 6 ? * 2-6", "0 0 6 ? * 1,3", "0 0 6 ? * 6L", "0 0 6 ? * 6#3", "0 0 6 ? * MON *",
        "0 0 6 ? * MON 2026", "0 0 6 * * ? *",
    ],
    "this is an interval": ["@every 5m", "every 5 minutes", "rate(5 minutes)", "5m", "5 minutes", "PT5M"],
    "call the function where your program starts": ["@reboot"],
    "systemd calendar syntax": [
        "*-*-* 06:00:00", "Mon *-*-* 06:00", "Mon..Fri 06:00", "Mon,Tue 6:00", "daily", "2026-*-01 06:00", "06:00",
    ],
    "'# daily' is a comment": ["0 6 * * * # daily", "0 0 6 * * 1 # daily", "0 6 * * * backup # daily"],
    "is a comment": ["# 0 6 * * *", "0 6 * * * #daily", "0 6 * * * // at six"],
    "'# at 06:00' is a comment": ["0 6 * * * # at 06:00", "@daily # at 06:00", "Mon..Fri 06:00 # at 06:00"],
    "is a comment; remove it": ["0 6 * * * // 6:00 UTC", "0 6 * * 1-5 # Mon..Fri", "0 6 * * * # was *-*-*"],
    "'-' precedes the fields": ["- 0 6 * * *", "- @daily"],
    "'cron:' precedes the fields": ["cron: '0 6 * * *'", 'cron: "0 6 * * *"'],
    "'- cron:' precedes the fields": ["- cron: '0 6 * * *'"],
    "'UTC' is a time zone": ["0 6 * * * UTC", "0 0 6 * * * UTC"],
    "'Europe/Paris' is a time zone": ["0 6 * * * Europe/Paris"],
    "is one field; write it without spaces": [
        "0 6 * * 1 - 5", "0 6 * * 1 -5", "0 6 * * MON- fri", "0 6 1, 15 * *", "0 6 1 ,15 * *", "*/ 5 * * * *",
        "* /5 * * * *", "0 0 * * 5 #2", "0 0 * * 5 # 2", "0 6 * * mon tue",
    ],
    "has a non-ASCII character": ["0 6 * * 1–5", "0 6 * * 1—5", "0 6 * * 1−5", "0 6 ＊ * *", "0 6\u200b * * *"],
    "'2026' is a year": ["0 6 * * * 2026", "0 0 6 * * * 2026", "0 6 1 1 2026"],
    "'mondays' is an invalid or ambiguous day of week": ["0 6 * * mondays", "0 0 6 * * mondays"],
    "'lundi' is an invalid or ambiguous day of week": ["0 6 * * lundi"],
    "'février' is an invalid or ambiguous month": ["0 6 1 février *"],
    "'backup' is an invalid or ambiguous day of week": ["0 6 * * * backup", "0 30 6 * MON backup -x all"],
    "If it is a command after five fields, remove it": ["0 6 * * * root /usr/bin/tidy"],
}  # fmt: skip


@pytest.mark.parametrize(("message", "expression"), [(message, e) for message, texts in PASTED.items() for e in texts])
def test_error_names_foreign_syntax_or_paste_mistake(message: str, expression: str) -> None:
    with pytest.raises(ConfigurationError) as raised:
        Cron(expression)
    assert message in str(raised.value)
    assert len(str(raised.value)) < 500


@pytest.mark.parametrize("expression", [None, 5, b"0 6 * * *", ["0", "6"], datetime(2026, 1, 1)])
def test_non_string_expression_is_rejected(expression: object) -> None:
    with pytest.raises(ConfigurationError, match="A cron expression must be a str such as '0 6"):
        Cron(expression)


def test_error_for_huge_expression_is_short() -> None:
    with pytest.raises(ConfigurationError) as raised:
        Cron("x" * 1_000_000 + " * * * *")
    assert len(str(raised.value)) < 500


# From 2026-01-01T00:00Z, a Thursday: the first three slots.
EXPECTED_SLOTS = {
    # Names, in any case; Sunday is 0 and 7.
    "0 6 * jan-MAR Mon": "2026-01-05T06:00 2026-01-12T06:00 2026-01-19T06:00",
    "0 6 * * 0": "2026-01-04T06:00 2026-01-11T06:00 2026-01-18T06:00",
    "0 6 * * 7": "2026-01-04T06:00 2026-01-11T06:00 2026-01-18T06:00",
    "0 6 * * sun": "2026-01-04T06:00 2026-01-11T06:00 2026-01-18T06:00",
    "0 6 * * 6-7": "2026-01-03T06:00 2026-01-04T06:00 2026-01-10T06:00",
    "0 6 * * SAT-SUN": "2026-01-03T06:00 2026-01-04T06:00 2026-01-10T06:00",
    "0 6 * * 0-7": "2026-01-01T06:00 2026-01-02T06:00 2026-01-03T06:00",
    "0 6 * * SUN-7": "2026-01-01T06:00 2026-01-02T06:00 2026-01-03T06:00",
    "0 6 * * 1-7/3": "2026-01-01T06:00 2026-01-04T06:00 2026-01-05T06:00",
    # Spaces between fields don't matter, nor do leading zeros.
    "  00\t06   *  *\n* ": "2026-01-01T06:00 2026-01-02T06:00 2026-01-03T06:00",
    # Steps, open and closed, and ranges that wrap round.
    "*/25 * * * *": "2026-01-01T00:25 2026-01-01T00:50 2026-01-01T01:00",
    "10/25 * * * *": "2026-01-01T00:10 2026-01-01T00:35 2026-01-01T01:10",
    "10-40/25 * * * *": "2026-01-01T00:10 2026-01-01T00:35 2026-01-01T01:10",
    "*/60 * * * *": "2026-01-01T01:00 2026-01-01T02:00 2026-01-01T03:00",
    "0 23-1 * * *": "2026-01-01T01:00 2026-01-01T23:00 2026-01-02T00:00",
    "0 0 1 nov-FEB *": "2026-02-01T00:00 2026-11-01T00:00 2026-12-01T00:00",
    "0 0 * * */7": "2026-01-04T00:00 2026-01-11T00:00 2026-01-18T00:00",
    "0 0 1 */6 *": "2026-07-01T00:00 2027-01-01T00:00 2027-07-01T00:00",
    "3,1,2,2 12 * * *": "2026-01-01T12:01 2026-01-01T12:02 2026-01-01T12:03",
    # Day of month and day of week.
    "0 9 13 * 5": "2026-01-02T09:00 2026-01-09T09:00 2026-01-13T09:00",
    "0 9 */2 * 1": "2026-01-05T09:00 2026-01-19T09:00 2026-02-09T09:00",
    "0 9 1-7 * */2": "2026-01-01T09:00 2026-01-03T09:00 2026-01-04T09:00",
    "0 9 *,13 * 5": "2026-01-02T09:00 2026-01-09T09:00 2026-01-16T09:00",
    "0 9 13,* * 5": "2026-01-01T09:00 2026-01-02T09:00 2026-01-03T09:00",
    "0 9 1-31 * 5": "2026-01-01T09:00 2026-01-02T09:00 2026-01-03T09:00",
    "0 9 ? * 1": "2026-01-05T09:00 2026-01-12T09:00 2026-01-19T09:00",
    "0 9 15 * ?": "2026-01-15T09:00 2026-02-15T09:00 2026-03-15T09:00",
    "* 0 1 1 ?": "2026-01-01T00:01 2026-01-01T00:02 2026-01-01T00:03",
    # The last day, the last Friday, the second Friday.
    "0 0 L * *": "2026-01-31T00:00 2026-02-28T00:00 2026-03-31T00:00",
    "0 0 l 2 *": "2026-02-28T00:00 2027-02-28T00:00 2028-02-29T00:00",
    "0 0 L,15 * *": "2026-01-15T00:00 2026-01-31T00:00 2026-02-15T00:00",
    "0 0 30-L * *": "2026-01-30T00:00 2026-01-31T00:00 2026-03-30T00:00",
    "0 0 * * L5": "2026-01-30T00:00 2026-02-27T00:00 2026-03-27T00:00",
    "0 0 * * L7": "2026-01-25T00:00 2026-02-22T00:00 2026-03-29T00:00",
    "0 0 * * 5#2": "2026-01-09T00:00 2026-02-13T00:00 2026-03-13T00:00",
    "0 0 * * FRI#5": "2026-01-30T00:00 2026-05-29T00:00 2026-07-31T00:00",
    "0 0 * * SUN#1,7#3": "2026-01-04T00:00 2026-01-18T00:00 2026-02-01T00:00",
    "0 0 * * 5#1,L5": "2026-01-02T00:00 2026-01-30T00:00 2026-02-06T00:00",
    # L and # obey the rule of the two day fields as well.
    "0 0 L * 1": "2026-01-05T00:00 2026-01-12T00:00 2026-01-19T00:00",
    "0 0 20 * 5#2": "2026-01-09T00:00 2026-01-20T00:00 2026-02-13T00:00",
    "0 0 L * L5": "2026-01-30T00:00 2026-01-31T00:00 2026-02-27T00:00",
    "0 0 */2 * 5#2": "2026-01-09T00:00 2026-02-13T00:00 2026-03-13T00:00",
    "13,16 0 25-30/5 * 1#1,3#2": "2026-01-05T00:13 2026-01-05T00:16 2026-01-14T00:13",
    # A day that its month lacks is skipped, but the weekday can still match.
    "0 0 31 * *": "2026-01-31T00:00 2026-03-31T00:00 2026-05-31T00:00",
    "0 0 31 2 1": "2026-02-02T00:00 2026-02-09T00:00 2026-02-16T00:00",
    "0 0 30 2,4 *": "2026-04-30T00:00 2027-04-30T00:00 2028-04-30T00:00",
    "0 0 * 2 1#5": "2044-02-29T00:00 2072-02-29T00:00 2112-02-29T00:00",
    # Aliases.
    "@hourly": "2026-01-01T01:00 2026-01-01T02:00 2026-01-01T03:00",
    "@daily": "2026-01-02T00:00 2026-01-03T00:00 2026-01-04T00:00",
    "@midnight": "2026-01-02T00:00 2026-01-03T00:00 2026-01-04T00:00",
    "@Weekly": "2026-01-04T00:00 2026-01-11T00:00 2026-01-18T00:00",
    "@MONTHLY": "2026-02-01T00:00 2026-03-01T00:00 2026-04-01T00:00",
    "@yearly": "2027-01-01T00:00 2028-01-01T00:00 2029-01-01T00:00",
    "@annually": "2027-01-01T00:00 2028-01-01T00:00 2029-01-01T00:00",
    # Six fields: seconds come first.
    "*/30 * * * * *": "2026-01-01T00:00:30 2026-01-01T00:01 2026-01-01T00:01:30",
    "0 */2 * * * *": "2026-01-01T00:02 2026-01-01T00:04 2026-01-01T00:06",
    "5 0 * * * *": "2026-01-01T00:00:05 2026-01-01T01:00:05 2026-01-01T02:00:05",
    "59 59 23 L 2 7": "2026-02-01T23:59:59 2026-02-08T23:59:59 2026-02-15T23:59:59",
}


@pytest.mark.parametrize(("expression", "slots"), EXPECTED_SLOTS.items())
def test_expression_has_the_vixie_cron_slots(expression: str, slots: str) -> None:
    schedule = Cron(expression)
    at = datetime(2026, 1, 1, tzinfo=UTC)
    found = []
    for _ in range(3):
        at = schedule.next(at)
        found.append(at)
    assert found == [datetime.fromisoformat(slot).replace(tzinfo=UTC) for slot in slots.split()]


@pytest.mark.slow
@seed(1)
@given(
    st.sampled_from(sorted(EXPECTED_SLOTS)),
    st.integers(0, 20),
    st.text("01278*,-/#?LSUNW @:.()=éy–\u200b\n", max_size=3),
)
def test_expression_with_random_typo_parses_or_raises_a_short_error(text: str, n: int, typo: str) -> None:
    with suppress(ConfigurationError):
        schedule = Cron(text[:n] + typo + text[n:])
        assert Cron(schedule.expression) == schedule
    with pytest.raises(ConfigurationError) as raised:
        Cron(f"{text} {typo} #")
    assert len(str(raised.value)) < 500
    assert Cron(f"\ufeff'{text}'\r\n") == Cron(text.replace(" ", "\u00a0 ")) == Cron(text)


@pytest.mark.slow
@pytest.mark.parametrize("index", [0, 1, 2, 3], ids=["minute", "hour", "day", "month"])
def test_values_ranges_and_steps_match_the_oracle(index: int) -> None:
    low, high = [(0, 59), (0, 23), (1, 31), (1, 12)][index]
    every = range(low, high + 1)
    few = range(low, high + 1, 1 if high < 13 else 7)
    steps = [step for step in (1, 2, 3, 5, 7, 11, high - low, high - low + 1) if step <= high - low + 1]
    texts = [str(number) for number in every]
    texts += [f"{first}-{last}" for first in few for last in every if first != last]
    texts += [f"{first}-{last}/{step}" for first in few for last in few if first < last for step in steps]
    texts += [f"{first}/{step}" for first in every if first < high for step in steps]
    texts += [f"*/{step}" for step in range(1, high - low + 2)]
    for text in texts:
        columns = ["0", "0", "*", "*", "*"]
        columns[index] = text
        fields = parse(" ".join(columns))
        values = (fields.minutes, fields.hours, fields.days, fields.months)[index]
        assert set(values) == cron_oracle.numbers(text, low, high), text


@pytest.mark.slow
def test_weekday_ranges_and_steps_match_the_oracle() -> None:
    texts = [str(number) for number in range(8)] + [f"*/{step}" for step in range(1, 8)]
    spans = [(a, b) for a in range(8) for b in range(8) if a % 7 != b % 7 or (a, b) == (0, 7)]
    texts += [f"{first}-{last}" for first, last in spans]
    texts += [f"{first}-{last}/{step}" for first, last in spans if first < last for step in range(1, 8)]
    texts += [f"{first}/{step}" for first in range(6) for step in range(1, 8) if not first or (7 - first) % step]
    days = [datetime(2026, 1, day, tzinfo=UTC) for day in range(4, 18)]
    for text in texts:
        expression = f"0 0 * * {text}"
        schedule, rule = Cron(expression), cron_oracle.Rule(expression)
        assert [day for day in days if schedule.latest(day) == day] == [day for day in days if rule.matches(day)], text


@pytest.mark.parametrize(
    ("expression", "stored"),
    [
        ("0 9 * * Monday", "0 9 * * Mon"),
        ("0 9 * January,sept MONDAY-thurs", "0 9 * Jan,sep MON-thu"),
        ("0 0 9 ? * Friday#2", "0 0 9 ? * Fri#2"),
        ("@monthly", "@monthly"),
    ],
)
def test_long_names_are_stored_in_the_form_that_every_release_reads(expression: str, stored: str) -> None:
    assert Cron(expression).describe() == f"cron {stored!r} UTC"
