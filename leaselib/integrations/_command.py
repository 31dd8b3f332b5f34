"""The implementation of `flask leaselib` and `manage.py leaselib`."""

from __future__ import annotations

import logging
import os
from collections.abc import Sequence

from leaselib import Scheduler
from leaselib.cli import main

HELP = (
    "Run or manage scheduled jobs. Use `worker` to run jobs until SIGTERM or Ctrl-C. Any other `leaselib` subcommand, "
    "such as `status`, `runs JOB`, `watch` or `check`, uses this application's store."
)


def run(scheduler: Scheduler, url: str, arguments: Sequence[str]) -> int:
    """Run a subcommand and return its exit code."""
    if list(arguments) == ["worker"]:
        logging.basicConfig(level=logging.INFO)  # This has no effect if the application has configured logging.
        scheduler.run_forever()
        return 0
    os.environ["LEASELIB_URL"] = url  # The CLI reads this variable when no URL is given.
    return main(arguments)
