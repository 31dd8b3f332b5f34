"""Run a job again for an earlier slot.

The handler receives the original scheduled time as `ctx.slot`. The original run stays unchanged, and
`leaselib runs URL JOB SLOT` shows the link between the two. Ctrl-C stops waiting but does not cancel the run.

Exit codes: 0 if the rerun succeeded or, with --detach, is running; 1 if it failed or did not start in time, if SLOT has
no ended run, if the store is unavailable or read-only, or if the job is unknown.
"""

from __future__ import annotations

import argparse

from leaselib._util.formatting import format_time
from leaselib.cli import _arguments
from leaselib.cli._follow import add_follow_arguments, follow_run
from leaselib.cli._output import ExitCode, print_text
from leaselib.cli._store import open_existing_store, require_job


def add_arguments(parser: argparse.ArgumentParser) -> None:
    _arguments.add_store(parser)
    _arguments.add_job(parser)
    _arguments.add_slot(parser, default="the most recent unsuccessful run")
    add_follow_arguments(parser)


def run(args: argparse.Namespace) -> ExitCode:
    with open_existing_store(args) as store:
        require_job(store, args.job, args.timeout)
        started = store.rerun(
            args.job, args.slot, wait=args.wait, reason=args.reason, actor=args.actor, timeout=args.timeout
        )
        if not args.json and started.rerun_of is not None:
            original, slot = (format_time(one, started.started_at) for one in (started.rerun_of, started.slot))
            print_text(f"Rerunning slot {original} of {args.job} as slot {slot}.")
        return follow_run(store, started, args)
