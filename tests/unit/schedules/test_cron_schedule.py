"""The cron schedule: time zones, distant dates, counting and value semantics."""

import copy
import importlib.resources
import pickle
import threading
from datetime import UTC, date, datetime, timedelta, timezone
from zoneinfo import ZoneInfo

import pytest
import pytz
from dateutil import tz as dateutil

from leaselib.errors import ConfigurationError
from leaselib.schedules import Cron, Every, Schedule, _cron_search, _zones
from tests.support.work import at_most_calls

UTC = UTC


def utc(*parts: int) -> datetime:
    """An instant in UTC."""
    return datetime(*parts, tzinfo=UTC)


def ms(*parts: int) -> int:
    """An instant in UTC as milliseconds since the epoch."""
    return round(utc(*parts).timestamp() * 1_000)


# --- zones -----------------------------------------------------------------------------------------------------------


HELP = "is not a time zone name. Use a name such as tz="


@pytest.mark.parametrize("tz", ["europe/paris", "Asia/Tokio", "London", "CEST", "GMT+2", "W. Europe Standard Time"])
def test_unknown_zone_is_rejected_with_an_example(tz: str) -> None:
    with pytest.raises(ConfigurationError) as raised:
        Cron("0 6 * * *", tz=tz)
    assert str(raised.value).startswith(f"tz={tz!r} {HELP}'Europe/Paris'")


@pytest.mark.parametrize(
    "tz",
    [
        "EUROPE/PARIS", "Europe", "Europe/", "", " ", "UTC+2", "+02:00", "GMT -5", "../etc", "/etc/localtime",
        "Europe/../Europe/Paris", "Europe\\Paris", "Europe/Paris\x00", "\ud800", "zone.tab",
        "a" * 300,
        "localtime", "posixrules", "right/Europe/Paris", "posix/Europe/Paris",  # each machine has its own, or none
        None, 2, b"UTC", ["UTC"], timezone(timedelta(hours=2)),
    ],
)  # fmt: skip
def test_invalid_zone_is_rejected_with_advice(tz: object) -> None:
    with pytest.raises(ConfigurationError) as raised:
        Cron("0 6 * * *", tz=tz)
    assert str(raised.value).startswith(f"tz={tz!r:.100} {HELP}")
    assert "the sign is reversed" in str(raised.value)


@pytest.mark.parametrize("typed", [" Europe/Paris ", "Europe/Paris\r\n", '"Europe/Paris"', "\ufeffEurope/Paris"])
def test_whitespace_and_quotes_around_zone_are_ignored(typed: str) -> None:
    assert Cron(typed.replace("Europe/Paris", "0 6 * * *"), tz=typed) == Cron("0 6 * * *", tz="Europe/Paris")


def test_zoneinfo_without_a_key_is_rejected() -> None:
    with importlib.resources.files("tzdata.zoneinfo.Europe").joinpath("Paris").open("rb") as file:
        nameless = ZoneInfo.from_file(file)
    with pytest.raises(ConfigurationError, match=HELP):
        Cron("0 6 * * *", tz=nameless)


def test_pytz_and_dateutil_zones_are_resolved_by_name() -> None:
    paris = pytz.timezone("Europe/Paris")
    summer = paris.localize(datetime(2026, 7, 1)).tzinfo
    files = []
    for name in ("/usr/share/zoneinfo/Europe/Paris", "Europe/Paris"):  # of the system, and of dateutil's own data
        with importlib.resources.files("tzdata.zoneinfo.Europe").joinpath("Paris").open("rb") as file:
            files.append(dateutil.tzfile(file, name))
    for zone in (paris, summer, *files):
        assert Cron("0 6 * * *", zone) == Cron("0 6 * * *", "Europe/Paris")
    for zone in (pytz.utc, dateutil.UTC):
        assert Cron("0 6 * * *", zone).tz is UTC
    for zone in (pytz.FixedOffset(60), dateutil.tzlocal(), dateutil.tzoffset("Europe/Paris", 3_600)):
        with pytest.raises(ConfigurationError, match=HELP):
            Cron("0 6 * * *", zone)


def test_missing_zone_data_error_names_the_package(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_zones, "_zone_names", frozenset)
    with pytest.raises(ConfigurationError, match="install the package tzdata"):
        Cron("0 6 * * *", tz="Europe/Paris")
    assert Cron("0 6 * * *", tz="UTC").next(utc(2026, 1, 1)) == utc(2026, 1, 1, 6)


