"""A handler's retention, and the mistakes that are easy to make when registering a function."""

import functools
import json
import pickle
from datetime import timedelta

import flask
import pytest

from leaselib import ConfigurationError, Every, Scheduler
from leaselib.integrations.flask import Jobs
from leaselib.testing import Simulation

WEEK_S = 7 * 86_400


def mail():
    return "sent"


def atomic(func):
    return functools.wraps(func)(lambda *args, **kwargs: func(*args, **kwargs))


@pytest.fixture(params=["Scheduler", "Flask"])
def site(request):
    """What registers the functions, and the scheduler that gets them."""
    if request.param == "Scheduler":
        scheduler = Scheduler("memory://")
        return scheduler, scheduler
    app = flask.Flask(__name__)
    app.config.update(LEASELIB_URL="memory://", LEASELIB_START=False)
    return Jobs(app), app.extensions["leaselib"]


@pytest.mark.parametrize(
    ("of_handler", "of_call", "expected"),
    [
        (None, {}, WEEK_S),
        ("1h", {}, 3600),
        (timedelta(days=30), {}, 30 * 86_400),
        (0, {}, 0),
        ("1h", {"retention": 0}, 0),
        ("1h", {"retention": WEEK_S}, WEEK_S),
    ],
)
def test_retention_of_a_handler_is_the_default_of_enqueue_only(site, of_handler, of_call, expected):
    jobs, scheduler = site
    jobs.handler(retention=of_handler)(mail)
    for handler in (mail, "mail"):
        assert scheduler.get_job(scheduler.enqueue(handler, **of_call)).retention == expected
    scheduler.put_job("named", "mail", Every(60))
    assert scheduler.get_job("named").retention == WEEK_S


@pytest.mark.parametrize("retention", [-1, "never", "", True, float("nan"), float("inf"), [1]])
def test_bad_retention_is_refused_at_registration(site, retention):
    jobs, _ = site
    with pytest.raises(ConfigurationError, match="retention must be"):
        jobs.handler(retention=retention)


def test_misplaced_or_misspelled_retention_is_explained():
    with pytest.raises(ConfigurationError, match=r"Pass it to @scheduler\.handler"):
        Scheduler("memory://", retention="1h")
    with pytest.raises(ConfigurationError, match="Did you mean 'retention'"):
        Scheduler("memory://").handler(retension="1h")


@pytest.mark.parametrize("decorator", [atomic, functools.cache, lambda func: atomic(atomic(func))])
def test_function_with_a_decorator_above_ours_is_enqueued_only_by_name(site, decorator):
    jobs, scheduler = site
    outer = decorator(jobs.handler(atomic(mail)))
    with pytest.raises(ConfigurationError, match=rf"{__name__}\.mail .* @scheduler.handler on top"):
        scheduler.enqueue(outer)
    name = scheduler.enqueue("mail")
    assert [job.name for job in scheduler.find_jobs()] == [name]


def test_decorator_that_the_job_keeps_is_accepted(site, caplog):
    class Mailer:
        @atomic
        def send(self):
            return "sent"

    jobs, scheduler = site
    mailer = Mailer()
    jobs.handler(mailer.send)
    for func in (jobs.handler(atomic(mail)), mail, mailer.send):
        scheduler.enqueue(func)
    assert not caplog.messages


def test_name_conflict_names_both_modules_and_advises_another_name_first(site):
    jobs, _ = site
    for register in (jobs.handler, functools.partial(jobs.add, schedule=Every(60), args=[1])):
        register(json.dumps)
        with pytest.raises(ConfigurationError, match=r"json\.dumps.*pickle\.dumps.*another name.*replace=True"):
            register(pickle.dumps)


def test_simulation_takes_functions_in_place_of_names(site):
    jobs, scheduler = site
    jobs.handler("renamed")(mail)
    jobs.handler("omitted")(lambda: None)
    chosen, _ = (jobs.add(lambda: None, Every(60), name=name) for name in ("chosen", "other"))
    with Simulation(scheduler, mail, chosen) as simulation:
        name = scheduler.enqueue(mail)
        scheduler.enqueue("omitted")
        simulation.advance(90)
    assert {event.job for event in simulation.events if event.name == "success"} == {name, "chosen"}
    with pytest.raises(ConfigurationError, match="is not a handler of this scheduler"):
        Simulation(scheduler, atomic)


def test_positional_argument_of_enqueue_gets_an_example(site):
    jobs, scheduler = site
    with pytest.raises(ConfigurationError, match=r"by name, as in enqueue\(export, kwargs=") as raised:
        scheduler.enqueue(jobs.handler(mail), 42)
    assert isinstance(raised.value, TypeError)
