"""Commands print what the `console` blocks of the opening pages show."""

import re
import shlex
from contextlib import closing
from datetime import UTC, datetime
from unittest.mock import Mock

import pytest

from leaselib import open_store
from leaselib.cli import run_command
from leaselib.testing import Simulation
from tests.docs import pages
from tests.support.servers.ports import free_port
from tests.support.waiting import until

URL = "sqlite:///jobs.db"
VARYING = {
    "RUNNER": r"[\w.-]+-\d+-[0-9a-f]{6}|instance-\d",
    "TIME": r"(\d{4}-\d\d-\d\d )?\d\d:\d\d:\d\d(\.\d+)?Z",
    "DURATION": r"([+-]?[\d.]+ (ms|s|min|h|d|days?)\b ?)+|± [\d.]+",
    "WORKERS": r"\d+ workers",
}


def normalize(text):
    """Hide the column widths, and the values that differ from run to run."""
    for name, pattern in VARYING.items():
        text = re.sub(pattern, f" {name} ", text)
    return "".join(" ".join(line.split()) + "\n" for line in text.splitlines())


def matches(shown, printed):
    """Return whether the output is as shown, where a line of three dots stands for any lines."""
    parts = normalize(shown).split("...\n")
    return re.fullmatch(r"(?:.*\n)*".join(map(re.escape, parts)), normalize(printed)) is not None


def check_page(page, run):
    """Pass the arguments of each command on the page to `run`, which returns the output."""
    _, *commands = re.split(r"(?m)^\$ (?:flask )?leaselib ", "".join(pages.code_blocks(page, "console")))
    assert commands
    for command in commands:
        arguments, _, shown = command.partition("\n")
        printed = run(shlex.split(arguments))
        assert matches(shown, printed), f"{page} should show:\n$ leaselib {arguments}\n{printed}"


@pytest.fixture
def cli_on(capsys):
    def bind(store):
        def run(arguments):
            capsys.readouterr()
            run_command(arguments, URL, store)
            return "".join(capsys.readouterr())

        return run

    return bind


def test_comparison_ignores_only_what_varies():
    shown = "...\n09:00:00Z  failed  1  web-4711-46452a  1.3 s\n"
    assert matches(shown, "SLOT\n10:30:00Z failed 1 instance-2 2 min\n")
    assert not matches(shown, "10:30:00Z success 1 instance-2 2 min\n")
    assert not matches(shown, "10:30:00Z failed 2 instance-2 2 min\n")
    assert not matches(shown, "10:30:00Z failed 1 instance-2 2 min\nA new hint\n")


@pytest.mark.slow
@pytest.mark.system
@pytest.mark.parametrize("program", ["flask", "manage.py"])
def test_quickstart(project, program):
    if program == "flask":
        file, first_import, server = "app.py", "flask", ["run", "--port"]
    else:
        file, first_import, server = "shop/jobs.py", "leaselib", ["runserver"]
        project.run("django", "startproject", "website", ".")
        project.write("shop/__init__.py", "")
        project.append("website/settings.py", 'INSTALLED_APPS += ["shop"]')
        project.append("website/settings.py", pages.example("quickstart.md", "INSTALLED_APPS"))
    # A longer interval keeps a second run out of the output.
    project.write(
        file,
        pages.example("quickstart.md", f"# {file}\nfrom {first_import}").replace(
            "minutes=1", 'days=100, catch_up="100d"'
        ),
    )
    with project.running(program, *server, str(free_port())):
        project.wait_for_success("refresh_prices")
        until(lambda: "1 instance, 0 of" in project.run(program, "leaselib", "status"), "an idle instance", 40)
        check_page("quickstart.md", lambda arguments: project.run(program, "leaselib", *arguments))


@pytest.mark.slow
def test_concepts_history_and_repairs(load_example, cli_on):
    send = Mock(side_effect=[None, ConnectionError("no answer"), None, None, None])
    scheduler = load_example(pages.example("concepts.md", "def report"), print=send)["scheduler"]
    with Simulation(scheduler, at=datetime(2027, 1, 4, 0, 50, tzinfo=UTC), raise_errors=False) as simulation:
        simulation.advance(hours=2)
        scheduler.stop()
        simulation.advance(minutes=20)
        simulation.start()
        simulation.advance(hours=1)
        check_page("concepts.md", cli_on(simulation.store))
        simulation.advance(minutes=1)
    assert [call.args[1].hour for call in send.call_args_list] == [1, 2, 4, 2, 3]


@pytest.mark.slow
def test_upcoming_runs(load_example, cli_on):
    # For half of the day, the job is caught up, and would print amid the command's output.
    scheduler = load_example(pages.example("schedules.md", "nightly-report"), print=Mock())["scheduler"]
    scheduler.remove("sync")  # Its place in the list depends on the time of day.
    with scheduler:
        run = cli_on(scheduler.store)
        until(lambda: "nightly-report" in run(["upcoming"]), "the job's registration", 30)
        check_page("schedules.md", run)


def test_traceback_of_a_failed_run(load_example, cli_on):
    fetch = Mock(side_effect=ConnectionError("no answer"))
    scheduler = load_example(pages.example("handlers.md", "def sync():"), print=fetch)["scheduler"]
    with Simulation(scheduler, raise_errors=False) as simulation:
        simulation.advance(minutes=6)
        check_page("handlers.md", cli_on(simulation.store))


def test_store_check(tmp_path, monkeypatch, cli_on):
    monkeypatch.chdir(tmp_path)
    with closing(open_store(URL)) as store:
        store.ping()
        check_page("deployment.md", cli_on(store))


def test_long_job_hand_over(load_example, capsys):
    scheduler = load_example(pages.example("long-jobs.md", "# worker.py"))["scheduler"]
    with Simulation(scheduler) as simulation:
        simulation.after_checkpoint(4, scheduler.stop)
        simulation.advance(seconds=65)
        simulation.start()
        simulation.advance(seconds=15)
    assert "3 in attempt 1\n" + pages.example("long-jobs.md", "attempt 2", "text") in capsys.readouterr().out


WAITING_JOB = """
@scheduler.every(minutes=5)
def report(ctx):
    print("Reporting")
    ctx.sleep(300)
"""


@pytest.mark.slow
@pytest.mark.system
def test_stopping_worker(project):
    project.write("jobs.py", f"from leaselib import Scheduler\nscheduler = Scheduler({URL!r})\n{WAITING_JOB}")
    with project.running("leaselib", "worker", "jobs:scheduler"):
        until(lambda: "Reporting" in project.output(), "the run", 40)
    assert pages.example("deployment.md", "Stopping", "text") in project.output()
