"""The `status` and `instances` commands."""

import re
import time
from datetime import datetime

import pytest

from leaselib._util.clock import SystemClock
from leaselib._util.formatting import escape, format_iso
from tests.support.operators.cli import HOSTILE_TEXT, assert_no_control_characters
from tests.support.plugins.deadlines import deadline
from tests.support.records.instance_info import report_progress

HOUR = 3600
JOBS = {"sync": "every 5 min"}


def test_empty_store(cli, db):
    result = cli("status", db.url)
    assert result.code == 0
    assert "No jobs found." in result.out
    assert cli("status", db.url, "--json").json()["jobs"] == []
    assert cli("instances", db.url) == (0, "No instances found.\n", "")


def test_shows_latest_run_and_lease_state(cli, db, monkeypatch):
    now_ms = db.clock.wall_ms()
    monkeypatch.setattr(SystemClock, "wall_ms", lambda self: now_ms)
    db.add_run("ended", ago=100)
    db.add_run("broken", "failed", error="ValueError: no")
    db.add_run("live", "running", ago=5, lease=1000)
    db.add_run("dead", "running", ago=100, lease=10)
    db.add_run("leaving", "released", ago=100)
    result = cli("status", db.url)
    assert result.code == 0
    assert re.search("success .* 99 s .* 1 ok", result.row("ended"))
    assert "failed" in result.row("broken")
    assert "running for" in result.row("live")
    assert "16 min" not in result.row("live"), "the time left on the lease is not the job's"
    assert re.search("expired 90 s ago .* 1 unfinished", result.row("dead"))
    assert "released 99 s ago" in result.row("leaving")


def test_counts_last_100_runs_and_lists_older_unfinished_run(cli, db):
    old_slot = db.add_run("sync", "running", ago=5000, runner="old-runner")
    for number in range(105):
        db.add_run("sync", "failed" if number % 10 == 0 else "success", ago=1000 - number, history_size=1000)
    (job,) = cli("status", db.url, "--json").json()["jobs"]
    assert job["counted"] == sum(job["counts"].values()) == 100
    assert job["counts"]["failed"] == 10
    assert [run["slot"] for run in job["unfinished"]] == [format_iso(old_slot)]
    latest, failed_slots, older = cli("status", db.url).out.splitlines()[-3:]
    assert failed_slots.strip() == "11 failed slots still need a rerun"
    assert "90 ok, 10 failed, 1 unfinished" in latest
    assert "success" in latest
    assert "old-runner" in older


def test_json_values(cli, db):
    slot = db.add_run("sync", "running", ago=10, lease=100, runner="api-7", checkpoint='{"at": 3}')
    result = cli("status", db.url, "--json")
    status = result.json()
    assert (result.code, status["reachable"], status["namespace"], status["store"]) == (0, True, "default", db.url)
    with deadline():
        assert status["clock_offset"] == pytest.approx(0, abs=0.5)
    assert abs(datetime.fromisoformat(status["now"]).timestamp() - time.time()) < 30
    run = status["jobs"][0]["last"]
    assert run["slot"] == format_iso(slot)
    assert (run["status"], run["attempt"], run["runner"], run["lease"]) == ("running", 1, "api-7", 100)
    assert run["lease_state"] == "live"
    assert 60 < run["lease_left"] <= 91
    assert 10 <= run["age"] < 40
    assert run["checkpoint"] == {"at": 3}
    assert run["attempts"][0]["outcome"] is None


def test_malformed_record_fails_without_hiding_other_jobs(cli, db):
    db.add_run("bad")
    db.sql("UPDATE leaselib_runs SET status = ?", HOSTILE_TEXT)
    db.add_run("good")
    result = cli("status", db.url)
    assert result.code == 1
    assert "unreadable" in result.row("bad")
    assert "success" in result.row("good")
    assert escape(db.store.status(["bad"])[0].error) in result.out
    assert_no_control_characters(result.out)
    result = cli("status", db.url, "--json")
    assert (result.code, result.json()["malformed"]) == (1, 1)
    assert {job["job"]: job["error"] is None for job in result.json()["jobs"]} == {"bad": False, "good": True}
    assert cli("runs", db.url, "bad").code == 1
    assert "malformed" in cli("runs", db.url, "bad", "--json").json()["error"]