def test_zone_name_and_zone_object_are_equivalent() -> None:
    assert Cron("0 6 * * *", ZoneInfo("Europe/Paris")) == Cron("0 6 * * *", "Europe/Paris")
    assert Cron("0 6 * * *", ZoneInfo.no_cache("Europe/Paris")) == Cron("0 6 * * *", "Europe/Paris")
    for given in ("UTC", ZoneInfo("UTC"), UTC, timezone(timedelta(0))):
        assert Cron("0 6 * * *", given).tz is UTC
    assert Cron("0 6 * * *").tz is UTC
    assert str(Cron("0 6 * * *", "Europe/Paris").tz) == "Europe/Paris"


@pytest.mark.parametrize("zone", ["Etc/GMT-2", "Etc/UTC", "EST5EDT", "America/Port-au-Prince", "Asia/Kolkata"])
def test_unusual_zone_names_are_accepted(zone: str) -> None:
    slot = Cron("0 6 * * *", zone).next(utc(2026, 1, 1))
    assert slot.astimezone(ZoneInfo(zone)).hour == 6


# --- instants --------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("schedule", [Cron("0 0 10 * *"), Cron("0 0 10 * *", "Europe/Paris"), Every(300)], ids=repr)
@pytest.mark.parametrize(
    "instant", [datetime(2019, 1, 1), date(2019, 1, 1), 1546300800, 1546300800.0, "2019-01-01T00:00Z", None]
)
def test_next_and_latest_require_an_aware_datetime(schedule: Schedule, instant: object) -> None:
    for method in (schedule.next, schedule.latest):
        with pytest.raises(ConfigurationError, match=rf"{method.__name__}\(\) must be an aware datetime"):
            method(instant)


@pytest.mark.parametrize("schedule", [Cron("0 0 10 * *", "Asia/Tokyo"), Every(300)], ids=repr)
def test_slots_are_returned_in_utc(schedule: Schedule) -> None:
    for zone in (UTC, ZoneInfo("America/New_York"), timezone(timedelta(hours=5, minutes=45))):
        instant = datetime(2019, 1, 1, 12, tzinfo=zone)
        latest = schedule.latest(instant)
        assert latest is not None
        assert schedule.next(instant).tzinfo is UTC
        assert latest.tzinfo is UTC
        assert latest <= instant < schedule.next(instant)


def test_next_and_latest_respect_microseconds() -> None:
    schedule, tick = Cron("0 6 * * *"), timedelta(microseconds=1)
    slot, before = utc(2026, 1, 2, 6), utc(2026, 1, 1, 6)
    assert schedule.next(slot - tick) == slot
    assert schedule.next(slot) == schedule.next(slot + tick) == utc(2026, 1, 3, 6)
    assert schedule.latest(slot - tick) == before
    assert schedule.latest(slot) == schedule.latest(slot + tick) == slot
    assert schedule.next_ms(ms(2026, 1, 2, 6) - 1) == ms(2026, 1, 2, 6)
    assert schedule.next_ms(ms(2026, 1, 2, 6)) == ms(2026, 1, 3, 6)
    assert schedule.latest_ms(ms(2026, 1, 2, 6) - 1) == ms(2026, 1, 1, 6)
    assert schedule.latest_ms(ms(2026, 1, 2, 6)) == schedule.latest_ms(ms(2026, 1, 2, 6) + 1) == ms(2026, 1, 2, 6)


# --- far dates, ends of time, bounds ---------------------------------------------------------------------------------


