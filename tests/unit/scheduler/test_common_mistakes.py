"""The errors and warnings for common first guesses name the cause and the fix."""

import asyncio
import uuid
from contextlib import closing, nullcontext
from types import SimpleNamespace

import pytest

from leaselib import At, ConfigurationError, Cron, Every, Scheduler
from leaselib.integrations._hosting import HostedScheduler
from leaselib.integrations.flask import Jobs

LATER = At("2099-01-01T00:00Z")


@pytest.fixture
def scheduler():
    scheduler = Scheduler("memory://")
    scheduler.handler("remind")(lambda: None)
    return scheduler


@pytest.mark.parametrize(("method", "fix"), [("add_job", "put_job"), ("task", "every"), ("shutdown", "stop")])
def test_method_of_another_scheduler_names_its_equivalent(scheduler, method, fix):
    for owner in (scheduler, Jobs()):
        with pytest.raises(AttributeError, match=fix):
            getattr(owner, method)


def test_other_missing_attributes_get_the_usual_error(scheduler):
    with pytest.raises(AttributeError, match="'Scheduler' object has no attribute 'unheard_of'"):
        _ = scheduler.unheard_of


@pytest.mark.parametrize(
    ("option", "fix"),
    [("retries", "retry_on=OSError"), ("max_retries", "retry_on=OSError"), ("timeout", "Use max_runtime")],
)
def test_guessed_option_names_its_equivalent(scheduler, option, fix):
    options = {option: 3}
    for call in (
        lambda: Scheduler("memory://", **options),
        lambda: scheduler.every(5, **options),
        lambda: scheduler.handler("other", **options),
        lambda: scheduler.put_jobs([{"name": "job", "handler": "remind", "schedule": LATER, **options}]),
    ):
        with pytest.raises(ConfigurationError, match=f"Unknown option '{option}'.*{fix}"):
            call()


def test_misspelled_handler_gets_one_warning_and_the_job_is_put(scheduler, caplog):
    scheduler.put_job("elsewhere", "invoice", LATER)
    assert caplog.messages == []
    assert scheduler.put_jobs([("a", "remnid", LATER), ("b", "remnid", LATER)]) == 2
    scheduler.put_job("c", "Remind", LATER)
    assert [message.endswith("Did you mean 'remind'?") for message in caplog.messages] == [True, True]


def test_ended_schedule_in_put_jobs_names_the_job_and_what_was_put(scheduler):
    jobs = [("a", "remind", LATER), ("b", "remind", Every(60, end="2020-01-01T00:00Z")), ("c", "remind", LATER)]
    with pytest.raises(ConfigurationError, match=r"job 'b' .* later end.* among the first 3 have been put"):
        scheduler.put_jobs(jobs)
    assert scheduler.store.jobs() == ["a", "c"]


class AsyncConnection:
    """Like SQLAlchemy's, whose `connection` attribute raises."""

    @property
    def connection(self):
        raise NotImplementedError

    async def close(self):
        pass


@pytest.mark.parametrize(
    "connection",
    [AsyncConnection(), SimpleNamespace(connection=SimpleNamespace(driver_connection=AsyncConnection()))],
    ids=["direct", "run_sync"],
)
def test_asynchronous_connection_is_refused(tmp_path, connection):
    scheduler = Scheduler(tmp_path / "jobs.db")
    with closing(scheduler.store), pytest.raises(ConfigurationError, match=r"is asynchronous.*after your commit\.$"):
        scheduler.put_jobs([("job", "remind", LATER)], connection=connection)


def test_coroutine_function_gets_advice_for_the_applications_loop(scheduler):
    with pytest.raises(ConfigurationError, match=r"run_coroutine_threadsafe\(coroutine, loop\).result\(\)"):
        scheduler.handler("sleep")(asyncio.sleep)


@pytest.mark.parametrize(
    ("arguments", "advice"),
    [
        ({"expression": "0 9-9 * * *"}, "as one value or as all. Write 9 or *."),
        ({"hour": "9-9"}, "as one value or as all. Write 9 or *."),
        ({"expression": "0 9 * * 1/2"}, "reaches Sunday. Write 1,3,5, or 1,3,5,7 with Sunday."),
        ({"expression": "0 22-2/2 * * *"}, "wraps around. List the values."),
        ({"expression": "*/90 * * * *"}, "a longer interval instead, use every()."),
        ({"hour": "*/30"}, "*/30 matches only its first value. In its place, write */24 "),
        ({"expression": "0 0 5-20/40 * *"}, "only its first value. In its place, write 5 "),
    ],
)
def test_ambiguous_cron_field_says_what_to_write(arguments, advice):
    with pytest.raises(ConfigurationError) as raised:
        Cron(**arguments)
    assert advice in str(raised.value)


