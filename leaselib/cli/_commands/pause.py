"""Pause a job, or all jobs.

No instance starts scheduled runs of a paused job, and slots that fall within the pause are not caught up later.
Active runs continue, and `leaselib run` can still start the job. A pause of all jobs never shortens an existing pause.

Exit codes: 0 on success; 1 if the store is unavailable or read-only, or the job is unknown.
"""

from __future__ import annotations

import argparse
from datetime import datetime

from leaselib._model.views import Override
from leaselib._util.formatting import format_time
from leaselib._util.timeparse import parse_time
from leaselib.cli import _arguments
from leaselib.cli._output import MAX_LISTED_JOBS, ExitCode, print_job_actions, print_json, print_text
from leaselib.cli._store import open_existing_store, require_job


def add_arguments(parser: argparse.ArgumentParser) -> None:
    _arguments.add_store(parser)
    _arguments.add_job_or_all(parser)
    parser.add_argument(
        "--until",
        metavar="WHEN",
        help="Resume automatically at a local time ('2026-12-24 08:00', 18:00) or after a duration (2h).",
    )
    _arguments.add_audit_fields(parser)
    _arguments.add_json(parser)


def run(args: argparse.Namespace) -> ExitCode:
    with open_existing_store(args) as store:
        if args.job is not None:
            require_job(store, args.job, args.timeout)
        now = store.now(timeout=args.timeout)
        until = None if args.until is None else parse_time(args.until, now)
        jobs = store.pause(args.job, until=until, reason=args.reason, actor=args.actor, timeout=args.timeout)
        statuses = store.status(jobs[:MAX_LISTED_JOBS], timeout=args.timeout) if until else []
    if args.json:
        print_json({"paused": jobs, "until": until})
    elif not jobs:
        print_text("No jobs found.")
    else:
        end = f" until {until.astimezone():%Y-%m-%d %H:%M:%S %Z} ({format_time(until, now)})" if until else ""
        kept = {status.job for status in statuses if until and status.paused and _outlasts(status.paused, until)}
        print_job_actions("Paused", [job for job in jobs if job not in kept], end)
        print_job_actions("Kept the longer pause of", sorted(kept))
    return ExitCode.SUCCESS


def _outlasts(pause: Override, until: datetime) -> bool:
    return pause.until is None or pause.until > until
