"""A pytest plugin that times the `slow` cases, and lists the costly ones in `release_tier.txt`.

Run `pytest -n 4 --release --measure-tiers [FILE...]` on an idle machine. It rewrites the lines of the files that ran.
"""

import math
import os
import time
from collections import defaultdict

import pytest

from tests.support.plugins.tiers import RELEASE_TIER, costly_names, names_of

MAX_COST_S = 0.2
"""The cost up to which a case runs on each commit. It is chosen so that `.ci/run` ends within its time."""
MAX_FIRST_COST_S = 2.5
"""The same for the cheapest case of a file, so that a change which breaks the whole file is noticed at once."""
STORES_AND_FRAMEWORKS = (
    "tests/contract/",
    "tests/integration/frameworks/",
    "tests/integration/postgres/",
    "tests/integration/redis/",
    "tests/integration/sqlite/",
    "tests/lease_rules/",
    "tests/pauses/contract/",
    "tests/transactions/postgres/",
    "tests/transactions/sqlite/",
)
"""Each file in these folders keeps its cheapest case whatever that costs."""
WAIT_WEIGHT = 1 / 3
"""What a second of waiting costs, against one of CPU. `.ci/run` has three processes for each core."""


def file_of(case):
    return case.partition("::")[0]


def choose_names(costs, default_cases=()):
    """Return the fewest lines that select the costly cases. `costs` has each `slow` case of the measured files."""
    covered_files = set(map(file_of, default_cases))
    kept_names = set()
    for case in sorted(costs, key=costs.get):
        is_first = file_of(case) not in covered_files
        first_limit_s = math.inf if case.startswith(STORES_AND_FRAMEWORKS) else MAX_FIRST_COST_S
        if costs[case] <= MAX_COST_S or (is_first and costs[case] < first_limit_s):
            covered_files.add(file_of(case))
            kept_names.update(names_of(case))
    costly = (case for case in costs if case not in kept_names)
    return {next(name for name in names_of(case) if name not in kept_names) for case in costly}


def pytest_addoption(parser):
    parser.addoption("--measure-tiers", action="store_true", help="time the slow tests, and update release_tier.txt")


def pytest_configure(config):
    if not config.getoption("--measure-tiers"):
        return
    selects_cases = config.getoption("-k") or config.getoption("-m") or any("::" in path for path in config.args)
    if selects_cases or config.getoption("--stores") or not config.getoption("--release"):
        raise pytest.UsageError("--measure-tiers needs whole files. Pass --release, and select only files or folders.")
    config.pluginmanager.register(Measurement())


def _cpu_s():
    """Return the CPU time of this process and of its children that have exited."""
    times = os.times()
    return time.process_time() + times.children_user + times.children_system


class Measurement:
    """Gives each report its cost where the test runs, and adds the costs up where the reports arrive."""

    def __init__(self):
        self._costs = defaultdict(float)
        self._default_cases = set()
        self._began_cpu_s = 0.0

    def pytest_runtest_logstart(self):
        self._began_cpu_s = _cpu_s()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self):
        report = yield
        cpu_s = _cpu_s() - self._began_cpu_s
        self._began_cpu_s += cpu_s
        report.cost_s = cpu_s + max(0.0, report.duration - cpu_s) * WAIT_WEIGHT
        if report.skipped:
            report.cost_s = math.inf  # It needs something that only a stage of `.ci/release` has.
        return report

    def pytest_runtest_logreport(self, report):
        if "slow" in report.keywords:
            self._costs[report.nodeid] += getattr(report, "cost_s", 0.0)
        else:
            self._default_cases.add(report.nodeid)

    def pytest_sessionfinish(self, session):
        if hasattr(session.config, "workerinput") or session.exitstatus != pytest.ExitCode.OK:
            return  # A run that has failed or was interrupted has wrong times.
        measured_files = {file_of(case) for case in (*self._costs, *self._default_cases)}
        others = {name for name in costly_names() if file_of(name) not in measured_files}
        names = others | choose_names(self._costs, self._default_cases)
        RELEASE_TIER.write_text("".join(f"{name}\n" for name in sorted(names)), "utf-8")
