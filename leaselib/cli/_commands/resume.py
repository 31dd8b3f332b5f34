"""Resume a paused job, or all paused jobs.

Exit codes: 0 on success, even if nothing was paused; 1 if the store is unavailable or read-only, or the job is unknown.
"""

from __future__ import annotations

import argparse

from leaselib.cli import _arguments
from leaselib.cli._output import ExitCode, print_job_actions, print_json, print_text
from leaselib.cli._store import open_existing_store, require_job


def add_arguments(parser: argparse.ArgumentParser) -> None:
    _arguments.add_store(parser)
    _arguments.add_job_or_all(parser)
    parser.add_argument(
        "--bulk-only", action="store_true", help="End only a pause of all jobs. Jobs paused by name stay paused."
    )
    _arguments.add_audit_fields(parser)
    _arguments.add_json(parser)


def run(args: argparse.Namespace) -> ExitCode:
    with open_existing_store(args) as store:
        if args.job is not None:
            require_job(store, args.job, args.timeout)
        jobs = store.resume(
            args.job, bulk_only=args.bulk_only, reason=args.reason, actor=args.actor, timeout=args.timeout
        )
    if args.json:
        print_json({"resumed": jobs})
    elif not jobs and args.bulk_only:
        print_text("No bulk pause is in effect.")
    elif not jobs:
        print_text("No jobs are paused." if args.job is None else f"Job {args.job} is not paused.")
    else:
        print_job_actions("Resumed", jobs)
    return ExitCode.SUCCESS
