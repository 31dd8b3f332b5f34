"""Run an example as a script, and end its `run_forever()` with a real SIGTERM after the first successful run."""

import os
import runpy
import signal
import sys

from leaselib import Scheduler

original_run_forever = Scheduler.run_forever


def run_until_first_success(scheduler):
    successes = []

    @scheduler.on("success")
    def terminate(event):
        successes.append(event)
        if len(successes) == 1:
            os.kill(os.getpid(), signal.SIGTERM)

    # A job with a short interval catches up immediately.
    original_run_forever(scheduler)
    assert successes, "No run succeeded."


if __name__ == "__main__":
    Scheduler.run_forever = run_until_first_success
    runpy.run_path(sys.argv[1], run_name="__main__")
