"""Run a site on the next release of its host, and judge what that has cost."""

import logging
import os
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import NamedTuple

from tests.support.waiting import until
from tests.support.web import responds
from tests.system.host_safety.lifecycle_programs import LIFECYCLE_PROGRAMS
from tests.system.host_safety.site import Site
from tests.system.private_names.next_release import Rename

PATIENCE_S = 50
RECORD_LOG = """
import json, logging, os

class Recorder(logging.Handler):
    def emit(self, record):
        fact = {"kind": "log", "pid": os.getpid(), "level": record.levelno, "text": self.format(record)}
        with open(os.environ["FACTS"], "a") as file:
            file.write(json.dumps(fact) + "\\n")

logging.getLogger("leaselib").addHandler(Recorder())
logging.getLogger("leaselib").setLevel(logging.INFO)
"""


class WatchedSite(Site):
    """The project of `lifecycle_programs.py`, in which every process records what leaselib logs."""

    def __init__(self, folder, style, files):
        super().__init__(folder, style, programs={**LIFECYCLE_PROGRAMS, "sitecustomize.py": RECORD_LOG, **files})
        self.packages = folder / "next_release"
        self.environment["PYTHONPATH"] = f"{self.packages}{os.pathsep}{self.environment['PYTHONPATH']}"
        self.environment["WORK_LEFT"] = "0.3"
        self.usual_warning = None  # A part of a warning that the scenario causes on any release of the host.

    def warnings(self):
        """Return leaselib's warnings and errors, as facts with a `pid` and a `text`."""
        warnings = [fact for fact in self.facts("log") if fact["level"] >= logging.WARNING]
        return [fact for fact in warnings if self.usual_warning is None or self.usual_warning not in fact["text"]]

    def instances(self):
        """Return the IDs of the processes in which a scheduler has started."""
        return {fact["pid"] for fact in self.facts("log") if fact["text"].startswith("Started ")}

    def wait_for(self, process, condition, what):
        """Wait for a condition, and fail at once if the host exits first."""
        until(lambda: process.poll() is not None or condition(), what, PATIENCE_S)
        assert condition(), f"The host exited with status {process.returncode} before {what}."

    def wait_until_working(self, process):
        """Wait until the job has begun and the application has answered a request."""
        self.wait_for(process, lambda: self.facts("begun"), "the job began")
        self.wait_for(process, lambda: responds(self.port) and self.facts("response"), "a request was answered")


class Scenario(NamedTuple):
    """A use of a host that depends on private names."""

    name: str
    run: Callable[[WatchedSite, str], bool]
    """Runs the command, asserts that the site serves and jobs run, and returns whether the guarantee has held."""
    command: str  # `{python}`, `{PORT}` and the site's other environment variables are filled in.
    style: str = "plain"  # Or "flask", "django" or "plain django".
    files: tuple[tuple[str, str], ...] = ()  # The names and contents of further files, or of replacements.

    def prepare(self, folder):
        return WatchedSite(folder, self.style, dict(self.files))


@dataclass(frozen=True)
class Entry:
    """A private name, how a release could change it, and what that may cost."""

    package: str  # These two are as in the table of `leaselib._hosts`.
    name: str
    change: Rename
    scenario: Scenario
    warning: str | None = field(default=None, kw_only=True)  # A part of the one warning. None allows no warning.
    consequence: str | None = field(default=None, kw_only=True)  # A part of the usual report of what is then lost.
    error: str | None = field(default=None, kw_only=True)  # For a driver: a part of the error that ends the program.
    quick: bool = field(default=False, kw_only=True)  # Whether `.ci/run` tests it.
    retired: bool = field(default=False, kw_only=True)  # leaselib does without the name, so the table omits it.

    def __str__(self):
        return f"{self.package}-{self.name}-{self.scenario.name}".replace(" ", "_")


def check(entry, folder):
    site = entry.scenario.prepare(folder)
    entry.change.install(site.packages)
    if entry.error is not None:
        _check_clear_error(site, entry)
        return
    site.usual_warning = entry.consequence
    has_held = entry.scenario.run(site, entry.scenario.command)
    warnings = site.warnings()
    assert has_held or warnings, "The guarantee was lost silently."
    if entry.warning is None:
        assert not warnings
        return
    assert warnings, "Nothing was logged. If the change now costs nothing, remove `warning` from the entry."
    assert all(entry.warning in warning["text"] for warning in warnings), warnings
    assert max(Counter(warning["pid"] for warning in warnings).values()) == 1, warnings


def _check_clear_error(site, entry):
    with site.hosted_by(entry.scenario.command) as process:
        assert process.wait(PATIENCE_S) != 0
    assert entry.error in site.log().strip().splitlines()[-1]
    assert not site.warnings()


def stop_during_run(site, command):
    """The guarantee: SIGTERM lets a running job finish."""
    with site.hosted_by(command) as process:
        site.wait_until_working(process)
        process.terminate()
        process.wait(PATIENCE_S)
    return bool(site.facts("finished"))


def run_to_the_end(site, command):
    """Run a program that calls `probe.record("finished")` in a job, and `probe.record("held")` for its guarantee."""
    with site.hosted_by(command) as process:
        assert process.wait(PATIENCE_S) == 0
    assert site.facts("finished"), "No job has run."
    return bool(site.facts("held"))
