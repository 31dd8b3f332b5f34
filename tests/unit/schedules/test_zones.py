"""Spellings of UTC, the machine's zone and the scheduler's default zone."""

import os
import time
from collections.abc import Callable, Iterator
from datetime import datetime
from pathlib import Path
from zoneinfo import ZoneInfo

import pytest
import pytz

from leaselib import At, ConfigurationError, Cron, Every, MemoryStore, Scheduler
from leaselib.schedules import _zones
from leaselib.testing import Simulation
from tests.support.operators.transfer import export, load


@pytest.mark.parametrize("name", ["utc", "Utc", "Z", "gmt", "etc/utc", "+00:00", "UTC+0"])
def test_spellings_of_utc_are_accepted(name: str) -> None:
    assert Cron("@daily", name).describe() == "cron '@daily' UTC"


@pytest.mark.parametrize(
    ("variable", "name"),
    [("Asia/Tokyo", "Asia/Tokyo"), (":Europe/Paris", "Europe/Paris"), ("", "UTC"), ("Etc/UTC", "UTC")],
)
def test_local_zone_follows_the_tz_variable(monkeypatch: pytest.MonkeyPatch, variable: str, name: str) -> None:
    monkeypatch.setenv("TZ", variable)
    assert Cron("@daily", "local").describe() == f"cron '@daily' {name}"


def test_local_zone_follows_a_link(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    (tmp_path / "localtime").symlink_to(tmp_path / "zoneinfo/Asia/Tokyo")
    monkeypatch.setenv("TZ", f":{tmp_path}/localtime")
    assert str(Cron("@daily", "local").tz) == "Asia/Tokyo"


def test_local_zone_defaults_to_the_system_setting(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("TZ", raising=False)
    monkeypatch.setattr("tzlocal.get_localzone_name", lambda: "America/Lima")
    assert str(Cron("@daily", "local").tz) == "America/Lima"


@pytest.mark.parametrize("variable", ["CET-1CEST,M3.5.0,M10.5.0/3", "local", "Mars/Olympus"])
def test_local_zone_without_a_name_is_refused(monkeypatch: pytest.MonkeyPatch, variable: str) -> None:
    monkeypatch.setenv("TZ", variable)
    with pytest.raises(ConfigurationError, match="has no known name"):
        Scheduler("memory://", tz="local")


@pytest.fixture
def set_machine_zone(monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[[str, str], None]]:
    """A function that sets the rules of the process's clock, and the name that the system reports for them."""

    def set_zone(rules: str, name: str) -> None:
        patch.setenv("TZ", rules)
        time.tzset()
        # Hide the variable from leaselib, but not from the C library.
        patch.setattr(os, "environ", {key: value for key, value in os.environ.items() if key != "TZ"})
        patch.setattr("tzlocal.get_localzone_name", lambda: name)

    _zones._warn_once.cache_clear()
    with monkeypatch.context() as patch:
        yield set_zone
    time.tzset()


@pytest.mark.skipif(not hasattr(time, "tzset"), reason="needs time.tzset")
@pytest.mark.parametrize(
    ("rules", "name", "warnings"),
    [("CST-8", "Etc/UTC", 1), ("GMT0BST,M3.5.0/1,M10.5.0", "Etc/UTC", 1), ("CST-8", "Asia/Shanghai", 0)],
)
def test_local_zone_that_disagrees_with_the_clock_is_reported_once(
    set_machine_zone: Callable[[str, str], None], caplog: pytest.LogCaptureFixture, rules: str, name: str, warnings: int
) -> None:
    set_machine_zone(rules, name)
    assert Cron("@daily", "local").tz == Cron("@weekly", "local").tz
    assert ["but the process's clock uses" in message for message in caplog.messages] == [True] * warnings


def test_scheduler_zone_applies_to_schedules_without_their_own() -> None:
    scheduler = Scheduler("memory://", tz="Asia/Tokyo")
    scheduler.cron("@daily", name="decorated")(print)
    scheduler.add(print, Cron("@daily"), name="added")
    scheduler.cron("@daily", tz="UTC", name="decorated in UTC")(print)
    scheduler.add(print, Cron("@daily", "UTC"), name="added in UTC")
    assert [str(job.schedule.tz) for job in scheduler.jobs.values()] == ["Asia/Tokyo", "Asia/Tokyo", "UTC", "UTC"]


def test_nameless_system_zone_is_utc_only_without_a_zone_file(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    zone_file = tmp_path / "localtime"
    monkeypatch.delenv("TZ", raising=False)
    monkeypatch.setattr("tzlocal.get_localzone_name", lambda: None)
    monkeypatch.setattr(_zones, "_SYSTEM_ZONE_FILE", str(zone_file))
    assert str(Cron("@daily", "local").tz) == "UTC"
    zone_file.touch()
    with pytest.raises(ConfigurationError, match=f"time zone '{str(zone_file)[:20]}.* has no known name"):
        Cron("@daily", "local")


USES_OF_A_ZONE = {
    "Cron": lambda tz: Cron("0 9 * * *", tz),
    "Every": lambda tz: Every(days=1, tz=tz),
    "At": lambda tz: At("2090-07-01 09:00", tz),
    "Scheduler": lambda tz: Scheduler("memory://", tz=tz),
    "decorator": lambda tz: Scheduler("memory://").cron(hour=9, tz=tz),
}
USES_OF_A_TIME = {
    "At": At,
    "start": lambda time: Every(hours=1, start=time),
    "end": lambda time: Cron("0 9 * * *", end=time),
    "enqueue": lambda time: Scheduler("memory://").enqueue("mail", at=time),
}


@pytest.mark.parametrize("use", USES_OF_A_ZONE.values(), ids=USES_OF_A_ZONE)
@pytest.mark.parametrize(("name", "place"), [("EST", "America/New_York"), (" MST", "America/Denver")])
def test_zone_without_daylight_saving_time_is_refused_with_a_place(use, name, place) -> None:
    with pytest.raises(ConfigurationError, match=place):
        use(name)
    use(place)


@pytest.mark.parametrize("use", USES_OF_A_TIME.values(), ids=USES_OF_A_TIME)
def test_pytz_zone_is_refused_as_tzinfo_but_can_localize(use) -> None:
    berlin = pytz.timezone("Europe/Berlin")
    with pytest.raises(ConfigurationError, match=r"ZoneInfo\('Europe/Berlin'\).*localize"):
        use(datetime(2090, 7, 1, 9, tzinfo=berlin))
    use(berlin.localize(datetime(2090, 7, 1, 9)))


@pytest.mark.parametrize("kind", [lambda tz: Cron("0 0 * * *", tz), lambda tz: Every(days=1, tz=tz)])
def test_job_that_is_stored_in_est_is_still_imported_and_run(kind) -> None:
    old, scheduler, hours = MemoryStore(), Scheduler("memory://"), []
    old.put_job("digest", "digest", kind(ZoneInfo("EST")))
    scheduler.handler("digest")(lambda ctx: hours.append(ctx.slot.hour))
    with Simulation(scheduler, at=old.now()) as simulation:
        load(simulation.store, export(old))
        simulation.advance(days=2)
    assert set(hours) == {5}