@pytest.mark.parametrize("zone", ["UTC", "Europe/Paris"])
def test_leap_day_is_found_across_the_year_2100(zone: str) -> None:
    """2100 is not a leap year."""
    local = ZoneInfo(zone)
    schedule = Cron("0 9 29 2 *", zone)

    def at(year: int, month: int, day: int, hour: int) -> datetime:
        return datetime(year, month, day, hour, tzinfo=local)

    assert schedule.next(at(2016, 2, 29, 9)) == at(2020, 2, 29, 9)
    assert schedule.next(at(2016, 2, 29, 8)) == at(2016, 2, 29, 9)
    assert schedule.latest(at(2024, 2, 29, 8)) == at(2020, 2, 29, 9)
    assert schedule.latest(at(2024, 2, 29, 9)) == at(2024, 2, 29, 9)
    assert schedule.next(at(2096, 3, 1, 0)) == at(2104, 2, 29, 9)
    assert schedule.latest(at(2104, 2, 29, 8)) == at(2096, 2, 29, 9)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("expression", "after", "slot", "following"),
    [
        ("0 0 29 2 *", (2196, 3, 1), (2204, 2, 29), (2208, 2, 29)),
        ("0 0 29 2 */7", (2026, 1, 1), (2032, 2, 29), (2060, 2, 29)),
        ("0 0 29 2 */7", (2088, 3, 1), (2128, 2, 29), (2156, 2, 29)),
        ("0 0 * 2 1#5", (2026, 1, 1), (2044, 2, 29), (2072, 2, 29)),
        ("0 0 */30 12 5#5", (2026, 1, 1), (2027, 12, 31), (2032, 12, 31)),
        ("59 59 23 31 12 *", (2026, 12, 31, 23, 59, 59), (2027, 12, 31, 23, 59, 59), (2028, 12, 31, 23, 59, 59)),
    ],
)
@pytest.mark.parametrize("zone", ["UTC", "America/New_York"])
def test_rare_dates_are_found_in_both_directions(
    expression: str, after: tuple[int, ...], slot: tuple[int, ...], following: tuple[int, ...], zone: str
) -> None:
    schedule, local = Cron(expression, zone), ZoneInfo(zone)
    first, second = (datetime(*parts, tzinfo=local) for parts in (slot, following))
    started = datetime(*after, tzinfo=local)
    assert schedule.next(started) == first
    assert schedule.next(first) == second
    assert schedule.latest(second - timedelta(microseconds=1)) == first
    with at_most_calls(5_000):
        assert (schedule.next(started), schedule.latest(second)) == (first, second)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("expression", "zone"),
    [
        ("0 0 29 2 */7", "UTC"),
        ("0 0 29 2 */7", "America/New_York"),
        ("*/15 * 29 2 */7", "America/New_York"),
        ("*/15 2 29 2 */7", "Asia/Beirut"),
        ("* * * * * *", "Europe/Paris"),
        ("0 0 L 2 5#5", "Antarctica/Troll"),
    ],
)
def test_search_is_bounded_from_any_start_time(expression: str, zone: str) -> None:
    _cron_search._spans.cache_clear()
    schedule = Cron(expression, zone)
    for year in (1, 1582, 1899, 1970, 2026, 2400, 9900):
        instant = utc(year, 3, 1)
        with at_most_calls(400_000):
            schedule.next(instant)
            schedule.latest(instant)


@pytest.mark.slow
def test_expression_that_daylight_saving_always_skips_is_rejected() -> None:
    _cron_search._spans.cache_clear()
    message = r"'\*/15 2 \* 3 0#2' America/New_York never matches: .*always skips its times"
    with at_most_calls(3_000_000), pytest.raises(ConfigurationError, match=message):
        Cron("*/15 2 * 3 0#2", "America/New_York")
    fixed = Cron("15 2 * 3 0#2", "America/New_York")
    assert fixed.next(utc(2026, 1, 1)) == utc(2026, 3, 8, 7)
    assert Cron("*/15 2 * 3 0#2", "UTC").next(utc(2026, 1, 1)) == utc(2026, 3, 8, 2)


@pytest.mark.parametrize("zone", ["UTC", "Pacific/Kiritimati", "Etc/GMT+12", "America/New_York"])
@pytest.mark.parametrize("expression", ["0 0 * * *", "* * * * *", "0 0 29 2 *"])
def test_search_does_not_overflow_at_the_limits_of_datetime(expression: str, zone: str) -> None:
    schedule = Cron(expression, zone)
    end, start = utc(9999, 1, 1), utc(1, 1, 3)
    last = schedule.latest(end - timedelta(microseconds=1))
    assert last is not None
    assert schedule.latest(last) == last
    with pytest.raises(OverflowError, match="year 9999"):
        schedule.next(datetime.max.replace(tzinfo=UTC))
    first = schedule.next(start)
    assert schedule.latest(first) == first
    assert schedule.latest(datetime.min.replace(tzinfo=UTC)) is None
    assert schedule.next_ms(10**18) is schedule.latest_ms(-(10**18)) is None


def test_slots_before_1970_use_historical_offsets() -> None:
    """Paris was 9 min 21 s ahead of UTC until 1911."""
    assert Cron("0 12 * * *", "Europe/Paris").next(utc(1900, 1, 1)) == utc(1900, 1, 1, 11, 50, 39)
    assert Cron("0 12 * * *").latest(utc(1969, 7, 20)) == utc(1969, 7, 19, 12)


# --- counting --------------------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_count_includes_both_ends_and_stops_at_the_limit() -> None:
    schedule = Cron("*/15 * * * *")
    noon, one = ms(2026, 1, 1, 12), ms(2026, 1, 1, 13)
    assert schedule.count_ms(noon, one, 100) == 5
    assert schedule.count_ms(noon + 1, one - 1, 100) == 3
    assert schedule.count_ms(noon, noon, 100) == 1
    assert schedule.count_ms(noon + 1, noon + 2, 100) == 0
    assert schedule.count_ms(one, noon, 100) == 0
    assert schedule.count_ms(noon, one, 3) == 3
    assert schedule.count_ms(noon, one, 0) == 0
    assert schedule.count_ms(0, 10**18, 1_000) == 1_000
    assert Cron("0 0 29 2 *").count_ms(ms(2000, 1, 1), ms(2400, 1, 1), 1_000) == 97


