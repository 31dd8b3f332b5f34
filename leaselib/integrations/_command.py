"""The implementation of `flask leaselib` and `manage.py leaselib`."""

from __future__ import annotations

import logging
import os
from collections.abc import Sequence
from pathlib import Path

from leaselib import Scheduler
from leaselib._process import detection
from leaselib.cli import run_command
from leaselib.cli._arguments import URL_VARIABLE
from leaselib.cli._invocation import find_host_program
from leaselib.cli._output import ExitCode, print_error, print_text
from leaselib.integrations._hosting import HostedScheduler, UnconfiguredStore
from leaselib.stores import sqlite_url

HELP = (
    "Run or manage scheduled jobs. Use `worker` to run jobs until SIGTERM or Ctrl-C. Any other `leaselib` subcommand, "
    "such as `status`, `runs JOB`, `watch` or `check`, uses this application's store."
)


def run(
    scheduler: HostedScheduler,
    url: object,
    arguments: Sequence[str],
    *,
    log_level: int = logging.INFO,
    host_options: Sequence[str] = (),
) -> int:
    """Run a subcommand and return its exit code.

    `url` is the application's store setting. `host_options` are the framework's options that suggested commands repeat.
    """
    needs_store = arguments and {"-h", "--help", "--version"}.isdisjoint(arguments)
    if needs_store and isinstance(scheduler.store, UnconfiguredStore):
        print_error(str(scheduler.store.error))
        return ExitCode.USAGE
    match list(arguments):
        case ["worker"]:
            logging.basicConfig(level=log_level)  # This has no effect if the application has configured logging.
            scheduler.run_forever()
            return ExitCode.SUCCESS
        case ["worker", "-h" | "--help"]:
            print_text(HELP)
            return ExitCode.SUCCESS
        case ["worker", *_]:
            print_error("worker takes no arguments. Set its options in the application's settings.")
            return ExitCode.USAGE
    if isinstance(url, os.PathLike):
        url = sqlite_url(str(Path(url).expanduser()))
    try:
        return _run_on_store(
            scheduler, url if isinstance(url, str) else None, arguments, find_host_program(host_options)
        )
    except SystemExit as exit_request:  # argparse exits after printing the help.
        return int(exit_request.code or 0)


def _run_on_store(scheduler: Scheduler, url: str | None, arguments: Sequence[str], program: Sequence[str]) -> int:
    """In tests, use the scheduler's own store. No URL leads to a simulation's jobs or to uncommitted ones."""
    is_simulated = scheduler._launcher is not scheduler._process
    if not is_simulated and not detection.is_django_test():
        return run_command(arguments, url or os.environ.get(URL_VARIABLE), host_program=program)
    code = run_command(arguments, "memory://" if is_simulated else url, scheduler.store)
    scheduler._poll_stored_jobs()
    return code
