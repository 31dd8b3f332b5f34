"""The CLI as a process: terminals, pipes, signals and missing optional packages."""

import json
import signal
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.integration.cli.terminal import LEASELIB, TIMEOUT_S, TerminalProcess, terminal_environment
from tests.support.operators.cli import lines_wider_than

pytestmark = [pytest.mark.slow, pytest.mark.system]
CYAN = "\x1b[36m"
WITHOUT_EXTRAS = (
    sys.executable,
    "-c",
    "import sys; sys.modules.update(rich=None, redis=None, psycopg=None); import leaselib.cli as c; sys.exit(c.main())",
)


@pytest.fixture(autouse=True)
def running_job(db):
    db.add_run("sync", "running")


def run(*argv, stdout=subprocess.PIPE, **environment):
    return subprocess.run(
        argv, stdout=stdout, stderr=subprocess.PIPE, env=terminal_environment(**environment), timeout=TIMEOUT_S
    )


@contextmanager
def piped(*argv):
    with subprocess.Popen(argv, stdout=subprocess.PIPE, stderr=subprocess.PIPE, env=terminal_environment()) as process:
        try:
            yield process
        finally:
            process.kill()


def watch_one_change(db, *command, **environment):
    """Run `watch` on a terminal until it reports a new run, then press Ctrl-C."""
    with TerminalProcess(*command, db.url, "--interval", "0.1", **environment) as terminal:
        terminal.wait_for("sync")
        db.add_run("other", "running")
        terminal.wait_for("attempt 1 started on api-1: scheduled")
        terminal.press_ctrl_c()
        assert terminal.wait_exit() == 0
    assert "Traceback" not in terminal.text
    return terminal


def test_watch_redraws_and_restores_cursor(db):
    terminal = watch_one_change(db, *LEASELIB, "watch")
    assert terminal.text.count("JOB") > 1
    assert terminal.cursor_was_restored


@pytest.mark.parametrize(
    ("command", "environment", "colored"),
    [
        ((*LEASELIB, "watch", "--plain"), {}, True),
        ((*WITHOUT_EXTRAS, "watch"), {}, True),
        ((*LEASELIB, "watch"), {"NO_COLOR": "1"}, False),
        ((*LEASELIB, "watch"), {"TERM": "dumb"}, False),
    ],
)
def test_watch_falls_back_to_lines(db, command, environment, colored):
    terminal = watch_one_change(db, *command, **environment)
    assert terminal.text.count("JOB") == 1
    assert ("\x1b[" in terminal.raw) == colored


def test_watch_pages_through_all_jobs(db):
    names = [f"job-{number:02}" for number in range(40)]
    for name in names:
        db.add_run(name, "running")
    with TerminalProcess(*LEASELIB, "watch", db.url, "--interval", "3", columns=40) as terminal:
        terminal.wait_for("page 2 of 2")
    assert all(name in terminal.text for name in names)


def test_status_is_colored_and_fits_narrow_terminal(db):
    with TerminalProcess(*LEASELIB, "status", db.url, columns=40) as terminal:
        assert terminal.wait_exit() == 0
    assert f"{CYAN}running" in terminal.raw
    assert lines_wider_than(40, terminal.text.splitlines()) == []


def test_watch_exits_quietly_on_broken_pipe(db):
    with piped(*LEASELIB, "watch", db.url, "--interval", "0.05", "--json") as process:
        assert json.loads(process.stdout.readline())["reachable"] is True
        process.stdout.close()
        assert process.wait(TIMEOUT_S) == 0
        assert process.stderr.read() == b""


def test_piped_watch_exits_quietly_on_sigint(db):
    with piped(*LEASELIB, "watch", db.url, "--interval", "60") as process:
        assert any(line.startswith(b"sync") for line in process.stdout)
        process.send_signal(signal.SIGINT)
        assert process.communicate(timeout=TIMEOUT_S) == (b"", b"")
        assert process.returncode == 0


def test_unencodable_characters_are_escaped(db):
    db.add_run("été 🎉")
    result = run(*LEASELIB, "status", db.url, PYTHONIOENCODING="ascii")
    assert result.returncode == 0
    assert rb"\xe9t\xe9 \U0001f389" in result.stdout


def test_sqlite_needs_no_optional_packages(db):
    result = run(*WITHOUT_EXTRAS, "status", db.url)
    assert result.returncode == 0, result.stderr
    assert b"sync" in result.stdout


@pytest.mark.skipif(sys.platform != "linux", reason="Only Linux has /dev/full.")
def test_full_disk_gives_one_line_error(db):
    with Path("/dev/full").open("wb") as full:
        result = run(*LEASELIB, "status", db.url, stdout=full)
    assert result.returncode == 1
    assert result.stderr.count(b"\n") == 1
    assert b"No space left" in result.stderr


@pytest.mark.parametrize("descriptor", [1, 2])
def test_closed_stream_does_not_change_exit_code(db, descriptor):
    assert run("sh", "-c", f'"$@" {descriptor}>&-', "sh", *LEASELIB, "status", db.url).returncode == 0
