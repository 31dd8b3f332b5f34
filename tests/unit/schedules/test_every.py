"""The interval schedule: validation, slots and value semantics."""

import copy
import pickle
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from fractions import Fraction
from zoneinfo import ZoneInfo

import pytest
from hypothesis import given
from hypothesis import strategies as st

from leaselib.errors import ConfigurationError
from leaselib.schedules import Every

UTC = UTC
EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


@pytest.mark.parametrize(
    ("every", "interval_ms"),
    [
        (Every(300), 300_000),
        (Every(0.25), 250),
        (Every(0.001), 1),
        (Every(timedelta(minutes=5)), 300_000),
        (Every(timedelta(microseconds=1_000)), 1),
        (Every(seconds=1.5), 1_500),
        (Every(minutes=5), 300_000),
        (Every(hours=2), 7_200_000),
        (Every(days=1), 86_400_000),
        (Every(weeks=2), 1_209_600_000),
        # Numbers of any kind.
        (Every(Decimal("0.001")), 1),
        (Every(minutes=Decimal("2.5")), 150_000),
        (Every(Fraction(1, 8)), 125),
        (Every(days=1, hours=2, minutes=3, seconds=4.005), 93_784_005),
        (Every(minutes=5, seconds=0), 300_000),
        # Binary fractions that were meant as whole milliseconds.
        (Every(1.1), 1_100),
        (Every(0.1 + 0.2), 300),
        (Every(2.675), 2_675),
        (Every(minutes=1 / 3), 20_000),
        (Every(days=0.1), 8_640_000),
        (Every(1_000_000.001), 1_000_000_001),
        (Every(seconds=0.1, minutes=0.7), 42_100),
        # The largest timedelta.
        (Every(timedelta.max // timedelta(milliseconds=1) * timedelta(milliseconds=1)), 86_399_999_999_999_999),
        (Every(days=999_999_999), 86_399_999_913_600_000),
    ],
)
def test_interval_is_converted_to_whole_milliseconds(every: Every, interval_ms: int) -> None:
    assert every.interval_ms == interval_ms
    assert type(every.interval_ms) is int


@pytest.mark.parametrize(
    "interval",
    [
        True, False, "soon", b"300", "0m", "-00:05:00", [300], 3 + 0j, Decimal("nan"), Decimal("sNaN"), Fraction(1, 3),
        float("nan"), float("inf"), float("-inf"), 0, 0.0, -0.0, -1, -0.001,
        0.0001, 1e-9, 5e-324, 0.0015, 1.0004, 1.00001,
        1e300, 10**400, 86_400 * 10**9,
        timedelta(0), timedelta(seconds=-1), timedelta.min, timedelta.max,
        timedelta(microseconds=1), timedelta(microseconds=1_500), timedelta(seconds=1, microseconds=1),
    ],
)  # fmt: skip
def test_invalid_interval_is_rejected_with_advice(interval: object) -> None:
    with pytest.raises(
        ConfigurationError, match=r"is not a valid interval. Use .*every\(300\).* milliseconds"
    ) as raised:
        Every(interval)
    assert str(raised.value).startswith(f"every({interval!r:.100})")
    assert len(str(raised.value)) < 320


@pytest.mark.parametrize(
    ("keywords", "written"),
    [
        ({"minutes": True}, "minutes=True"),
        ({"hours": "2h"}, "hours='2h'"),
        ({"seconds": timedelta(1)}, "seconds=datetime.timedelta(days=1)"),
        ({"days": float("nan")}, "days=nan"),
        ({"minutes": 0, "seconds": 0}, "seconds=0, minutes=0"),
        ({"minutes": 1, "seconds": -60}, "seconds=-60, minutes=1"),
        ({"hours": 1 / 7}, "hours=0.142"),
        ({"days": 10**9}, "days=1000000000"),
    ],
)
def test_error_repeats_invalid_keywords(keywords: dict[str, float], written: str) -> None:
    with pytest.raises(ConfigurationError) as raised:
        Every(**keywords)
    assert str(raised.value).startswith(f"every({written}")


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:The 'generic' unit")  # numpy 2.5 warns of timedelta64(300)
def test_numpy_numbers_are_accepted_and_its_durations_are_refused() -> None:
    """NumPy treats timedelta64 as an integer whatever its unit, so it needs special handling."""
    np = pytest.importorskip("numpy")
    for interval in (np.int64(300), np.float32(300)):
        assert Every(interval) == Every(300)
    assert Every(minutes=np.uint8(5)) == Every(300)
    for interval in (np.timedelta64(300), np.timedelta64(300 * 10**9, "ns"), np.True_, np.array([300])):
        with pytest.raises(ConfigurationError, match="is not a valid interval"):
            Every(interval)
    with pytest.raises(ConfigurationError, match="is not a valid interval"):
        Every(minutes=np.timedelta64(5, "m"))


def test_interval_needs_either_a_positional_value_or_keywords() -> None:
    with pytest.raises(
        ConfigurationError, match=r"every\(\) is not a valid interval. Use seconds, a timedelta or keywords"
    ):
        Every()
    with pytest.raises(ConfigurationError, match=r"every\(300, seconds=0, minutes=5\) is not a valid interval"):
        Every(300, minutes=5, seconds=0)
    with pytest.raises(ConfigurationError, match="is not a valid interval"):
        Every(timedelta(1), days=1)


def test_run_duration_does_not_shift_slots() -> None:
    every, now = Every(2), datetime(2026, 1, 1, 0, 0, 0, 300_000, tzinfo=UTC)
    for number in range(1, 21):
        slot = every.next(now)
        assert slot == datetime(2026, 1, 1, 0, 0, tzinfo=UTC) + timedelta(seconds=2 * number)
        now = slot + timedelta(seconds=0.7, microseconds=number)


def test_interval_ignores_daylight_saving_time() -> None:
    """New York loses an hour on 8 March 2026."""
    asked = datetime(2026, 3, 8, 1, 30, tzinfo=ZoneInfo("America/New_York"))
    every = Every(hours=2)
    assert every.next(asked) == datetime(2026, 3, 8, 8, tzinfo=UTC)
    assert every.next(every.next(asked)) == datetime(2026, 3, 8, 10, tzinfo=UTC)
    assert every.latest(asked) == datetime(2026, 3, 8, 6, tzinfo=UTC)


def test_instances_started_at_different_times_agree_on_slots() -> None:
    start = datetime(2026, 1, 1, 0, 0, 1, tzinfo=UTC)
    assert Every(2).next(start) == Every(seconds=2).next(start + timedelta(seconds=0.9))
    assert Every(7).next(start) == Every(timedelta(seconds=7)).next(start + timedelta(seconds=0.9))


def test_next_and_latest_respect_microseconds() -> None:
    every, tick = Every(0.005), timedelta(microseconds=1)
    slot = EPOCH + timedelta(milliseconds=10)
    assert every.next(slot - tick) == slot
    assert every.next(slot) == every.next(slot + tick) == slot + timedelta(milliseconds=5)
    assert every.latest(slot - tick) == slot - timedelta(milliseconds=5)
    assert every.latest(slot) == every.latest(slot + tick) == slot


@given(st.integers(1, 10**11), st.integers(-(10**13), 10**14))
def test_next_and_latest_are_the_adjacent_multiples(interval_ms: int, at_ms: int) -> None:
    every = Every(timedelta(milliseconds=interval_ms))
    after_ms, before_ms = every.next_ms(at_ms), every.latest_ms(at_ms)
    assert after_ms is not None
    assert before_ms is not None
    assert before_ms <= at_ms < after_ms
    assert after_ms - before_ms == interval_ms
    assert after_ms % interval_ms == 0
    assert every.latest_ms(after_ms) == after_ms
    assert every.next_ms(before_ms) == after_ms


@given(st.integers(1, 50), st.integers(-500, 500), st.integers(-500, 500), st.integers(0, 200))
def test_count_matches_enumeration(interval_ms: int, first_ms: int, last_ms: int, limit: int) -> None:
    walked = sum(1 for at_ms in range(first_ms, last_ms + 1) if at_ms % interval_ms == 0)
    every = Every(timedelta(milliseconds=interval_ms))
    assert every.count_ms(first_ms, last_ms, limit) == min(walked, limit)


def test_count_does_not_enumerate_slots() -> None:
    ten_years_ms = 10 * 365 * 86_400_000
    assert Every(0.001).count_ms(0, ten_years_ms - 1, 10**15) == ten_years_ms
    assert Every(0.001).count_ms(0, 10**18, 5) == 5


def test_slots_end_before_the_year_9999() -> None:
    for every in (Every(0.001), Every(7), Every(days=30)):
        last = every.latest(datetime(9999, 1, 1, tzinfo=UTC) - timedelta(microseconds=1))
        assert last is not None
        with pytest.raises(OverflowError, match="year 9999"):
            every.next(last)
    longest = Every(days=999_999_999)
    assert longest.next_ms(0) is None
    assert longest.next(datetime(1969, 1, 1, tzinfo=UTC)) == EPOCH
    assert longest.latest(datetime(2026, 1, 1, tzinfo=UTC)) == EPOCH


def test_intervals_of_equal_length_are_equal() -> None:
    assert Every(300) == Every(minutes=5) == Every(timedelta(minutes=5))
    assert hash(Every(300)) == hash(Every(minutes=5))
    assert Every(300) != Every(301)
    assert Every(300) != 300
    assert len({Every(300), Every(minutes=5), Every(1)}) == 2


def test_interval_is_immutable() -> None:
    every = Every(300)
    with pytest.raises(AttributeError):
        every.interval_ms = 1
    with pytest.raises(AttributeError):
        del every.interval_ms
    assert every == Every(300)


def test_interval_can_be_copied_and_pickled() -> None:
    for every in (Every(0.001), Every(300), Every(days=999_999_999)):
        for twin in (pickle.loads(pickle.dumps(every)), copy.copy(every), copy.deepcopy(every)):
            assert twin == every
            assert twin.tz is UTC


@pytest.mark.parametrize(
    ("every", "text"),
    [
        (Every(300), "every 5 min"),
        (Every(90), "every 90 s"),
        (Every(1.5), "every 1500 ms"),
        (Every(0.25), "every 250 ms"),
        (Every(minutes=90), "every 90 min"),
        (Every(hours=36), "every 36 h"),
        (Every(days=7), "every 7 d"),
    ],
)
def test_description_uses_the_largest_exact_unit(every: Every, text: str) -> None:
    assert every.describe() == text
    assert repr(every) == f"<{text}>"
    assert every.tz is UTC
