"""`on_date` moves the date of a whole command. Otherwise a run on a later date would prove nothing."""

import subprocess
import sys
import time

import pytest

from tests.support.clocks import on_date
from tests.support.clocks.clock_shim import SteppedClock
from tests.support.clocks.frozen_clock import freeze_clock
from tests.support.programs import PROJECT_ROOT

pytestmark = [
    pytest.mark.slow,
    pytest.mark.system,
    pytest.mark.skipif(sys.platform != "linux", reason="Requires Linux."),
]

DAY_S = 86_400
NEW_YEAR_2041_S = 2_240_611_200


def output_of(command, environment):
    return subprocess.check_output(command, env=environment, text=True, timeout=60).strip()


def test_children_get_the_date_whatever_the_date_of_the_caller_and_the_exit_code_is_kept():
    command = [
        sys.executable,
        "-m",
        "tests.support.clocks.on_date",
        "2028-02-29 12:00",
        "sh",
        "-c",
        "date -u +%F; exit 3",
    ]
    environment = on_date.environment_at(NEW_YEAR_2041_S)
    result = subprocess.run(command, cwd=PROJECT_ROOT, env=environment, capture_output=True, text=True)
    assert (result.returncode, result.stdout, result.stderr) == (3, "2028-02-29\n", "")


def test_step_counts_from_the_moved_date_and_a_frozen_time_is_absolute(tmp_path):
    clock = SteppedClock(tmp_path)
    environment = on_date.environment_at(NEW_YEAR_2041_S) | clock.environment
    clock.step(2 * DAY_S)
    assert output_of(["date", "-u", "+%F"], environment) == "2041-01-03"
    freeze_clock(clock.path, 5_000)
    assert output_of(["date", "+%s"], environment) == "5"


def test_timed_waits_end_and_the_monotonic_clock_stays():
    program = "import threading, time; threading.Event().wait(0.01); print(time.monotonic())"
    environment = on_date.environment_at(int(time.time()) + DAY_S)
    before = time.monotonic()
    in_the_child = float(output_of([sys.executable, "-c", program], environment))
    assert before < in_the_child < time.monotonic()
