"""Handler arguments, options from other schedulers, and warnings at registration."""

from collections.abc import Callable
from datetime import UTC, datetime
from functools import partial, wraps
from types import SimpleNamespace
from typing import Any

import pytest

from leaselib import ConfigurationError, Cron, Every, RunContext, Scheduler
from leaselib._jobs.config.handlers import UnboundHandler, handler_of
from leaselib.testing import Simulation

CTX = SimpleNamespace(job="report")


def annotated(run: RunContext, shop: str) -> tuple[object, str]:
    return run, shop


def forwarding(func: Callable[..., Any]) -> Callable[..., Any]:
    return wraps(func)(lambda *args: func(*args))


@pytest.mark.parametrize(
    ("func", "args", "kwargs", "expected"),
    [
        (lambda shop: shop, ["paris"], None, "paris"),
        (lambda shop: shop, None, {"shop": "paris"}, "paris"),
        (lambda ctx, shop: (ctx, shop), ["paris"], None, (CTX, "paris")),
        (lambda ctx, /, shop: (ctx, shop), None, {"shop": "paris"}, (CTX, "paris")),
        (lambda shop, ctx: (ctx, shop), ["paris"], None, (CTX, "paris")),
        (lambda shop, ctx: (ctx, shop), None, {"shop": "paris"}, (CTX, "paris")),
        (lambda *shops, ctx: (ctx, shops), ["a", "b"], None, (CTX, ("a", "b"))),
        (lambda ctx, context: (ctx, context), None, {"context": "own"}, (CTX, "own")),
        (annotated, ["paris"], None, (CTX, "paris")),
        (forwarding(lambda ctx, shop: (ctx, shop)), ["paris"], None, (CTX, "paris")),
        (partial(lambda a, ctx, b: (a, ctx, b), 1), [2], None, (1, CTX, 2)),
    ],
)
def test_handler_receives_arguments_and_context(func: Any, args: Any, kwargs: Any, expected: object) -> None:
    assert handler_of(func, args, kwargs)(CTX) == expected


@pytest.mark.parametrize(
    "arguments",
    [
        {"args": ["secret"]},
        {"args": ["secret"] * 3},
        {"args": "secret"},
        {"args": {"to": "secret"}},
        {"kwargs": {"subject": "secret"}},
        {"kwargs": {"to": "secret", "subject": "", "cc": ""}},
        {"kwargs": {1: "secret"}},
        {"kwargs": ["secret"]},
    ],
)
def test_unsuitable_arguments_are_refused_without_showing_them(arguments: dict[str, Any]) -> None:
    with pytest.raises(ConfigurationError, match="args") as raised:
        Scheduler("memory://").add(lambda to, subject: None, Every(60), name="mail", **arguments)
    assert "secret" not in str(raised.value)


def test_keyword_arguments_can_differ_by_call() -> None:
    handler = UnboundHandler(lambda ctx, user: (ctx, user))
    assert [handler.with_kwargs({"user": user})(CTX) for user in (1, 2)] == [(CTX, 1), (CTX, 2)]
    with pytest.raises(ConfigurationError, match="user"):
        handler.with_kwargs({})


@pytest.mark.slow
def test_new_schedules_run_with_their_arguments_in_the_scheduler_zone() -> None:
    scheduler = Scheduler("memory://", tz="Asia/Tokyo")
    runs: list[str] = []

    def record(ctx: RunContext, label: str) -> None:
        runs.append(f"{label} {ctx.slot:%d %H:%M}")

    scheduler.at("2200-01-02 10:00", name="at", args=["at"])(record)
    scheduler.cron(hour=11, end="2200-01-02", name="cron", kwargs={"label": "cron"})(record)
    scheduler.every(hours=7, start="2200-01-02 12:00", end="2200-01-02 19:00", name="every", args=["every"])(record)
    with Simulation(scheduler, at=datetime(2200, 1, 2, tzinfo=UTC)) as cluster:
        cluster.advance(hours=50)
    assert runs == ["at 02 01:00", "cron 02 02:00", "every 02 03:00", "every 02 10:00"]


@pytest.mark.parametrize(
    ("theirs", "ours"),
    [
        ("misfire_grace_time", "catch_up.*max_late"),
        ("max_instances", "overlap"),
        ("timezone", "Use tz"),
        ("start_date", "Use start"),
        ("next_run_time", "run_on_start"),
        ("id", "Use name"),
    ],
)
def test_apscheduler_option_is_refused_with_our_name(theirs: str, ours: str) -> None:
    scheduler = Scheduler("memory://")
    add = partial(scheduler.add, print, Every(60))
    for call in (partial(Scheduler, "memory://"), scheduler.every, scheduler.cron, add, Cron, Every):
        with pytest.raises(ConfigurationError, match=f"{theirs}.*APScheduler.*{ours}"):
            call(**{theirs: 1})


@pytest.mark.parametrize(
    ("expression", "advice"),
    [
        *[(text, "To require both") for text in ("0 9 1-7 * tue", "0 6 1-31 * 1", "0 9 1 * 1-5", "0 0 13 * fri")],
        *[(text, "seconds to the front") for text in ("0 6 * * * 0", "*/5 * * * * 0", "* * * * * */5", "30 9 1 * * 0")],
        ("* */2 * * *", "every minute"),
        ("* 5 * * * *", "every second"),
        ("* */1 * * *", "'0 */1 * * *' to run once"),
        ("* 6,18 * * *", "'0 6,18 * * *' to run once"),
        ("* * 15 * *", "'0 0 15 * *' to run once"),
        ("* * * * sat", "'0 0 * * sat' to run once"),
        ("* * * * mon-fri", "'0 0 * * mon-fri' to run once"),
        ("* * 1-7 * *", "'0 0 1-7 * *' to run once"),
        ("* * * * * 1-5", "'0 0 0 * * 1-5' to run once"),
        ("* * 6 * * *", "'0 0 6 * * *' to run once"),
        ("*/45 * * * *", "every(minutes=45)"),
    ],
)
def test_doubtful_cron_text_gets_one_warning(expression: str, advice: str, caplog: pytest.LogCaptureFixture) -> None:
    scheduler = Scheduler("memory://")
    scheduler.cron(expression, name="report")(print)
    (message,) = caplog.messages
    assert message.startswith(f"Job 'report': Cron expression {expression!r} is due ")
    assert advice in message
    assert scheduler.jobs["report"].schedule == Cron(expression)


@pytest.mark.parametrize(
    "expression",
    [
        "@daily",
        "* * * * *",
        "* 9-17 * * *",
        "30 4 1,15 * 5",
        "0 9 * * 2#1",
        "0 0 6 * * 0",
        "*/10 * * * * *",
        "0-59 6 * * *",
        "0-59 * * * sat",
        "0-59 * * * mon-fri",
    ],
)
def test_ordinary_cron_text_gets_no_warning(expression: str, caplog: pytest.LogCaptureFixture) -> None:
    Scheduler("memory://").cron(expression, name="report")(print)
    assert caplog.messages == []


def test_schedule_that_has_ended_gets_a_warning(caplog: pytest.LogCaptureFixture) -> None:
    Scheduler("memory://").at("2020-01-01T00:00Z", name="launch")(print)
    assert "has no further slots" in caplog.text
