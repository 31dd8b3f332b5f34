"""At `stop()`, a running command may finish, and its own exit status counts."""

import os
import signal
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import pytest

from leaselib import CommandError, SQLiteStore
from tests.support.plugins.deadlines import deadline
from tests.support.waiting import until
from tests.system.commands.helpers import (
    FAMILY,
    POSIX_ONLY,
    STUBBORN,
    blocked_store,
    existing,
    read,
    shell,
    started_pids,
    wait_until_gone,
)

pytestmark = [pytest.mark.slow, pytest.mark.system, POSIX_ONLY]

WAIT = "echo $PPID $$ > pids; until [ -e go ]; do sleep 0.05; done"
"""A command that runs until the file `go` exists."""


@contextmanager
def stopping(start_job, handler, **options):
    """Run a handler, and call `stop()` once its command has started. Expect it to return long before its timeout."""
    contexts = []
    scheduler = start_job(lambda ctx: contexts.append(ctx) or handler(ctx), **options)
    started_pids()
    with ThreadPoolExecutor(1) as pool:
        stop = pool.submit(scheduler.stop, 60)
        assert contexts[0].signal.wait(20)
        try:
            yield scheduler
        finally:
            Path("go").touch()
        assert stop.result(30)


def outcome():
    with closing(SQLiteStore("jobs.db")) as store:
        (run,) = store.runs("work")
    return "handed-over" if run.released else run.status


def check_the_status(ctx):
    if ctx.run(f"{WAIT}; exit 3", shell=True, check=False).returncode:
        raise ValueError("The export failed.")


def call_a_failing_function(ctx):
    ctx.call(subprocess.check_call, f"{WAIT}; exit 3", shell=True)


def run_two_commands(ctx):
    with suppress(CommandError):
        ctx.run(f"{WAIT}; exit 3", shell=True)
    ctx.run(["touch", "second"])


def raise_after_a_success(ctx):
    ctx.run("exit 1", shell=True, check=False)
    ctx.run(WAIT, shell=True)
    raise InterruptedError


@pytest.mark.parametrize(
    ("handler", "expected"),
    [
        pytest.param(shell(WAIT), "success", id="status 0"),
        pytest.param(shell(f"{WAIT}; exit 3"), "failed", id="status 3"),
        (check_the_status, "failed"),
        (call_a_failing_function, "failed"),
        (run_two_commands, "handed-over"),
        (raise_after_a_success, "handed-over"),
    ],
)
def test_outcome_of_a_command_that_finishes(start_job, handler, expected):
    with stopping(start_job, handler):
        pass
    assert (outcome(), Path("second").exists()) == (expected, False)


def test_command_that_times_out_fails_the_run_even_if_it_exits_with_status_0(start_job):
    command = "trap 'exit 0' TERM; echo $PPID $$ > pids; while :; do sleep 0.05; done"
    with stopping(start_job, lambda ctx: ctx.run(command, shell=True, timeout=2)):
        wait_until_gone(started_pids())
    assert outcome() == "failed"


def test_lease_is_renewed_while_a_command_finishes(start_job):
    with stopping(start_job, shell(WAIT), lease=2) as scheduler:
        lease_end = scheduler.store.runs("work")[0].lease_end.timestamp()
        until(lambda: time.time() > lease_end + 0.3, "the earlier lease has ended")
        assert scheduler.store.runs("work")[0].lease_end.timestamp() > time.time()
    assert outcome() == "success"


@pytest.mark.parametrize(
    ("handler", "options", "expected"),
    [
        pytest.param(lambda ctx: ctx.run(FAMILY, shell=True, timeout=1.5), {}, "failed", id="timeout"),
        pytest.param(shell(FAMILY), {"max_runtime": 1.5}, "handed-over", id="max_runtime"),
    ],
)
def test_time_limits_still_end_it(start_job, handler, options, expected):
    with stopping(start_job, handler, **options):
        wait_until_gone(started_pids())
    assert outcome() == expected


def test_cancel_still_ends_it(start_job):
    with stopping(start_job, shell(FAMILY), heartbeat=0.1) as scheduler:
        scheduler.cancel("work")
    assert outcome() == "failed"


def test_lost_store_still_ends_it(start_job):
    with stopping(start_job, shell(STUBBORN), lease=2), blocked_store():
        wait_until_gone(started_pids())
    assert outcome() in ("running", "handed-over")


def test_command_gets_most_of_the_timeout_and_then_time_to_clean_up(start_job):
    scheduler = start_job(shell(f"trap 'sleep 0.2; echo cleaned > log; exit' TERM; {FAMILY}"))
    pids = started_pids()
    started = time.monotonic()
    assert scheduler.stop(6)
    took_s = time.monotonic() - started
    assert took_s >= 4.5
    with deadline():
        assert took_s < 6
    assert (outcome(), read("log"), existing(pids)) == ("handed-over", "cleaned\n", [])


@pytest.fixture
def start_crontab(start_python, tmp_path):
    def start(command, options, *flags):
        Path("crontab").write_text(f"HOME={tmp_path}\n# leaselib: name=work catch_up=400d {options}\n@yearly {command}")
        instance = start_python("-m", "leaselib", "cron", "sqlite:///jobs.db", "crontab", "--tz=UTC", *flags)
        started_pids()
        return instance

    return start


@pytest.mark.parametrize(
    "name",
    [
        "SIGTERM",
        "SIGINT",
        "SIGHUP",
        "SIGQUIT",
        "SIGUSR2",
    ],
)
def test_crontab_command_finishes_after_a_stop_signal(start_crontab, name):
    instance = start_crontab(f"{WAIT}; sleep 0.5", "jitter=0")
    instance.send_signal(getattr(signal, name))
    Path("go").touch()
    assert (instance.wait(20), outcome()) == (0, "success")


@pytest.mark.parametrize(
    "ending",
    [
        "stop timeout",
        "signal to every process",
        "killed guard",
        "earlier failure",
    ],
)
@pytest.mark.parametrize(("max_attempts", "expected"), [(1, "failed"), (2, "handed-over")])
def test_crontab_job_with_one_attempt_is_never_handed_over(start_crontab, max_attempts, expected, ending):
    instance = start_crontab(WAIT, f"jitter=0 max_attempts={max_attempts}", "--stop-timeout=2")
    guard, command = started_pids()
    if ending == "signal to every process":
        os.kill(guard, signal.SIGTERM)
        os.kill(command, signal.SIGTERM)
    elif ending != "stop timeout":
        os.kill(*((guard, signal.SIGKILL) if ending == "killed guard" else (command, signal.SIGTERM)))
        wait_until_gone([guard, command])
    instance.terminate()
    assert (instance.wait(20), outcome()) == (0, expected)
    if (max_attempts, ending) == (1, "stop timeout"):
        assert "max_attempts=1 forbids starting it again" in instance.stderr.read()


def test_function_that_exits_with_status_0_on_sigterm_is_handed_over(start_job):
    source = (
        "import os, signal, sys, time; signal.signal(signal.SIGTERM, lambda *_: sys.exit(0)); "
        "os.system('echo $PPID > pids'); time.sleep(60)"
    )
    scheduler = start_job(lambda ctx: ctx.call(exec, source, {}))
    started_pids()
    scheduler.stop(2)
    until(lambda: outcome() != "running", "the attempt to end")
    assert outcome() == "handed-over"
