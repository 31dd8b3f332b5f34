"""The `demo` command with real processes."""

import json
import os
import re
import signal
import subprocess
import sys

import pytest

from leaselib.cli._demo.checks import RUNNERS
from tests.integration.cli.terminal import TerminalProcess, terminal_environment
from tests.support.plugins.deadlines import deadline
from tests.support.processes import has_exited
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.slow, pytest.mark.timeout(60)]
TOLERANCE_S = 2.0
"""Tests run in parallel, so they allow more delay than the demo normally does."""
PROGRAM = f"""
from leaselib import cli
from leaselib.cli._demo import checks

checks.TOLERANCE_S = {TOLERANCE_S}
raise SystemExit(cli.main())
"""
DEMO = (sys.executable, "-c", PROGRAM, "demo")


class RunningDemo:
    """A `leaselib demo --json` process, its instances' process ids and the commentary read so far."""

    def __init__(self, process):
        self.process = process
        self.commentary = ""
        self.pids = {
            runner: int(pid) for runner, pid in re.findall(r"(app-\d) \(pid (\d+)\)", self.read_until("(pid "))
        }
        assert tuple(self.pids) == RUNNERS

    def read_until(self, text):
        for line in self.process.stderr:
            self.commentary += line
            if text in line:
                return line
        raise AssertionError(f"no {text!r} in:\n{self.commentary}")

    def wait_for_summary(self, exit_code):
        self.commentary += self.process.stderr.read()
        assert self.process.wait() == exit_code, self.commentary
        return json.load(self.process.stdout)

    def instances_have_exited(self):
        return all(has_exited(pid) for pid in self.pids.values())


@pytest.fixture
def demo(tmp_path):
    environment = terminal_environment(TMPDIR=str(tmp_path), LEASELIB_DISABLED="1")  # The demo must ignore it.
    process = subprocess.Popen(
        [*DEMO, "--json"], stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, env=environment
    )
    with process:
        try:
            yield RunningDemo(process)
        finally:
            process.kill()


def test_demo_succeeds_and_cleans_up(demo, tmp_path):
    summary = demo.wait_for_summary(exit_code=0)
    assert set(summary) == {"demo", "seconds", "lease", "heartbeat", "missing", "checks"}
    assert summary["demo"] is True
    assert summary["missing"] == []
    with deadline():
        assert summary["seconds"] < 30
    assert [check["name"] for check in summary["checks"]] == ["instances", "once", "takeover", "hand-over", "finish"]
    _, _, takeover, handover, finish = summary["checks"]
    assert takeover["measured"] >= 3.0
    with deadline():
        assert takeover["measured"] <= takeover["bound"] + TOLERANCE_S
    # The demo reads the clock just before the kill, so one more heartbeat can fall in between.
    assert takeover["since_lease_end"] < takeover["since_kill"]
    with deadline():
        assert takeover["since_kill"] < takeover["measured"] + 0.5
    assert handover["measured"] >= 0
    with deadline():
        assert handover["measured"] <= handover["bound"] + TOLERANCE_S
    assert {takeover["from"], takeover["to"], handover["to"]} == set(RUNNERS)
    assert (finish["attempts"], finish["handovers"]) == (3, 1)
    assert "\x1b" not in demo.commentary
    assert demo.commentary.isascii()
    assert "within lease + 2 heartbeats = 4.0 s" in demo.commentary
    assert f"SIGKILL to {takeover['from']}" in demo.commentary
    assert demo.instances_have_exited()
    assert not list(tmp_path.iterdir())


def test_demo_draws_live_display_on_terminal(tmp_path):
    with TerminalProcess(*DEMO, columns=80, TMPDIR=str(tmp_path)) as terminal:
        assert terminal.wait_exit(40) == 0, terminal.text
    text = " ".join(terminal.text.split())
    commentary = ["Three instances of one application", "SIGKILL to", "SIGTERM to"]
    display = ["backup for report", " up ", "killed", "stopped", "report: running (lease"]
    summary = ["ok takeover", "took over", "resumed", "(limit: 4.00 s)", "(limit: 1.00 s)", "All checks passed"]
    for expected in commentary + display + summary:
        assert expected in text
    assert terminal.cursor_was_restored
    assert not list(tmp_path.iterdir())


def test_demo_fails_if_backups_are_killed(demo, tmp_path):
    killed_runner = demo.read_until("SIGKILL to").split()[-1]
    for runner, pid in demo.pids.items():
        if runner != killed_runner:
            os.kill(pid, signal.SIGKILL)
    summary = demo.wait_for_summary(exit_code=1)
    assert summary["demo"] is False
    assert {text.partition(":")[0] for text in summary["missing"]} == {"instances", "takeover", "hand-over", "finish"}
    assert "takeover: no takeover followed the SIGKILL" in summary["missing"]
    assert "FAILED" in demo.commentary
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize(
    ("signal_number", "exit_code"),
    [(signal.SIGINT, 130), (signal.SIGTERM, -15), (signal.SIGHUP, -1), (signal.SIGKILL, -9)],
)
def test_demo_cleans_up_after_signal(demo, tmp_path, signal_number, exit_code):
    demo.read_until("attempt 1 started")
    demo.process.send_signal(signal_number)
    assert demo.process.wait(15) == exit_code
    until(demo.instances_have_exited, "the instances to exit", 15)
    assert not list(tmp_path.iterdir())
