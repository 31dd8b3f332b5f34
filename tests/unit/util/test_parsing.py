"""Parsing booleans, numbers and durations, and that every entry point reads them alike."""

from datetime import timedelta
from decimal import Decimal

import pytest
from hypothesis import given, seed
from hypothesis import strategies as st

from leaselib import ConfigurationError, Every, MemoryStore, Scheduler
from leaselib._jobs.config.options import job_options
from leaselib._util.formatting import format_duration
from leaselib._util.parsing import ParseError, parse_bool, parse_duration, parse_int, parse_number
from leaselib._util.validation import check_bool, check_int
from leaselib.cli import _arguments
from leaselib.schedules._explain import explain_schedule
from leaselib.schedules._typed import parse_interval, parse_typed_schedule

DURATIONS = {
    "2h": 7200,
    "2hr": 7200,
    "5min": 300,
    "5 min": 300,
    "5\N{NO-BREAK SPACE}min": 300,
    "1h30min": 5400,
    "1H30M": 5400,
    "1 hour 30 mins": 5400,
    "1 hour, 30 minutes and 5 seconds": 5405,
    "1.5h": 5400,
    "1,5 h": 5400,
    "90S": 90,
    "1d": 86_400,
    "2m": 120,
    "500ms": 0.5,
    "1s 20 milliseconds": 1.02,
    "PT2H": 7200,
    "P0Y0M0DT1M30.5S": 90.5,
    "1:30:00": 5400,
}


@pytest.mark.parametrize(("text", "seconds"), DURATIONS.items())
def test_every_entry_point_reads_a_duration_alike(text, seconds):
    assert parse_duration(text) == timedelta(seconds=seconds)
    assert job_options({"max_runtime": text}).max_runtime_ms == seconds * 1000
    assert _arguments.seconds(text) == seconds
    assert Every(text) == parse_interval(text) == Every(seconds)
    assert parse_typed_schedule(text) == parse_typed_schedule(f"every {text}") == Every(seconds)


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("1h30", "30 has no unit"),
        ("1:30", "hours and minutes, or minutes and seconds"),
        ("1M", "minutes or months"),
        ("P1M", "vary in length"),
        ("1 year", "vary in length"),
        ("2 moons", "'moons' is unknown"),
        ("5m 5min", "appears twice"),
        ("1,500 ms", "write 1500 or 1.500"),
        ("9" * 100 + "h", "too long"),
        pytest.param("1s" * 500_000, "the limit is 200", id="oversized"),
    ],
)
def test_ambiguous_duration_is_refused_with_the_cause(text, cause):
    for parse in (Every, parse_interval, lambda text: job_options({"lease": text})):
        with pytest.raises(ConfigurationError, match=cause):
            parse(text)


@pytest.mark.parametrize("text", ["", "min", "h2", "-2h", "2h!", "2h-3h", "1.2.3s", "1 1/2 h", "nan", "inf", "P", "2²"])
def test_other_text_is_not_a_duration(text):
    with pytest.raises(ParseError):
        parse_duration(text)


def test_number_alone_means_seconds_except_in_a_typed_schedule():
    assert job_options({"lease": " '60' "}).lease_ms == 60_000
    with pytest.raises(ConfigurationError, match="60 has no unit"):
        parse_typed_schedule("60")


@seed(1)
@given(st.integers(1, 10**12))
def test_printed_duration_is_read_back(milliseconds):
    duration = timedelta(milliseconds=milliseconds)
    for text in (str(duration), f"PT{milliseconds / 1000}S", Every(duration).describe().removeprefix("every ")):
        assert parse_duration(text) == duration
    rounded = format_duration(duration.total_seconds())
    assert parse_duration(rounded).total_seconds() == pytest.approx(milliseconds / 1000, rel=0.5, abs=0.1)


@seed(1)
@given(st.integers(-(10**9), 10**9), st.floats(allow_nan=False, allow_infinity=False))
def test_printed_number_is_read_back(whole, real):
    for text in (str(whole), f"{whole:+}", f"{whole:_}", f"{whole}.0", f'"{whole}"\r\n'):
        assert check_int("count", text, minimum=-(10**9)) == whole
    assert parse_number(repr(real)) == Decimal(repr(real))


