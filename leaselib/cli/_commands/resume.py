"""Resume a paused job, or all paused jobs.

Exit codes: 0 on success, even if nothing was paused; 1 if the store is unavailable or read-only, or the job is unknown.
"""

from __future__ import annotations

import argparse

from leaselib.cli import _arguments
from leaselib.cli._output import ExitCode, print_json, print_text
from leaselib.cli._store import open_existing_store, require_job


def add_arguments(parser: argparse.ArgumentParser) -> None:
    _arguments.add_store(parser)
    _arguments.add_job_or_all(parser)
    _arguments.add_audit_fields(parser)
    _arguments.add_json(parser)


def run(args: argparse.Namespace) -> ExitCode:
    with open_existing_store(args) as store:
        if args.job is not None:
            require_job(store, args.job, args.timeout)
        jobs = store.resume(args.job, reason=args.reason, actor=args.actor, timeout=args.timeout)
    if args.json:
        print_json({"resumed": jobs})
    elif not jobs:
        print_text("No jobs are paused." if args.job is None else f"Job {args.job} is not paused.")
    else:
        for job in jobs:
            print_text(f"Resumed {job}.")
    return ExitCode.SUCCESS
