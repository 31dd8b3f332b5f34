"""Spellings of UTC, the machine's zone and the scheduler's default zone."""

from __future__ import annotations

from pathlib import Path

import pytest

from leaselib import ConfigurationError, Cron, Scheduler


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


def test_scheduler_zone_applies_to_schedules_without_their_own() -> None:
    scheduler = Scheduler("memory://", tz="Asia/Tokyo")
    scheduler.cron("@daily", name="decorated")(print)
    scheduler.add(print, Cron("@daily"), name="added")
    scheduler.cron("@daily", tz="UTC", name="decorated in UTC")(print)
    scheduler.add(print, Cron("@daily", "UTC"), name="added in UTC")
    assert [str(job.schedule.tz) for job in scheduler.jobs.values()] == ["Asia/Tokyo", "Asia/Tokyo", "UTC", "UTC"]