def test_job_without_runs_shows_next_slot_and_instances(cli, db):
    db.add_instance("app-1", JOBS, started_ago=0)
    db.add_instance("app-2", JOBS, started_ago=0)
    db.add_instance("app-0", JOBS, seen_ago=HOUR)
    result = cli("status", db.url)
    assert result.row("online").endswith(" 2 instances, 0 of 8 threads busy")
    assert "app-1 + 1  every 5 min" in result.row("sync")
    (job,) = cli("status", db.url, "--json").json()["jobs"]
    assert job["next"].endswith(":00.000Z")
    assert (job["schedule"], job["versions"][0]["alive"], job["last"]) == ("every 5 min", 2, None)


def test_differing_definitions_are_listed(cli, db):
    db.add_instance("old", JOBS)
    db.add_instance("new", {"sync": {"schedule": "every 1 min", "lease_ms": 5000}}, started_ago=60)
    assert "job definitions differ: every 1 min, lease_ms=5000 on new; every 5 min on old" in cli("status", db.url).out


def test_job_without_running_instance_shows_last_seen(cli, db):
    db.add_instance("app-1", JOBS, started_ago=2 * HOUR, seen_ago=HOUR)
    result = cli("status", db.url)
    assert "No instance is running. Start your application or worker. If an instance" in result.row("problems")
    assert "no running instance has this job; last seen " in result.out


@pytest.mark.slow
@pytest.mark.parametrize(
    ("progress", "expected"),
    [
        ([5, 20, "inv\x1boices"], r"[#####...............] 5/20 inv\x1boices, about "),
        ([7, None, "rows"], "    7 rows\n"),
        ([9, 3, ""], "[####################] 9/3\n"),
        ([0, 3, ""], "[....................] 0/3\n"),
        ([1, 10**15, "bytes"], " 1/1000000000000000 bytes\n"),
    ],
)
def test_progress_is_shown(cli, db, progress, expected):
    slot = db.add_run("sync", "running")
    report_progress(db.store, "sync", slot, *progress)
    assert expected in cli("status", db.url).out
    (job,) = cli("status", db.url, "--json").json()["jobs"]
    assert job["last"]["progress"][:3] == job["unfinished"][0]["progress"][:3] == progress
    assert "progress_left" in job["last"]


def test_cancelled_run_of_a_dead_instance_waits_for_no_handler(cli, db):
    db.add_run("sync", "running", ago=100, lease=30)
    with db.clock.frozen(ago=90):
        db.store.cancel("sync", actor="ann", reason="wrong file")
    assert "\n    cancelled by ann: wrong file\n" in cli("status", db.url).out


def test_pending_cancellation_is_shown(cli, db):
    db.add_run("sync", "running")
    assert "cancelled by" not in cli("status", db.url).out
    db.store.cancel("sync", actor="ann", reason="wrong file")
    assert "\n    cancelled by ann: wrong file; waiting for the handler to stop\n" in cli("status", db.url).out


@pytest.mark.parametrize("command", [["status"], ["watch", "--count", "1"]])
def test_filter_prefers_exact_name_over_substring(cli, db, command):
    for name in ("import", "import-orders", "Re-Import", "sync"):
        db.add_run(name)

    def matching(text):
        return [job["job"] for job in cli(*command, db.url, text, "--json").json()["jobs"]]

    assert matching("import") == ["import"]
    assert matching("IMPORT") == ["Re-Import", "import", "import-orders"]
    result = cli(*command, db.url, "synk")
    assert result.code == 1
    assert "Did you mean 'sync'?" in result.err


def test_instances_lists_running_ones_first(cli, db):
    db.add_instance("crashed", {"old": "every 5 min"}, seen_ago=HOUR)
    db.add_instance(HOSTILE_TEXT, JOBS)
    output = cli("instances", db.url).out
    assert_no_control_characters(output)
    assert [line.split()[1:6] for line in output.splitlines()] == [
        ["STATE", "VERSION", "BUSY", "WORKERS", "JOBS"],
        ["up", "0.1.0", "-", "4", "1"],
        ["down", "0.1.0", "-", "4", "1"],
    ]
    assert "1 more not shown" in cli("instances", db.url, "--limit", "1").out
    (instance,) = cli("instances", db.url, "old", "--json").json()["instances"]
    assert (instance["name"], instance["alive"], instance["jobs"]) == ("crashed", False, 1)
    assert cli("instances", db.url, "other").code == 1