@pytest.mark.parametrize("text", ["", "1.5", "1,000", "1.000", "0x10", "4 workers", "1 0", "true"])
def test_other_text_is_not_a_whole_number(text):
    with pytest.raises(ConfigurationError, match="count must be a whole number"):
        check_int("count", text, minimum=0)


@pytest.mark.parametrize(("yes", "no"), [("true", "false"), ("yes", "no"), ("on", "off"), ("1", "0"), ("y", "n")])
@pytest.mark.parametrize("spell", [str, str.upper, str.title, " '{}'\n".format])
def test_boolean_is_read_in_any_case(yes, no, spell):
    assert check_bool("flag", spell(yes)) is True
    assert check_bool("flag", spell(no)) is False


@pytest.mark.parametrize("text", ["maybe", "2", "flase"])
def test_other_text_is_not_a_boolean(text):
    with pytest.raises(ConfigurationError, match="handle_sigterm must be True or False"):
        Scheduler("memory://", handle_sigterm=text)


@pytest.mark.slow
@seed(1)
@given(st.text() | st.text("0123456789.,_eE+-: PTMhms", max_size=12))
@pytest.mark.parametrize(
    ("parse", "result_type"),
    [(parse_bool, bool), (parse_int, int), (parse_number, Decimal), (parse_duration, timedelta)],
)
def test_any_text_gives_a_value_or_a_parse_error(parse, result_type, text):
    try:
        result = parse(text)
    except ParseError as error:
        result = error
    assert isinstance(result, result_type | ParseError)


def test_store_methods_accept_text():
    scheduler = Scheduler(MemoryStore())
    scheduler.every("1h", name="report")(lambda: None)
    store = scheduler.store
    store.pause("report", until="2099-12-24 08:00Z", timeout="5s")
    store.reschedule("report", "90min")
    (status,) = store.status(["report"], timeout=timedelta(seconds=5))
    assert status.paused.until.isoformat() == "2099-12-24T08:00:00+00:00"
    assert status.rescheduled.schedule == "every 90 min"
    assert store.cancel("report", "12:00:00Z") == []


def test_three_decimals_are_not_read_as_a_whole_number():
    with pytest.raises(ParseError, match="could be a thousands separator"):
        parse_int("1000.000")


def test_iso_duration_in_years_is_refused():
    with pytest.raises(ParseError, match="years vary in length"):
        parse_duration("P1Y2D")


@pytest.mark.parametrize("text", ["1,000", "1.000", "1.000 ", "1 000", "1'000", "1,000,000", "1.000.000"])
def test_integer_with_a_thousands_separator_is_never_read_as_a_small_number(text):
    with pytest.raises(ParseError):
        parse_int(text)


@pytest.mark.parametrize("text", ["evry 5 min", "daily", "evry day", "0 6 * *", "0 6 * * * Mars/Base", "@daily Mars"])
def test_mistyped_schedule_gets_examples_that_an_operator_can_type(text):
    with pytest.raises(ConfigurationError, match="Examples: 'every 5 min'") as caught:
        parse_typed_schedule(text)
    assert "=" not in str(caught.value)


@pytest.mark.parametrize("option", ["history_size", "max_workers", "max_attempts"])
def test_whole_number_with_a_comma_gets_only_advice_that_works(option):
    with pytest.raises(ConfigurationError, match=r"Write 1000, without the comma\.$"):
        Scheduler("memory://", **{option: "1,000"})
    Scheduler("memory://", **{option: "1000"})


@pytest.mark.parametrize("count", [1, 7])
@pytest.mark.parametrize("unit", ["seconds", "minutes", "hours", "days", "weeks"])
def test_interval_is_accepted_as_it_is_explained(unit, count):
    schedule = Every(**{unit: count})
    assert parse_typed_schedule(explain_schedule(schedule)) == schedule


@pytest.mark.parametrize(("text", "cause"), [("every month", "vary in length"), ("every Monday", "is unknown")])
def test_word_after_every_must_be_a_unit_of_fixed_length(text, cause):
    with pytest.raises(ConfigurationError, match=cause):
        parse_typed_schedule(text)
