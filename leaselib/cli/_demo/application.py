"""The application that each demo instance runs.

It logs lines of the form `RUNNER up`, `RUNNER start JOB SLOT ATTEMPT` and `RUNNER step NUMBER` to standard output.
"""

import os
import shutil
import sys
from datetime import timedelta
from pathlib import Path

from leaselib import RunContext, Scheduler, SQLiteStore

DATABASE_NAME = "leases.db"
LEASE_S = 3.0
HEARTBEAT_S = 0.5
STEPS = 12
STEP_S = 0.6


def run_instance(folder: str, report_due_ms: str, runner: str) -> None:
    """Run a scheduler until a signal arrives or standard input closes."""

    def log(text: str) -> None:
        # One unbuffered write survives SIGKILL and does not interleave with other instances' lines.
        os.write(sys.stdout.fileno(), f"{runner} {text}\n".encode())

    for name in ("LEASELIB_DISABLED", "LEASELIB_ATTEMPT"):  # In the user's shell, either would keep the demo idle.
        os.environ.pop(name, None)
    store = SQLiteStore(Path(folder, DATABASE_NAME))
    scheduler = Scheduler(store, runner=runner, lease=LEASE_S, heartbeat=HEARTBEAT_S, catch_up=0, stop_timeout=5)

    @scheduler.every(seconds=1)
    def tick(ctx: RunContext) -> None:
        log(f"start tick {ctx.slot.timestamp()} {ctx.attempt}")

    # Intervals count from 1970, so this job is due at report_due_ms and then not again for decades.
    @scheduler.every(timedelta(milliseconds=int(report_due_ms)), jitter=0.2, catch_up=20)
    def report(ctx: RunContext) -> None:
        log(f"start report {ctx.slot.timestamp()} {ctx.attempt}")
        completed = ctx.resume or 0
        for step in range(completed + 1, STEPS + 1):
            ctx.sleep(STEP_S)
            ctx.checkpoint(step, flush=True)  # The next attempt resumes after this step.
            log(f"step {step}")

    scheduler.start()  # Also installs the SIGTERM handler that hands runs over.
    log("up")
    # Standard input is a pipe from the demo process, so the read ends if that process dies. It then cannot delete the
    # temporary folder, so the instances do. On Windows, the demo also closes the pipe to request a hand-over.
    sys.stdin.read()
    scheduler.stop()
    shutil.rmtree(folder, ignore_errors=True)
