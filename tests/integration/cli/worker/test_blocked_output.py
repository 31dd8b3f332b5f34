"""A worker stops on SIGTERM even if nobody reads its output."""

import os
import subprocess
import sys
from contextlib import closing, contextmanager, suppress
from datetime import UTC, datetime

import pytest

from leaselib import open_store
from tests.support.hosts.web import Project
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.slow]

JOB = """
import pathlib

@scheduler.every(days=1, start="2200-01-01T00:00Z", run_on_start=True, jitter=0)
def report(ctx):
    pathlib.Path("begun").touch()
    ctx.sleep(300)

@scheduler.every(seconds=0.5, jitter=0)
def tick():
    pass
"""
SCHEDULER = "import leaselib\nscheduler = leaselib.Scheduler('sqlite:///jobs.db', stop_timeout=1)"
FILES = {
    "plain.py": SCHEDULER + JOB,
    "quiet.py": "import logging\nlogging.basicConfig(filename='log')\n" + SCHEDULER + JOB,
    "script.py": "import logging, plain\nlogging.basicConfig(level='INFO')\nplain.scheduler.run_forever()",
    "app.py": "import flask\nfrom leaselib.integrations.flask import Jobs\napp = flask.Flask(__name__)\n"
    "app.config.update(LEASELIB_URL='sqlite:///jobs.db', LEASELIB_STOP_TIMEOUT=1)\nscheduler = Jobs(app)" + JOB,
    "settings.py": "INSTALLED_APPS = ['leaselib.integrations.django', 'shop']\n"
    "LEASELIB = {'URL': 'sqlite:///jobs.db', 'STOP_TIMEOUT': 1}",
    "shop/jobs.py": "from leaselib.integrations.django import scheduler" + JOB,
    "crontab": '# leaselib: name=report run_on_start=yes\n@yearly touch "$FOLDER/begun"; sleep 300\n',
}


@pytest.fixture
def project(tmp_path):
    project = Project(tmp_path)
    for name, text in FILES.items():
        project.write(name, text)
    project.environment |= {"PYTHONUNBUFFERED": "", "LEASELIB_URL": project.url, "FOLDER": str(tmp_path)}
    return project


@contextmanager
def full_pipe():
    """Yield a file descriptor on which every write blocks."""
    reader, writer = os.pipe()
    os.set_blocking(writer, False)
    with suppress(BlockingIOError):
        while True:
            os.write(writer, b"x" * 4096)
    os.set_blocking(writer, True)
    try:
        yield writer
    finally:
        os.close(reader)
        os.close(writer)


@contextmanager
def terminated_during_a_run(project, command):
    with full_pipe() as output:
        arguments = [sys.executable, "-m", *command.split()]
        process = subprocess.Popen(arguments, cwd=project.folder, env=project.environment, stdout=output, stderr=output)
        try:
            until((project.folder / "begun").exists, "the run", 60)
            process.terminate()
            yield process
        finally:
            process.kill()
            process.wait()


def wait_for_hand_over(project):
    with closing(open_store(project.url)) as store:
        until(lambda: store.runs("report")[0].handovers, "the hand-over", 20)


@pytest.mark.parametrize(
    ("command", "unbuffered"),
    [
        ("leaselib worker plain", ""),
        ("leaselib worker plain", "1"),
        ("leaselib worker quiet", ""),
        ("leaselib worker script", ""),
        ("flask leaselib worker", ""),
        ("django leaselib worker --settings settings", ""),
        ("leaselib cron crontab --tz=UTC --stop-timeout=2", ""),
    ],
)
def test_command_hands_its_run_over_and_exits(project, command, unbuffered):
    project.environment["PYTHONUNBUFFERED"] = unbuffered
    with terminated_during_a_run(project, command) as process:
        wait_for_hand_over(project)
        stopped = datetime.now(UTC)
        assert process.wait(20) == 1
    with closing(open_store(project.url)) as store:
        assert [run for run in store.runs("tick") if run.slot > stopped] == []


def test_run_forever_hands_its_run_over(project):
    with terminated_during_a_run(project, "script"):
        wait_for_hand_over(project)


@pytest.mark.parametrize(
    ("before", "in_hook", "redirection"),
    [
        pytest.param("pipe = os.pipe()", "pass", ">&-", id="the closed output's descriptor is reused"),
        pytest.param("sys.stderr = None", "pass", "", id="no error stream"),
        pytest.param("pass", "print('x' * 100_000, flush=True)", "", id="the hook fills the pipe"),
    ],
)
def test_exit_hook_is_not_cut_off_if_the_output_was_not_blocked(project, before, in_hook, redirection):
    hook = (
        f"import atexit\n@atexit.register\ndef clean_up():\n    {in_hook}\n    time.sleep(6)\n    os.mkdir('cleaned')\n"
    )
    project.write("slow_exit.py", f"import os, sys, time\n{before}\n{FILES['plain.py']}{hook}")
    command = ["sh", "-c", f'exec "$0" -m leaselib worker slow_exit {redirection}', sys.executable]
    with subprocess.Popen(command, cwd=project.folder, env=project.environment, stdout=subprocess.PIPE) as process:
        try:
            until((project.folder / "begun").exists, "the run", 60)
            process.terminate()
            with suppress(subprocess.TimeoutExpired):
                process.wait(6)  # Nobody reads until after the deadline for blocked output.
            process.communicate(timeout=30)
        finally:
            process.kill()
    assert process.returncode == 0
    assert (project.folder / "cleaned").exists()
