"""Override a job's schedule.

The override applies to all instances, including those that start later, until you remove it with --reset. Changing the
schedule does not start a run. For a stored job, the command edits the schedule in its definition.

Exit codes: 0 on success; 1 if the store is unavailable or read-only, or the job is unknown.
"""

from __future__ import annotations

import argparse

from leaselib._monitoring.overview import overview, read_schedule
from leaselib._util.formatting import format_time
from leaselib.cli import _arguments
from leaselib.cli._output import ExitCode, print_json, print_text
from leaselib.cli._store import open_existing_store, require_job
from leaselib.errors import ConfigurationError
from leaselib.schedules import Cron, Schedule
from leaselib.schedules._typed import parse_interval
from leaselib.schedules._zones import DEFAULT_ZONE


def add_arguments(parser: argparse.ArgumentParser) -> None:
    _arguments.add_store(parser)
    _arguments.add_job(parser)
    schedule = parser.add_mutually_exclusive_group(required=True)
    schedule.add_argument(
        "--every", metavar="INTERVAL", help="Run at an interval such as 5min, aligned to the Unix epoch."
    )
    schedule.add_argument("--cron", metavar="EXPRESSION", help="Run on a cron schedule such as '0 6 * * *'.")
    schedule.add_argument("--reset", "--back", action="store_true", help="Restore the schedule defined in code.")
    parser.add_argument(
        "--tz", metavar="ZONE", help="Use a time zone such as Europe/Paris for --cron (default: the job's, or UTC)."
    )
    _arguments.add_audit_fields(parser)
    _arguments.add_json(parser)


def run(args: argparse.Namespace) -> ExitCode:
    schedule = _parse_schedule(args)
    with open_existing_store(args) as store:
        require_job(store, args.job, args.timeout)
        store.reschedule(args.job, schedule, reason=args.reason, actor=args.actor, timeout=args.timeout)
        now = store.now(timeout=args.timeout)
        if schedule is not None:  # The store may have added the job's time zone.
            (job,) = overview(store, [args.job], now=now, timeout=args.timeout)
            schedule = read_schedule(job.schedule) or schedule
    description = None if schedule is None else schedule.describe()
    next_slot = None if schedule is None else schedule.next(now)
    if args.json:
        print_json({"job": args.job, "schedule": description, "next": next_slot})
    elif schedule is None:
        print_text(f"Job {args.job} now uses the schedule defined in code.")
    elif next_slot is None:
        print_text(f"Rescheduled {args.job} to {description}, which has no further slots.")
    else:
        print_text(f"Rescheduled {args.job} to {description}. Next run: {format_time(next_slot, now)}.")
    return ExitCode.SUCCESS


def _parse_schedule(args: argparse.Namespace) -> Schedule | None:
    if args.cron is not None:
        return Cron(args.cron, args.tz or DEFAULT_ZONE)
    if args.tz:
        raise ConfigurationError("--tz requires --cron.")
    if args.reset:
        return None
    return parse_interval(args.every)