@pytest.mark.parametrize("field", ["second", "minute", "hour", "day", "week"])
def test_confusing_a_unit_with_a_calendar_field_offers_both_schedules(scheduler, field):
    unit = f"{field}s"
    mistakes = [(call, unit) for call in (scheduler.cron, Jobs().cron, Cron)]
    mistakes += [(call, field) for call in (scheduler.every, Jobs().every, Every)]
    for call, keyword in mistakes:
        with pytest.raises(ConfigurationError, match=rf"every\({unit}=5\).*cron\({field}=5\)"):
            call(**{keyword: 5})
    assert Every(**{unit: 5}) != Cron(**{field: 5})  # Both suggestions are valid.


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("remnid", "remind"),
        ("send-email", "send_email"),
        ("sendEmail", "send_email"),
        ("send_sms", None),
        ("export_orders", None),
        ("sync_orders_us", None),
    ],
)
def test_similar_handler_is_suggested_and_another_programs_is_not(scheduler, caplog, typed, meant):
    scheduler.handler("send_email")(lambda: None)
    scheduler.handler("import_orders")(lambda: None)
    scheduler.handler("sync_orders_eu")(lambda: None)
    assert scheduler.put_job("job", typed, LATER)
    assert scheduler.get_job("job").handler == typed
    suggestions = [message.rpartition("Did you mean ")[2] for message in caplog.messages]
    assert suggestions == ([f"{meant!r}?"] if meant else [])


DECORATOR_MISTAKES = ["on_problem()", "on()", "at()", "add", "add(Every(5))"]


@pytest.mark.parametrize("decorator", DECORATOR_MISTAKES)
@pytest.mark.parametrize(
    "create",
    [lambda: Scheduler("memory://"), Jobs, lambda: HostedScheduler("memory://", nullcontext, {})],
    ids=["plain", "flask", "django"],
)
def test_decorator_without_its_arguments_raises(create, decorator):
    with pytest.raises(TypeError, match="required positional argument"):
        exec(f"@owner.{decorator}\ndef function(*args): pass", {"owner": create(), "Every": Every})


def test_other_mistakes_in_a_decorator_keep_their_own_message(scheduler):
    with pytest.raises(TypeError, match="positional arguments"):
        scheduler.on_problem(print, print)
    with pytest.raises(ConfigurationError, match="Did you mean 'name'"):
        scheduler.at("2099-01-01T00:00Z", nmae="job")


@pytest.mark.parametrize(
    ("entry_point", "options", "warns"),
    [
        ("handler", {"max_late": 0}, True),
        ("handler", {"max_late": 0.01, "catch_up": 0}, True),
        ("handler", {"max_late": 0, "catch_up": 60}, False),
        ("handler", {"max_late": 10}, False),
        ("put", {"max_late": 0}, True),
        ("put", {"max_late": 0, "catch_up": 60}, False),
        ("put", {"max_late": 10}, False),
        ("add", {"max_late": 0, "catch_up": 0}, True),
        ("add", {"max_late": 0}, False),  # The default catch_up still applies to a job in code.
    ],
)
def test_max_late_that_loses_punctual_runs_is_reported_once(scheduler, caplog, entry_point, options, warns):
    name = str(uuid.uuid4())
    if entry_point == "handler":
        scheduler.handler(name, **options)(lambda: None)
    elif entry_point == "add":
        scheduler.add(lambda: None, LATER, name=name, **options)
    else:
        scheduler.put_job("first", name, LATER, **options)
        scheduler.store.put_job("second", name, LATER, **options)
    assert caplog.text.count("can lose runs") == warns


@pytest.mark.parametrize("argument", ["name", "handler", "kwargs"])
@pytest.mark.parametrize("method", ["put_job", "put_jobs"])
def test_huge_name_is_refused_and_not_repeated(scheduler, argument, method):
    scheduler.handler("notify")(lambda: None)
    huge = "x" * 100_000
    job = {"name": "job", "handler": "notify", "schedule": LATER, argument: {huge: 1} if argument == "kwargs" else huge}
    with pytest.raises(ConfigurationError) as caught:
        scheduler.put_job(**job) if method == "put_job" else scheduler.put_jobs([job])
    assert len(str(caught.value)) < 500
