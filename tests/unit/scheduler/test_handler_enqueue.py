"""A handler's own `enqueue` and `using`."""

import functools
import pickle
from copy import deepcopy
from datetime import UTC, datetime, timedelta

import pytest
from flask import Flask

from leaselib import ConfigurationError, RunContext, Scheduler
from leaselib.integrations.flask import Jobs
from leaselib.testing import Simulation

START = datetime(2030, 1, 1, tzinfo=UTC)
HOUR = timedelta(hours=1)


@pytest.fixture
def scheduler():
    return Scheduler("memory://")


@pytest.fixture
def send(scheduler):
    return scheduler.handler("send")(lambda user: None)


def logged(func):
    return functools.wraps(func)(lambda *args, **kwargs: func(*args, **kwargs))


def without_keywords(func):
    return functools.wraps(func)(lambda *args: func(*args))


def greet(user, lang="en"):
    return [user, lang]


def run_in_the_middle(user, run: RunContext, lang):
    return [user, lang]


class Mailer:
    def __call__(self, user): ...

    def send(self, user): ...

    @classmethod
    def send_all(cls): ...


@pytest.mark.parametrize(("args", "kwargs"), [((1, "de"), {}), ((1,), {"lang": "de"}), ((), {"user": 1, "lang": "de"})])
@pytest.mark.parametrize(
    "func",
    [
        greet,
        logged(greet),
        functools.cache(greet),
        functools.partial(lambda shop, user, lang: [user, lang], "paris"),
        lambda ctx, user, lang: [user, lang],
        lambda ctx, /, user, lang: [user, lang],
        lambda user, lang, ctx: [user, lang],
        lambda user, lang, *, ctx: [user, lang],
        run_in_the_middle,
    ],
)
def test_arguments_are_stored_by_name_and_reach_the_function(scheduler, func, args, kwargs):
    assert scheduler.handler("greet")(func) is func
    with Simulation(scheduler, eager=True):
        job = scheduler.view(func.enqueue(*args, **kwargs))
    assert (job.handler, job.kwargs, job.result) == ("greet", {"user": 1, "lang": "de"}, [1, "de"])


def test_argument_may_have_the_name_of_an_option(scheduler):
    kwargs = dict.fromkeys(("self", "handler", "kwargs", "delay", "using", "context"), 1)
    func = scheduler.handler("any")(lambda **kwargs: None)
    assert scheduler.get_job(func.enqueue(**kwargs)).kwargs == kwargs


@pytest.mark.parametrize(
    ("func", "args", "kwargs", "remedy"),
    [
        (greet, (), {}, "missing a required argument: 'user'"),
        (greet, ("hunter2", 2, 3), {}, "too many positional arguments"),
        (greet, ("hunter2",), {"user": 2}, "multiple values"),
        (greet, ("hunter2",), {"delay": 60}, r"\.using\(delay=60\)"),
        (lambda *users: None, ("hunter2",), {}, "ordinary parameters"),
        (lambda user, /: None, ("hunter2",), {}, "ordinary parameters"),
        (lambda template, context, subject="": None, ("hunter2", {}), {}, "by name"),
        (without_keywords(lambda user: None), ("hunter2",), {}, r"take \(\*args, \*\*kwargs\)"),
        (Mailer().send, ("hunter2",), {}, r"scheduler\.enqueue\('handler name'"),
    ],
)
def test_call_that_cannot_work_is_refused_with_its_remedy(scheduler, func, args, kwargs, remedy):
    scheduler.handler("send")(func)
    with pytest.raises(ConfigurationError, match=remedy) as refusal:
        func.enqueue(*args, **kwargs)
    assert "hunter2" not in str(refusal.value)
    assert list(scheduler.find_jobs()) == []


def test_decorator_above_the_handler_is_not_bypassed(scheduler, monkeypatch):
    monkeypatch.setitem(globals(), "greet", logged(scheduler.handler(greet)))
    with pytest.raises(ConfigurationError, match="on top"):
        greet.enqueue(1)


