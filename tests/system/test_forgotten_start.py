"""A script that registers jobs and never starts gets a hint. Programs that do so on purpose stay quiet."""

import subprocess
import sys

import pytest

from tests.support.tiers import release_except

pytestmark = pytest.mark.system

HINT = "never started the scheduler"
SCHEDULER = """
import os, sys
from leaselib import Every, Scheduler, open_store

store = open_store("memory://")
scheduler = Scheduler(store)
"""
JOB = f"""{SCHEDULER}
@scheduler.every(hours=1)
def job():
    pass
"""
FORGETFUL = {
    "decorator": JOB,
    "add": SCHEDULER + "scheduler.add(lambda: None, Every(60), name='job')",
    "handler": SCHEDULER + "scheduler.handler('name')(lambda: None)",
    "qualified class": JOB.replace("scheduler = Scheduler", "import leaselib; scheduler = leaselib.Scheduler"),
    "renamed class": JOB.replace("Scheduler,", "Scheduler as Jobs,").replace("Scheduler(", "Jobs("),
    "with a listener": JOB + "scheduler.on_problem(print)",
    "with other attributes": JOB + "os.path.exists(__file__)",
    "interrupted while it sleeps": JOB + "raise KeyboardInterrupt",
}
DELIBERATE = {
    "manages jobs": JOB + "scheduler.pause()",
    "manages its store": JOB + "store.pause()",
    "lists jobs": JOB + "print(scheduler.jobs)",
    "starts in another role": JOB + "if 'WORKER' in os.environ: scheduler.run_forever()",
    "enters in another role": JOB + "if sys.argv[1:]:\n    with scheduler: pass",
    "module of a worker, run by hand": JOB + "if __name__ == '__main__': job()",
    "simulation": JOB + "from leaselib.testing import Simulation; Simulation(scheduler)",
    "imports the jobs": "from jobs import job, scheduler; job()",
    "started elsewhere": "from started import scheduler; scheduler.every(60, name='other')(lambda: None)",
    "imports the scheduler": "from jobs import scheduler; scheduler.every(60, name='other')(lambda: None)",
    "gets it from a function": "import jobs; mine = getattr(jobs, 'scheduler'); mine.handler('name')(lambda: None)",
    "another copy is started": JOB + "import started",
    "no jobs": SCHEDULER,
    "disabled": JOB + "os.environ['LEASELIB_DISABLED'] = '1'",
    "deleted meanwhile": JOB + "os.remove(__file__)",
}


def run_python(folder, script, *arguments):
    (folder / "jobs.py").write_text(JOB)
    (folder / "started.py").write_text(JOB + "scheduler.start()")
    (folder / "script.py").write_text(script)
    command = [sys.executable, *arguments]
    return subprocess.run(command, cwd=folder, input=script, capture_output=True, text=True, timeout=60)


@pytest.mark.slow
@pytest.mark.parametrize("case", release_except(FORGETFUL, "decorator"))
def test_script_that_only_registers_jobs_gets_one_hint(tmp_path, case):
    errors = run_python(tmp_path, FORGETFUL[case], "script.py").stderr
    assert errors.count(HINT) == 1, errors
    assert "scheduler.run_forever()" in errors


@pytest.mark.slow
@pytest.mark.parametrize("case", release_except(DELIBERATE, "manages jobs", "starts in another role"))
def test_script_with_another_purpose_is_quiet(tmp_path, case):
    done = run_python(tmp_path, DELIBERATE[case], "script.py")
    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.slow
@pytest.mark.parametrize(
    "arguments",
    [["-c", JOB], ["-"], ["-i", "script.py"], ["-m", "unittest", "script"], ["-m", "doctest", "script.py"]],
    ids=["command", "stdin", "shell", "unittest", "doctest"],
)
def test_shells_and_test_runners_are_quiet(tmp_path, arguments):
    errors = run_python(tmp_path, JOB, *arguments).stderr
    assert HINT not in errors
    assert "Traceback" not in errors


@pytest.mark.slow
def test_crash_is_not_blamed_on_the_missing_start(tmp_path):
    errors = run_python(tmp_path, JOB + "1 / 0", "script.py").stderr
    assert errors.endswith("ZeroDivisionError: division by zero\n")
