"""Every value that an error message suggests is accepted where the refused value was given."""

import re
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import Any

import pytest

from leaselib import At, ConfigurationError, Cron, Every, Scheduler
from leaselib._util.suggestions import Invocation, invoked_as, suggest_command
from leaselib._util.timeparse import parse_time
from leaselib.schedules._calendar import FIELDS
from leaselib.schedules._typed import parse_interval

NOW = datetime(2033, 5, 6, 12, tzinfo=UTC)
QUOTED = r"(?<!\w)'([^']+)'"
WRITE = r"write ([\d.]*\d)(?: or ([\d.]*\d))?"
AS_IN = r"as in '?([^'.]+?)'?\."


def option(name: str) -> Callable[[Any], object]:
    return lambda value: Scheduler("memory://", **{name: value})


def calendar_field(name: str) -> Callable[[Any], object]:
    return lambda value: Cron(**{name: value})


def future_time(text: str) -> None:
    assert parse_time(text, NOW) > NOW


def cron_field(template: str, value: str) -> Cron:
    return Cron(template.format(value))


def advice_for(call: Callable[[Any], object], value: object) -> str:
    """Return the error message, without the refused value."""
    with pytest.raises(ConfigurationError) as raised:
        call(value)
    return str(raised.value).replace(repr(value), "")


@pytest.mark.parametrize(
    ("call", "refused", "pattern"),
    [
        (option("jitter"), "1,000", WRITE),
        (lambda text: Every(seconds=text), "1,500", WRITE),
        (option("lease"), "1:30", AS_IN),
        (option("handle_sigterm"), "maybe", r"(\w+)/(\w+)"),
        *((option("tz"), text, "tz='([^']+)'") for text in ("paris", "Europe/Pariss", "+02:00")),
        *((calendar_field(name), "?", QUOTED) for name in FIELDS),
        (calendar_field("weekday"), "*/2", QUOTED),
        *(
            (partial(cron_field, template), "x", r"(?:such as|range|steps|\*/2 or|only|and) (\S*\d)")
            for template in ("{} * * * *", "0 {} * * *", "0 0 {} * *", "0 0 * {} *", "0 0 * * {}")
        ),
        (Cron, "0 6", rf"{QUOTED},|(@\w+)"),
        (lambda text: At(text.replace("YYYY-MM-DD", "2030-01-31")), "soon", QUOTED),
        (parse_interval, "often", r"(\d\w+)"),
        (future_time, "soon", rf"{QUOTED}| (\d[\w:]+)"),
        (future_time, "tomorrow", AS_IN),
        (future_time, "18:00-20:00", AS_IN),
    ],
)
def test_suggested_values_are_accepted(call: Callable[[Any], object], refused: object, pattern: str) -> None:
    matches = re.finditer(pattern, advice_for(call, refused))
    suggestions = [value for match in matches for value in match.groups() if value is not None]
    assert suggestions
    for value in suggestions:
        call(value)


@pytest.mark.parametrize(
    "name", ["lease", "heartbeat", "jitter", "catch_up", "max_late", "max_runtime", "stop_timeout", "poll_interval"]
)
def test_example_durations_are_accepted(name: str) -> None:
    examples = re.findall(rf"{name}=([^ ,]+)", advice_for(option(name), "soon"))
    assert len(examples) == 3
    for example in examples:
        option(name)(eval(example, {"timedelta": timedelta}))


def test_advice_for_adding_a_paused_job_works() -> None:
    scheduler = Scheduler("memory://")
    with pytest.raises(ConfigurationError, match=r"next_run_time=None, add the job and then call scheduler\.pause"):
        scheduler.every(minutes=5, next_run_time=None)
    scheduler.every(minutes=5, name="report")(print)
    scheduler.pause("report")
    assert scheduler.jobs["report"].next_run_time is None


@pytest.mark.parametrize(
    ("job", "command"),
    [("sync", "runs sync"), ("s3://bucket", "runs URL s3://bucket"), ("", "runs ''")],
)
def test_suggested_command_keeps_the_job_in_its_position(job: str, command: str) -> None:
    with invoked_as(Invocation(needs_url=False)):
        assert suggest_command("runs", job) == f"`leaselib {command}`"
