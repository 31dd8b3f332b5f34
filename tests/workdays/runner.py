"""Run a day in a child process and check its journal."""

import json

from tests.support.programs import PROJECT_ROOT
from tests.support.virtual_programs import run_program
from tests.workdays.checks import check_day
from tests.workdays.day import Day
from tests.workdays.plan import make_plan


def run_day(seed, action_indexes=None, store_arguments=(), package_root=PROJECT_ROOT):
    """Run a day with the leaselib package in `package_root`, and return the `Day` and the violations."""
    if action_indexes is None:
        action_indexes = range(len(make_plan(seed).actions))
    arguments = [seed, json.dumps(list(action_indexes)), *store_arguments]
    day = Day(run_program("tests.workdays.program", arguments, package_root))
    return day, check_day(day)
