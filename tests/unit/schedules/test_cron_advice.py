"""The expression that an error or a warning offers is due at the times that it promises."""

import random
import re
from datetime import UTC, datetime, timedelta
from itertools import pairwise

import pytest

from leaselib import ConfigurationError, Cron, Every
from leaselib.cli import main
from leaselib.schedules import schedule_warnings
from tests.unit.schedules import cron_oracle

ZONE = "Europe/Paris"
SPRING = datetime(2040, 3, 24, tzinfo=UTC)
AUTUMN = datetime(2040, 10, 27, tzinfo=UTC)
"""The days before the clocks change."""
FIELD_LIMITS = [(0, 59), (0, 23), (1, 31), (1, 12), (0, 6)]


def slots(schedule, start, end):
    found = []
    slot_ms = int(start.timestamp() * 1000)
    while (slot_ms := schedule.next_ms(slot_ms)) <= end.timestamp() * 1000:
        found.append(datetime.fromtimestamp(slot_ms / 1000, UTC))
    return found


def replace_long_step(text, message):
    item, replacement = re.search(r"(\S+) matches only its first value. In its place, write (\S+)", message).groups()
    return text.replace(item, replacement)


def accepted(expression):
    """Follow the errors' advice until the expression is valid."""
    for _ in range(len(FIELD_LIMITS) + 1):
        try:
            return Cron(expression, ZONE)
        except ConfigurationError as error:
            expression = replace_long_step(expression, str(error))
    raise AssertionError(expression)


def assert_due_as_in_cron(schedule, expression, days):
    for start in (SPRING, AUTUMN):
        end = start + timedelta(days=days)
        assert slots(schedule, start, end) == cron_oracle.slots(expression, ZONE, start, end), expression


@pytest.mark.parametrize("expression", ["*/90 2 * * *", "30 */30,2 * * *", "0 9 */40,25 * sat", "0 9 24 * */10"])
def test_replacement_of_a_long_step_keeps_the_effects_of_the_star(expression):
    assert_due_as_in_cron(accepted(expression), expression, days=2)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(100))
def test_replacement_of_any_long_step_keeps_the_schedule(seed):
    rng = random.Random(seed)
    columns = [rng.choice(choices) for choices in (["*", "30"], ["*", "2"], ["*", "1-7"], ["*"], ["*", "1", "0"])]
    for position in rng.sample(range(len(columns)), rng.randint(1, 2)):
        low, high = FIELD_LIMITS[position]
        first = rng.randint(low, high - 1)
        step = 100 + position
        items = [rng.choice([f"*/{step}", f"*/{step}", f"{first}-{high}/{step}"]), f"{first}-{high}"]
        rng.shuffle(items)
        columns[position] = ",".join(item for item in items if "/" in item or rng.random() < 0.5)
    expression = " ".join(columns)
    assert_due_as_in_cron(accepted(expression), expression, days=14)


def test_crontab_line_for_the_first_monday_stays_monthly(tmp_path, capsys):
    crontab = tmp_path / "crontab"
    expression = "0 9 */100,1-7 * MON"
    crontab.write_text(f"{expression} echo\n")
    assert main(["cron", "--check", str(crontab)]) != 0

    schedule = Cron(replace_long_step(expression, capsys.readouterr().err))
    runs = slots(schedule, SPRING, SPRING + timedelta(days=365))
    assert [(run.weekday(), run.day <= 7) for run in runs] == [(0, True)] * 12


def test_confirming_a_leading_star_keeps_the_schedule():
    expression = "* 2 * * *"
    (warning,) = schedule_warnings(Cron(expression))
    confirmed = Cron(expression.replace("*", re.search(r"or (\S+) for the \*", warning)[1], 1), ZONE)
    assert schedule_warnings(confirmed) == []
    assert_due_as_in_cron(confirmed, expression, days=2)


@pytest.mark.parametrize(
    ("text", "fields", "gap"),
    [
        ("*/45 * * * * *", {"second": "*/45"}, timedelta(seconds=45)),
        ("*/45 * * * *", {"minute": "*/45"}, timedelta(minutes=45)),
        ("0 */18 * * *", {"hour": "*/18"}, timedelta(hours=18)),
    ],
)
def test_warning_about_an_uneven_step_offers_equal_gaps(text, fields, gap):
    for schedule in (Cron(text), Cron(**fields)):
        (warning,) = schedule_warnings(schedule)
        interval = eval(re.search(r"every\(\w+=\d+\)", warning)[0], {"every": Every})
        runs = slots(interval, SPRING, SPRING + 5 * gap)
        assert [later - earlier for earlier, later in pairwise(runs)] == [gap] * 4


@pytest.mark.parametrize("fields", [{"minute": "*/15"}, {"hour": "*/12"}, {"minute": "0,45"}, {"day": "*/20"}])
def test_other_calendar_fields_cause_no_warning(fields):
    assert schedule_warnings(Cron(**fields)) == []
