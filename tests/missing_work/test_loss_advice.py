"""The warning about lost slots suggests a command that does the missing work, and repeats none."""

import logging
import re
import shlex
from datetime import UTC, datetime, timedelta

import pytest

from leaselib import At, Cron, Every, Scheduler, overview
from leaselib.cli import run_command
from leaselib.testing import Simulation


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["code", "stored"])
@pytest.mark.parametrize("takes_ctx", [True, False])
@pytest.mark.parametrize("catch_up", [0, "1h"])
def test_first_command_in_the_warning_does_the_missing_work_once(caplog, kind, takes_ctx, catch_up):
    calls = []
    function = (lambda ctx: calls.append(ctx.slot)) if takes_ctx else (lambda: calls.append(None))
    scheduler = Scheduler("memory://", catch_up=catch_up)
    scheduler.add(function, Every(hours=1), name="sync") if kind == "code" else scheduler.handler("work")(function)
    with Simulation(scheduler) as simulation:
        if kind == "stored":
            scheduler.put_job("sync", "work", Every(hours=1))
        simulation.advance(minutes=90)
        simulation.kill()
        simulation.advance(hours=3)
        simulation.start()
        simulation.advance(minutes=1)
        (warning,) = (record.getMessage() for record in caplog.records if record.levelno >= logging.WARNING)
        calls.clear()
        words = shlex.split(re.search(r"`leaselib ([^`]*)`", warning)[1].replace(" URL", ""))
        assert run_command(words, "sqlite:///jobs.db", simulation.store) == 0
        simulation.advance(minutes=1)
        has_caught_up = bool(catch_up) and not takes_ctx  # That call has done the work of the lost slots too.
        assert bool(calls) != has_caught_up
        assert ("only clears the list" in warning) != takes_ctx
        (job,) = overview(simulation.store)
        assert not job.lost
        assert not job.needs_rerun


def test_job_that_covers_missed_slots_gets_no_command(caplog):
    scheduler = Scheduler("memory://")
    scheduler.add(lambda ctx: None, Every(hours=1), name="sync", covers_missed=True)
    with Simulation(scheduler) as simulation:
        simulation.kill()
        simulation.advance(hours=3.5)
        simulation.start()
        simulation.advance(minutes=1)
    assert "needs no rerun" in caplog.text
    assert "`leaselib" not in caplog.text


@pytest.mark.parametrize("kind", ["code", "stored"])
@pytest.mark.parametrize("schedule", ["one-off", "ending"])
@pytest.mark.parametrize("fate", ["lost", "failed"])
def test_last_slot_alerts_with_a_remedy_despite_covers_missed(caplog, capsys, kind, schedule, fate):
    scheduler, alerts = Scheduler("memory://", covers_missed=True, catch_up=0, max_late=60), []
    scheduler.on_problem(lambda subject, text: alerts.append(text))
    scheduler.handler("work")(lambda ctx: 1 / 0)
    with Simulation(scheduler, raise_errors=False) as simulation:
        when = simulation.now + timedelta(minutes=5)
        last_slot = At(when) if schedule == "one-off" else Every(hours=1, start=when, end=when + timedelta(minutes=1))
        if kind == "code":
            scheduler.add(lambda ctx: 1 / 0, last_slot, name="sync")
        else:
            scheduler.put_job("sync", "work", last_slot)
        simulation.advance(minutes=1)
        if fate == "lost":
            simulation.freeze(600)
        simulation.advance(minutes=15)
        run_command(["status"], "sqlite:///jobs.db", simulation.store)
    assert "rerun" in alerts[0]
    assert not re.search("next success|needs no rerun", alerts[0] + caplog.text + capsys.readouterr().out)


def test_lost_slots_at_the_end_of_a_schedule_alert_despite_covers_missed():
    scheduler, alerts = Scheduler("memory://", covers_missed=True, catch_up=0, max_late=30), []
    scheduler.on_problem(lambda subject, text: alerts.append((subject, text)))
    with Simulation(scheduler) as simulation:
        first = simulation.now + timedelta(minutes=2)
        scheduler.add(lambda ctx: None, Every(60, start=first, end=first + timedelta(seconds=150)), name="sync")
        simulation.advance(minutes=1)
        simulation.freeze(300)
        simulation.advance(minutes=6)
    assert any("lost" in subject and "rerun" in text for subject, text in alerts)


def test_refused_manual_run_is_not_called_a_lost_slot(caplog):
    scheduler = Scheduler("memory://", max_workers=1)
    scheduler.add(lambda ctx: None, Every(days=1), name="report")
    scheduler.add(lambda: scheduler.run_now("report"), Every(hours=1), name="sync")
    with Simulation(scheduler) as simulation:
        simulation.advance(hours=1)
    assert "No thread was free for this manual run" in caplog.text
    assert "lost" not in caplog.text


def test_refused_manual_run_sends_no_alert_and_throttles_none(caplog):
    scheduler, alerts = Scheduler("memory://", max_workers=1, catch_up=0, max_late=30), []
    scheduler.on_problem(lambda subject, text: alerts.append(subject))
    scheduler.add(lambda: scheduler.run_now("report"), Every(hours=1), name="sync")
    scheduler.add(lambda ctx: None, Cron("10 * * * *"), name="report")
    with Simulation(scheduler, at=datetime(2031, 3, 4, 2, 59, tzinfo=UTC)) as simulation:
        simulation.advance(minutes=9)
        assert "No thread was free for this manual run" in caplog.text
        assert alerts == []

        simulation.freeze(160)  # The slot of 03:10 is lost, but is not yet overdue.
        simulation.advance(minutes=3)
        assert alerts == ["report has lost slots"]


def test_losses_beyond_the_summary_get_no_advice(caplog):
    caplog.set_level(logging.INFO, "leaselib")
    scheduler = Scheduler("memory://")
    for number in range(12):
        scheduler.add(lambda ctx: None, Every(hours=1), name=f"sync-{number}")
    with Simulation(scheduler) as simulation:
        simulation.kill()
        simulation.advance(hours=3.5)
        simulation.start()
        simulation.advance(minutes=1)
    skips = [(one.levelname, "--missing" in one.getMessage()) for one in caplog.records if one.msg == "%s%s"]
    assert skips == [("WARNING", True)] * 10 + [("INFO", False)] * 2


def test_hand_over_is_no_warning(caplog):
    caplog.set_level(logging.INFO, "leaselib")
    scheduler = Scheduler("memory://")
    scheduler.add(lambda ctx: ctx.sleep(5), Every(hours=1), name="sync")
    with Simulation(scheduler) as simulation:
        simulation.at_check(1, scheduler.stop)
        simulation.advance(hours=1)
    assert [one.levelname for one in caplog.records if one.getMessage().startswith("interrupted")] == ["INFO"]
