"""The `check` command."""

import sqlite3
import sys
from contextlib import closing

import pytest

from leaselib._monitoring.reports.store_clock import ClockReading
from leaselib._util.clock import from_ms
from leaselib.cli._commands import check
from leaselib.cli._commands.check import check_clock, check_time_zones, check_write_latency
from leaselib.stores._finding import ERROR, OK, WARNING


def test_safe_store_passes(cli, db):
    db.path.chmod(0o600)
    result = cli("check", db.url)
    assert result.code == 0
    assert result.out.splitlines()[-1].startswith("0 errors, ")


def test_unsafe_setting_is_listed_first_with_advice(cli, db):
    db.path.parent.chmod(0o755)
    db.path.chmod(0o666)
    result = cli("check", db.url)
    assert result.code == 1
    assert result.out.splitlines()[1].split()[:2] == ["error", "permissions"]
    assert f"chmod o-w {db.path}" in result.out
    report = cli("check", db.url, "--json").json()
    assert report["troubles"] == 1
    assert {finding["what"] for finding in report["findings"] if finding["level"] == "trouble"} == {"permissions"}
    assert all((finding["advice"] is None) == (finding["level"] == "fine") for finding in report["findings"])


@pytest.mark.slow
def test_failed_write_is_reported_with_cause(cli, db):
    with closing(sqlite3.connect(db.path, isolation_level=None)) as other:
        other.execute("BEGIN IMMEDIATE")
        result = cli("check", db.url, "--timeout", "0.3")
    assert result.code == 1
    assert result.out.splitlines()[1].split()[:2] == ["error", "writes"]
    assert "database is locked" in result.out


def test_time_zone_source_and_version_are_reported(tmp_path, monkeypatch):
    monkeypatch.setattr("zoneinfo.TZPATH", (str(tmp_path / "none"), str(tmp_path)))
    assert check_time_zones().found.endswith(", from the tzdata package")
    (tmp_path / "Europe").mkdir()
    (tmp_path / "Europe" / "Paris").touch()
    assert check_time_zones().found == f"unknown version, from {tmp_path}"
    (tmp_path / "+VERSION").write_text("2024a\n")
    assert check_time_zones().found == f"2024a, from {tmp_path}"
    (tmp_path / "tzdata.zi").write_text("# version 2025b\n# 2019c\n")
    assert check_time_zones().found == f"2025b, from {tmp_path}"


def test_missing_time_zone_data_is_a_warning(monkeypatch):
    monkeypatch.setattr("zoneinfo.TZPATH", ())
    monkeypatch.setitem(sys.modules, "tzdata", None)
    finding = check_time_zones()
    assert finding.level == WARNING
    assert "Install the tzdata package" in finding.advice


@pytest.mark.parametrize(("slowest_s", "level"), [(0.4, OK), (0.5, WARNING), (3.0, ERROR)])
def test_write_latency_thresholds(slowest_s, level):
    finding = check_write_latency([0.001, slowest_s])
    assert finding.level == level
    assert bool(finding.advice) == (level != OK)


@pytest.mark.parametrize(
    ("offset_s", "uncertainty_s", "level"), [(0.9, 0.001, OK), (-1.4, 0.5, OK), (-60, 0.5, WARNING)]
)
def test_clock_offset_thresholds(offset_s, uncertainty_s, level):
    finding = check_clock(ClockReading(now=from_ms(0), epoch="", offset_s=offset_s, uncertainty_s=uncertainty_s))
    assert finding.level == level
    assert bool(finding.advice) == (level != OK)


def test_slow_store_gets_fewer_test_writes(cli, db, monkeypatch):
    monkeypatch.setattr(check, "measure_s", lambda write: 0.75)
    assert "(3 writes)" in cli("check", db.url).out


def test_time_zone_file_without_a_version_is_passed_over(tmp_path, monkeypatch):
    monkeypatch.setattr("zoneinfo.TZPATH", (str(tmp_path),))
    (tmp_path / "Europe").mkdir()
    (tmp_path / "Europe" / "Paris").touch()
    (tmp_path / "tzdata.zi").write_text("# version unknown\n")
    (tmp_path / "+VERSION").write_text("2024a\n")
    assert check_time_zones().found == f"2024a, from {tmp_path}"
