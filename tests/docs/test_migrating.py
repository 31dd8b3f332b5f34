"""What the page promises to users of APScheduler holds, and its loop keeps their jobs' times, arguments and pauses."""

import re
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest

from leaselib import ConfigurationError, Scheduler
from leaselib.testing import Simulation
from tests.docs import pages

background = pytest.importorskip("apscheduler.schedulers.background")

PARIS = ZoneInfo("Europe/Paris")
START = datetime(2100, 1, 4, 9, 7, tzinfo=UTC)


def remind(user, text="Tea"):
    """Stand for the function of a stored job."""


def mail(user, **headers):
    """Stand for a function that takes any keywords."""


@pytest.fixture
def old():
    scheduler = background.BackgroundScheduler(timezone=PARIS)
    yield scheduler
    scheduler.shutdown()


@pytest.fixture
def convert(old, load_example):
    def convert():
        scheduler = Scheduler("memory://")
        load_example(pages.example("migrating.md", "def convert"))["convert"](old, scheduler)
        return scheduler.get_job("remind:42")

    return convert


@pytest.mark.parametrize(
    "trigger",
    [
        {"trigger": "date", "run_date": START},
        {"trigger": "interval", "hours": 5, "start_date": START},
        {"trigger": "cron", "hour": 6, "day_of_week": "tue-fri", "start_date": START},
        {"trigger": "cron", "week": 3, "start_date": START},
        {"trigger": "cron", "day": "last", "minute": "*/20", "start_date": START},
    ],
    ids=["date", "interval", "weekdays", "week", "last day"],
)
def test_converted_job_runs_at_the_same_time(old, convert, trigger):
    old.add_job(remind, id="remind:42", args=[42], kwargs={"text": "Coffee"}, **trigger)
    job = convert()
    assert (job.handler, job.kwargs) == ("remind", {"user": 42, "text": "Coffee"})
    assert job.next_run_time == old.get_job("remind:42").next_run_time


def test_paused_job_stays_paused(old, convert):
    old.add_job(remind, "interval", id="remind:42", args=[42], hours=1, next_run_time=None)
    assert convert().paused


@pytest.mark.parametrize(("user", "weekday"), [(42, 0), ({42}, "mon")], ids=["numbered weekday", "a set"])
def test_job_that_cannot_be_converted_raises(old, convert, user, weekday):
    old.add_job(remind, "cron", id="remind:42", args=[user], day_of_week=weekday)
    with pytest.raises(ConfigurationError):
        convert()


def test_converted_function_receives_its_further_keywords(old, convert):
    old.add_job(mail, "date", id="remind:42", args=[42], kwargs={"cc": "boss"}, run_date=START)
    assert convert().kwargs == {"user": 42, "cc": "boss"}


def test_slot_that_passed_before_the_conversion_is_rerun_once(old, load_example):
    slot = datetime(2100, 1, 4, 6, tzinfo=PARIS)
    job = old.add_job(remind, "cron", id="remind:42", args=[42], hour=6, next_run_time=slot)
    calls = []
    scheduler = Scheduler("memory://")
    scheduler.handler("remind")(lambda ctx, user: calls.append(ctx.slot))
    (rerun,) = (span for span in pages.code_spans(pages.read("migrating.md")) if "next_run_time)" in span)
    with Simulation(scheduler, at=slot + timedelta(minutes=10)) as simulation:
        load_example(pages.example("migrating.md", "def convert"))["convert"](old, scheduler)
        simulation.advance(minutes=1)
        eval(rerun, {"scheduler": scheduler, "job": job})
        simulation.advance(hours=1)
    assert calls == [slot]


def equivalents(scheduler, method):
    """Return the methods that the error for one of APScheduler's names."""
    with pytest.raises(AttributeError) as error:
        getattr(scheduler, method)
    return [getattr(scheduler, name) for name in re.findall(r"(\w+)\(", str(error.value))]


def test_each_method_for_a_single_job_exists_or_names_its_equivalent():
    scheduler = Scheduler("memory://")
    methods = [name for name in dir(background.BackgroundScheduler) if re.fullmatch("[a-z]+_job", name)]
    assert len(methods) >= 8
    for method in methods:
        assert hasattr(scheduler, method) or equivalents(scheduler, method), method


def test_equivalents_pause_resume_and_remove_a_job():
    calls = []
    scheduler = Scheduler("memory://", catch_up=0)
    scheduler.cron(hour=6, name="report")(lambda ctx: calls.append(ctx.slot.day))
    with Simulation(scheduler) as simulation:
        for method in ("pause_job", "resume_job", "remove_job"):
            equivalents(scheduler, method)[0]("report")
            simulation.advance(days=1)
    assert calls == [2]
