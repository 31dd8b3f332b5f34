"""Intervals with `spread_by`."""

import enum
from collections import Counter
from datetime import UTC, datetime, timedelta
from uuid import UUID

import pytest

from leaselib import ConfigurationError, Cron, Every, Scheduler
from leaselib.schedules import parse_schedule, schedule_warnings

NOON = datetime(2040, 6, 1, 12, tzinfo=UTC)
SHOP_ID = "12345678-1234-5678-1234-567812345678"
Region = enum.Enum("Region", {"EUROPE": "eu"}, type=str)
Plan = enum.Enum("Plan", {"PAID": 2}, type=int)


@pytest.mark.parametrize(
    ("interval", "key", "first_slot"),
    [
        ("1 h", "sync:1", "1970-01-01T00:56:41Z"),
        ("1 h", "sync:2", "1970-01-01T00:33:58Z"),
        ("1 d", 42, "1970-01-01T17:27:54Z"),
        ("7 d", "Zürich", "1970-01-01T19:39:54Z"),
        ("1 min", "sync:1", "1970-01-01T00:00:41Z"),
        ("59 s", "sync:1", "1970-01-01T00:00:45.685Z"),
    ],
)
def test_formula_never_changes(interval, key, first_slot):
    schedule = Every(interval, spread_by=key)
    assert schedule.describe() == f"every {interval} from {first_slot}"
    assert parse_schedule(schedule.describe()) == schedule


@pytest.mark.parametrize(
    ("key", "text"), [(0, "0"), (-7, "-7"), (UUID(SHOP_ID), SHOP_ID), (Region.EUROPE, "eu"), (Plan.PAID, "2")]
)
def test_id_gives_the_same_slots_as_its_text(key, text):
    assert Every(days=1, spread_by=key) == Every(days=1, spread_by=text)


@pytest.mark.parametrize("key", [object(), "", True, False, 1.5, b"shop", {"a", "b"}, print])
def test_unsuitable_key_is_refused(key):
    with pytest.raises(ConfigurationError, match="str, int or UUID"):
        Every(hours=1, spread_by=key)


def test_consecutive_ids_fill_the_whole_interval():
    minutes = Counter(Every(hours=1, spread_by=shop).next(NOON).minute for shop in range(1_200))
    assert len(minutes) == 60
    assert max(minutes.values()) < 40


@pytest.mark.parametrize("hours", range(0, 30, 5))
def test_start_and_end_limit_the_slots_without_moving_them(hours):
    start = NOON + timedelta(hours=hours)
    slot = Every(days=1, spread_by=7).next(start)
    limited = Every(days=1, spread_by=7, start=start, end=start + timedelta(days=1))
    assert limited.next(NOON - timedelta(days=9)) == slot == limited.latest(NOON + timedelta(days=9))
    assert Every(days=1, spread_by=7, start=slot).start == slot


def test_zone_moves_only_start_and_end():
    local = Every(days=1, spread_by=7, start="2040-06-01 14:00", tz="Europe/Paris")
    assert (local, schedule_warnings(local)) == (Every(days=1, spread_by=7, start=NOON), [])
    assert Every(days=1, spread_by=7, tz="Europe/Paris") == Every(days=1, spread_by=7)


def test_every_entry_point_gives_the_same_schedule(caplog):
    scheduler = Scheduler("memory://", tz="Europe/Paris")
    schedule = Every(days=1, spread_by=7)
    scheduler.every(days=1, spread_by=7, name="decorated")(lambda: None)
    scheduler.add(lambda: None, schedule, name="added")
    scheduler.put_jobs([("stored", "sync", schedule), ("rescheduled", "sync", Every(days=1))])
    scheduler.reschedule("rescheduled", schedule)
    assert [job.schedule for job in (*scheduler.jobs.values(), *scheduler.find_jobs())] == [schedule] * 4
    assert not caplog.text


@pytest.mark.parametrize(
    ("misuse", "message"),
    [
        (lambda _: Every(days=1, spread_by=7, start=NOON, tz="UTC", local_time=True), "Use only one"),
        (lambda _: Every(days=1, spread_by=7, start=NOON, end=NOON + timedelta(hours=23)), "whole interval"),
        (lambda _: Cron(hour=9, spread_by=7), "Only an interval"),
        (lambda scheduler: scheduler.cron(hour=9, spread_by=7), "Only an interval"),
        (lambda scheduler: scheduler.handler("sync", spread_by=7), "Only an interval"),
        (lambda scheduler: scheduler.put_job("sync:7", "sync", Every(hours=1), spread_by=7), "Only an interval"),
    ],
)
def test_misuse_is_explained(misuse, message):
    with pytest.raises(ConfigurationError, match=message):
        misuse(Scheduler("memory://"))
