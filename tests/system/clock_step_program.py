"""Set this process's clock back by an hour during one kind of wait, and exit once that wait has ended as it should.

    python -m tests.system.clock_step_program SCENARIO STORE_URL

The process must run under a `SteppedClock`. It polls with `time.sleep`, which a step cannot prolong.
"""

import os
import signal
import struct
import sys
import threading
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from leaselib import Scheduler

POOL = ThreadPoolExecutor()
LEASE_S = 2
SETTLE_S = 0.5
"""The step affects only waits that have begun, so it comes midway between the first two heartbeats."""


def until(condition):
    while not condition():
        time.sleep(0.01)


def set_clock_back(after_s=SETTLE_S):
    time.sleep(after_s)
    with open(os.environ["LEASELIB_TEST_CLOCK"], "r+b") as file:
        file.write(struct.pack("=q", -3_600_000))


def start_run(scheduler, work):
    """Start a run, and return once its handler has been called."""
    calls = []

    @scheduler.every(days=3000, name="work")
    def handler(ctx):
        calls.append(ctx)
        work(ctx)

    scheduler.start().run_now("work")
    until(lambda: calls)


def assert_step_does_not_disturb(scheduler, work):
    start_run(scheduler, work)
    set_clock_back()
    until(lambda: scheduler.store.runs("work")[0].status != "running")
    (run,) = scheduler.store.runs("work")
    assert (run.status, run.attempt) == ("success", 1), run


def heartbeat(scheduler):
    def work(ctx):
        time.sleep(2 * LEASE_S)
        ctx.check()

    assert_step_does_not_disturb(scheduler, work)


def handler_sleep(scheduler):
    assert_step_does_not_disturb(scheduler, lambda ctx: ctx.sleep(LEASE_S))


def command(scheduler):
    assert_step_does_not_disturb(scheduler, lambda ctx: ctx.run(["sleep", str(2 * LEASE_S)]))


def next_slot(scheduler):
    slots = []
    scheduler.every(seconds=1, name="tick")(lambda ctx: slots.append(ctx.slot))
    scheduler.start()
    until(lambda: slots)
    set_clock_back()
    until(lambda: len(slots) >= 3)


def stop_timeout(scheduler):
    def work(ctx):
        until(ctx.signal.is_set)
        set_clock_back()
        time.sleep(3600)

    start_run(scheduler, work)
    assert not scheduler.stop(1)


def exit_beside_a_pool(scheduler):
    """Exit with a cut-off handler. The exit waits briefly for its outcome, because it might have used the pool."""

    def is_waiting():
        stack = traceback.extract_stack(sys._current_frames()[threading.main_thread().ident])
        return any(frame.name == "await_late_outcomes" for frame in stack)

    def step_during_that_wait():
        until(is_waiting)
        set_clock_back(after_s=0.1)

    POOL.submit(int).result()
    start_run(scheduler, lambda ctx: time.sleep(3600))
    threading.Thread(target=step_during_that_wait, daemon=True).start()


def frozen_instance(scheduler):
    """Freeze this process. The guard must end the command with the lease, and a helper then thaws the process."""
    start_run(scheduler, lambda ctx: ctx.run("flock lock sleep 3600", shell=True))
    until(Path("lock").exists)
    set_clock_back()
    os.system(f"flock lock sh -c 'kill -CONT {os.getpid()}' &")
    os.kill(os.getpid(), signal.SIGSTOP)


SCENARIOS = {
    scenario.__name__: scenario
    for scenario in (heartbeat, handler_sleep, command, next_slot, stop_timeout, exit_beside_a_pool, frozen_instance)
}

if __name__ == "__main__":
    SCENARIOS[sys.argv[1]](Scheduler(sys.argv[2], lease=LEASE_S, catch_up=0, jitter=0, stop_timeout=1))