def test_count_follows_daylight_saving_time() -> None:
    spring, autumn = (ms(2026, 3, 28, 23), ms(2026, 3, 29, 22) - 1), (ms(2026, 10, 24, 22), ms(2026, 10, 25, 23) - 1)
    assert Cron("0 * * * *", "Europe/Paris").count_ms(*spring, 100) == 23
    assert Cron("0 * * * *", "Europe/Paris").count_ms(*autumn, 100) == 25
    assert Cron("30 2 * * *", "Europe/Paris").count_ms(*spring, 100) == 1
    assert Cron("30 2 * * *", "Europe/Paris").count_ms(*autumn, 100) == 1


def test_changed_schedule_has_no_slot_at_the_time_of_the_change() -> None:
    new, old, now = Cron("30 9 * * *"), Cron("0 * * * *"), utc(2026, 5, 4, 14)
    assert new.next(now) == utc(2026, 5, 5, 9, 30)
    assert new.latest(now) == utc(2026, 5, 4, 9, 30)
    assert old.latest(now) == now


# --- a schedule as a value -------------------------------------------------------------------------------------------


def test_equality_depends_on_expression_and_zone() -> None:
    one = Cron("0 6 * * *", "Europe/Paris")
    same = Cron("  0  6 * * * ", "Europe/Paris")
    assert one == same
    assert hash(one) == hash(same)
    assert one.expression == same.expression == "0 6 * * *"
    assert len({one, same, Cron("0 6 * * *"), Cron("1 6 * * *", "Europe/Paris"), Every(1)}) == 4
    assert one != Cron("0 6 * * *", "Europe/Berlin")
    assert one != "0 6 * * *"
    assert Cron("0 0 * * *") != Every(days=1)


def test_schedule_is_immutable() -> None:
    schedule = Cron("0 6 * * *")
    for name in ("expression", "tz", "_fields", "other"):
        with pytest.raises(AttributeError, match="cannot assign"):
            setattr(schedule, name, "x")
    with pytest.raises(AttributeError, match="cannot delete"):
        del schedule.expression
    assert schedule == Cron("0 6 * * *")


def test_schedule_can_be_copied_and_pickled() -> None:
    for schedule in (Cron("*/5 * * * * *", "Australia/Lord_Howe"), Cron("@daily"), Cron("0 0 L * 5#2", UTC)):
        for twin in (pickle.loads(pickle.dumps(schedule)), copy.copy(schedule), copy.deepcopy(schedule)):
            assert twin == schedule
            assert twin.next(utc(2026, 1, 1)) == schedule.next(utc(2026, 1, 1))
            assert twin.tz is schedule.tz


def test_description_contains_expression_and_zone() -> None:
    assert Cron("0 6 * * *", "Europe/Paris").describe() == "cron '0 6 * * *' Europe/Paris"
    assert Cron("@daily").describe() == "cron '@daily' UTC"
    assert repr(Cron("0 6 * * *")) == "<cron '0 6 * * *' UTC>"


@pytest.mark.slow
def test_threads_can_share_a_schedule() -> None:
    schedules = [Cron(e, z) for e in ("*/7 * * * *", "30 1,2,3 * * *") for z in ("Europe/Paris", "America/Havana")]

    def walk() -> list[datetime]:
        found = []
        for schedule in schedules:
            at = utc(2026, 3, 1)
            for _ in range(300):
                at = schedule.next(at)
                found.append(at)
                assert schedule.latest(at) == at
        return found

    alone = walk()
    _cron_search._spans.cache_clear()
    results: list[list[datetime]] = []
    ready = threading.Barrier(8)

    def run() -> None:
        ready.wait()
        results.append(walk())

    threads = [threading.Thread(target=run) for _ in range(8)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert results == [alone] * 8


def test_offset_sampling_finds_closely_spaced_changes() -> None:
    for key in ("America/Boa_Vista", "America/Noronha", "Asia/Gaza", "Africa/Freetown"):
        zone = ZoneInfo(key)
        for first_year, last_year in ((1939, 1940), (2000, 2001), (2040, 2041)):
            hour, end = utc(first_year, 1, 1), utc(last_year, 1, 1)
            while hour < end:
                at_s = round(hour.timestamp())
                offset = hour.astimezone(zone).utcoffset()
                assert offset is not None
                spans = _cron_search._spans(zone, at_s // _cron_search._PERIOD_S)
                (found,) = (each for each in spans if each.start_s <= at_s < each.end_s)
                assert timedelta(seconds=found.offset_s) == offset, (key, hour)
                hour += timedelta(hours=6)