def test_function_with_two_names_is_refused(scheduler, send):
    scheduler.handler("mail")(send)
    with pytest.raises(ConfigurationError, match=r"scheduler\.enqueue\('send'"):
        send.enqueue(1)


@pytest.mark.parametrize("method", [Mailer.send, vars(Mailer)["send_all"], vars(Mailer)["send_all"].__func__])
def test_unbound_method_gets_advice_for_a_handler(scheduler, method):
    with pytest.raises(ConfigurationError, match=r"scheduler\.handler\(Mailer"):
        scheduler.handler(method)


@pytest.mark.parametrize(
    "when", [{"delay": "1h"}, {"at": START + HOUR}, {"run_after": START + HOUR}, {"run_after": HOUR}]
)
def test_options_apply_only_to_what_using_returns(scheduler, send, when):
    with Simulation(scheduler, at=START):
        later = send.using(**when)
        jobs = [scheduler.get_job(each.enqueue(1)) for each in (later.using(max_late=60), later, send)]
    assert [job.next_run_time for job in jobs] == [START + HOUR, START + HOUR, START]
    assert [job.options for job in jobs] == [{"max_late": 60}, {}, {}]


@pytest.mark.parametrize(
    ("options", "remedy"),
    [
        ({"countdown": 5}, "Use delay"),
        ({"dealy": 5}, "Did you mean 'delay'"),
        ({"kwargs": {"user": 1}}, r"\.enqueue\(\*args"),
        ({"task_id": "a"}, "put_job"),
        ({"run_after": HOUR, "delay": 5}, "Keep one of them"),
    ],
)
def test_wrong_option_is_refused_with_its_remedy(send, options, remedy):
    with pytest.raises(ConfigurationError, match=remedy):
        send.using(**options)


def test_last_scheduler_gets_the_job(scheduler, send):
    last = Scheduler("memory://")
    last.handler("send")(send)
    name = send.enqueue(1)
    assert (scheduler.get_job(name), last.get_job(name).kwargs) == (None, {"user": 1})


def test_current_flask_application_gets_the_job():
    jobs = Jobs()
    before = jobs.handler("before")(lambda user: None)
    apps = [Flask("shop"), Flask("blog")]
    for app in apps:
        app.config["LEASELIB_URL"] = "memory://"
        jobs.init_app(app, start=False)
    after = jobs.handler("after")(lambda user: None)
    for app in apps:
        with app.app_context():
            before.enqueue(app.name)
            after.using(delay=60).enqueue(app.name)
    for app in apps:
        assert [job.kwargs["user"] for job in app.extensions["leaselib"].find_jobs()] == [app.name] * 2
    with pytest.raises(RuntimeError, match="app_context"):
        before.enqueue(1)


def test_applications_own_attributes_and_objects_are_left_alone(scheduler):
    def queued(): ...

    queued.enqueue = "another queue's"
    mailer = Mailer()
    scheduler.handler(queued)
    scheduler.handler("mailer")(mailer)
    assert (queued.enqueue, vars(mailer)) == ("another queue's", {})


def test_registered_partial_can_be_pickled_without_its_scheduler(scheduler):
    copy = pickle.loads(pickle.dumps(scheduler.handler("german")(functools.partial(greet, lang="de"))))
    assert copy(1) == [1, "de"]
    with pytest.raises(ConfigurationError, match="Use the original"):
        copy.enqueue(1)


def test_deep_copies_of_the_methods_enqueue_on_the_same_scheduler(scheduler, send):
    german = scheduler.handler("german")(functools.partial(greet, lang="de"))
    for enqueue in (deepcopy(send.enqueue), deepcopy(send.using(delay=60)).enqueue, deepcopy(german).enqueue):
        assert scheduler.view(enqueue(1)).kwargs == {"user": 1}
