"""Run a job now and wait for the result.

One of the running instances executes the job, even if it is paused. Ctrl-C stops waiting but does not cancel the run.

Exit codes: 0 if the run succeeded or, with --detach, is running; 1 if it failed, was interrupted or did not start in
time, if the store is unavailable or read-only, or if the job is unknown.
"""

from __future__ import annotations

import argparse

from leaselib.cli import _arguments
from leaselib.cli._follow import add_follow_arguments, follow_run
from leaselib.cli._output import ExitCode
from leaselib.cli._store import open_existing_store, require_job


def add_arguments(parser: argparse.ArgumentParser) -> None:
    _arguments.add_store(parser)
    _arguments.add_job(parser)
    add_follow_arguments(parser)


def run(args: argparse.Namespace) -> ExitCode:
    with open_existing_store(args) as store:
        require_job(store, args.job, args.timeout)
        started = store.run_now(args.job, wait=args.wait, reason=args.reason, actor=args.actor, timeout=args.timeout)
        return follow_run(store, started, args)
