"""What `leaselib pause` and `leaselib resume` do and print."""

import pytest

from leaselib import At
from leaselib.cli import _bulk
from leaselib.cli._commands import resume

FUTURE = At("2090-01-01T00:00:00Z")


@pytest.fixture
def paused(db):
    """Pause all jobs. The job `charge` also has a shorter pause of its own."""
    db.add_run("charge")
    db.add_run("report")
    db.store.pause("charge", until="2h")
    db.store.pause(None)


def test_timed_pause_prints_local_and_utc_end(cli, db):
    db.add_run()
    result = cli("pause", db.url, "sync", "--until", "2h", "--reason", "the \x1b[2Jdisk", "--actor", "ann")
    pause = db.store.status(["sync"])[0].paused
    assert (pause.actor, pause.reason) == ("ann", "the \x1b[2Jdisk")
    assert (result.code, result.err) == (0, "")
    assert result.out.startswith(f"Paused sync until {pause.until.astimezone():%Y-%m-%d %H:%M:%S %Z} (")
    assert f"{pause.until:%H:%M:%S}Z" in result.out
    assert cli("resume", db.url, "sync") == (0, "Resumed sync.\n", "")
    assert db.store.status(["sync"])[0].paused is None
    assert cli("resume", db.url, "sync") == (0, "Job sync is not paused.\n", "")


def test_pause_and_resume_default_to_all_jobs(cli, db):
    new_jobs = "New jobs are paused, including those that your application enqueues.\n"
    assert cli("pause", db.url) == (0, new_jobs, "")
    assert cli("resume", db.url) == (0, "Ended the pause of all jobs.\n", "")
    db.add_run("a")
    db.add_run("b\u202e")
    assert cli("pause", db.url).out == f"Paused a.\nPaused b\\u202e.\n{new_jobs}"
    assert cli("pause", db.url, "--json").json()["until"] is None
    assert len(cli("resume", db.url, "--json").json()["resumed"]) == 2
    assert cli("resume", db.url) == (0, "No jobs are paused.\n", "")


def test_status_names_a_pause_of_all_jobs_and_the_command_that_ends_it(cli, db):
    cli("pause", db.url, "--handler", "send")
    cli("pause", db.url)
    report = " ".join(cli("status", db.url).out.split())
    assert "paused all jobs, including new ones. To end that pause, use `leaselib resume " in report
    cli("resume", db.url)
    report = " ".join(cli("status", db.url).out.split())
    assert "paused handlers send" in report
    assert "all jobs" not in report


def test_timed_pause_says_whose_pause_it_replaces(db, cli):
    db.add_run("sync")
    db.store.pause("sync", actor="night-shift")
    result = cli("pause", db.url, "sync", "--until", "1h")
    assert result.code == 0
    assert "'night-shift' set without an end" in result.err


def test_bulk_pause_names_the_jobs_that_keep_a_longer_pause(cli, db):
    db.add_run("charge")
    db.add_run("report")
    db.store.pause("charge")
    result = cli("pause", db.url, "--until", "2h")
    assert (result.row("Kept"), "report" in result.row("Paused")) == ("Kept the longer pause of charge.", True)
    assert cli("resume", db.url, "--bulk-only").out == "Resumed report.\n"


@pytest.mark.usefixtures("paused")
@pytest.mark.parametrize("selection", [[], ["charge"], ["--prefix", "ch"]])
def test_resume_does_not_call_a_job_resumed_that_keeps_its_own_pause(cli, db, selection):
    first, *others = cli("resume", db.url, "--bulk-only", *selection).out.splitlines()
    assert first.startswith("Ended the bulk pause of charge. It stays paused")
    assert others == ([] if selection else ["Resumed report."])


@pytest.mark.usefixtures("paused")
def test_total_of_a_bulk_only_resume_does_not_say_that_the_jobs_run_again(cli, db, monkeypatch):
    for module in (_bulk, resume):
        monkeypatch.setattr(module, "MAX_LISTED_JOBS", 1)
    assert cli("resume", db.url, "--bulk-only").out.startswith("Ended the bulk pause of 2 jobs.")


@pytest.mark.slow
def test_resuming_a_handler_says_whether_it_was_paused(cli, db):
    db.store.put_job("mail:1", "mail", FUTURE)
    db.store.pause(handler="mail")
    assert cli("status", db.url).row("paused").split() == ["paused", "handlers", "mail"]
    for handler in ("mail", None):  # The second command finds no pause to end.
        assert cli("resume", db.url, "--handler", "mail", "--json").json() == {"resumed": [], "handler": handler}
    assert "The handler mail is not paused" in cli("resume", db.url, "--handler", "mail").out


@pytest.mark.slow
def test_resume_reports_only_what_it_has_ended(cli, db, monkeypatch):
    db.store.put_job("mail:1", "mail", FUTURE, paused=True)
    assert cli("resume", db.url, "mail:1", "--bulk-only").out == "No bulk pause is in effect.\n"
    assert cli("resume", db.url, "mail:1", "--json").json() == {"resumed": ["mail:1"]}
    db.store.pause("mail:1")
    monkeypatch.setattr("leaselib.cli._commands.resume.MAX_LISTED_JOBS", 0)
    assert cli("resume", db.url, "--prefix", "mail").out == "Resumed mail:1.\n"
