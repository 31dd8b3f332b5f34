"""Run a day in a child process and check its journal."""

import json
import shlex
import sys

from tests.search.workdays.checks import check_day
from tests.search.workdays.day import Day
from tests.search.workdays.plan import make_plan
from tests.search.workdays.reminders.checks import check_reminders
from tests.search.workdays.reminders.plan import FIRST_REMINDER_SEED, make_reminder_plan
from tests.search.workdays.slow_store.checks import check_slow_store
from tests.search.workdays.slow_store.plan import FIRST_SLOW_STORE_SEED, make_slow_store_plan
from tests.support.clocks.virtual_programs import run_program
from tests.support.programs import PROJECT_ROOT


def plan_of(seed):
    if seed >= FIRST_SLOW_STORE_SEED:
        return make_slow_store_plan(seed)
    return make_reminder_plan(seed) if seed >= FIRST_REMINDER_SEED else make_plan(seed)


def run_day(seed, action_indexes=None, store_arguments=(), package_root=PROJECT_ROOT):
    """Run a day with the leaselib package in `package_root`, and return the `Day` and the violations."""
    if action_indexes is None:
        action_indexes = range(len(plan_of(seed).actions))
    arguments = [seed, json.dumps(list(action_indexes)), *store_arguments]
    if seed >= FIRST_SLOW_STORE_SEED:
        day = Day(run_program("tests.search.workdays.slow_store.program", arguments, package_root))
        return day, check_slow_store(day)
    if seed >= FIRST_REMINDER_SEED:
        day = Day(run_program("tests.search.workdays.reminders.program", arguments, package_root))
        return day, check_reminders(day)
    day = Day(run_program("tests.search.workdays.program", arguments, package_root))
    return day, check_day(day)


def assert_days_pass(backend, seeds, new_store):
    for seed in seeds:
        _, violations = run_day(seed, store_arguments=new_store())
        replay = f"{shlex.quote(sys.executable)} -m tests.search workdays --store {backend} --seed {seed}"
        assert not violations, "\n".join([*map(str, violations[:10]), f"replay: {replay}"])
