"""A process whose handler calls stop() exits only after that handler's outcome is stored, or its time is up."""

import signal

import pytest

from tests.system.scripts import Outcome, run_script

pytestmark = [pytest.mark.slow, pytest.mark.system]

JOB = """
    scheduler = Scheduler("sqlite:///jobs.db", stop_timeout={stop_timeout}, catch_up=0)

    @scheduler.every(days=300, run_on_start=True)
    def work():
        {body}
"""
RUN_FOREVER = "scheduler.run_forever()"
COMMAND = "from leaselib.cli import main; sys.exit(main(['worker', '__main__:scheduler']))"
EXIT_HOOK = "scheduler.start(); started.wait(20)"
STOP = "scheduler.stop(); started.set()"
WORK = "time.sleep(0.7)"  # Longer than the poll interval of run_forever(), and than the moment that any caller gets.
CTRL_C = "os.kill(os.getpid(), signal.SIGINT); time.sleep(0.3)"


@pytest.mark.parametrize(
    ("body", "main", "status"),
    [
        pytest.param(f"{STOP}; {WORK}", RUN_FOREVER, 0, id="run_forever"),
        pytest.param(f"{STOP}; {WORK}", COMMAND, 0, id="command"),
        pytest.param(f"{STOP}; {WORK}", EXIT_HOOK, 0, id="exit hook"),
        pytest.param(f"{STOP}; send_sigterm(); {WORK}", RUN_FOREVER, 0, id="SIGTERM"),
        pytest.param(
            f"{STOP}; send_sigterm(); {WORK}", "scheduler.start(); idle()", -signal.SIGTERM, id="SIGTERM, start"
        ),
        pytest.param(f"{STOP}; {CTRL_C}; {WORK}", COMMAND, 0, id="Ctrl-C"),
        pytest.param(f"scheduler.stop(); scheduler.start(); started.set(); {WORK}", EXIT_HOOK, 0, id="restart"),
        pytest.param(WORK, f"scheduler.on('start', lambda event: scheduler.stop()); {RUN_FOREVER}", 0, id="listener"),
    ],
)
def test_exit_waits_for_the_outcome(tmp_path, body, main, status):
    outcome = run_script(tmp_path, JOB.format(stop_timeout=60, body=body), main)
    assert (outcome.status, outcome.runs[-1]) == (status, "success")


@pytest.mark.parametrize(
    ("stop_timeout", "body", "main"),
    [
        pytest.param(1, STOP, RUN_FOREVER, id="stop_timeout"),
        pytest.param(1, STOP, EXIT_HOOK, id="exit hook"),
        pytest.param(60, "scheduler.stop(timeout=1)", COMMAND, id="shorter timeout"),
        pytest.param(1, "scheduler.stop(timeout=60); send_sigterm()", RUN_FOREVER, id="longer timeout and SIGTERM"),
        pytest.param(60, f"{STOP}; {CTRL_C}; {CTRL_C}", COMMAND, id="second Ctrl-C"),
    ],
)
def test_stuck_caller_does_not_prevent_the_exit(tmp_path, stop_timeout, body, main):
    job = JOB.format(stop_timeout=stop_timeout, body=f"{body}; time.sleep(300)")
    assert run_script(tmp_path, job, main) == Outcome(status=0, output="", runs=["running"])
