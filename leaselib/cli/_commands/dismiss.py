"""Dismiss lost slots that need no rerun.

A dismissed slot no longer counts as lost, but `leaselib rerun JOB SLOT` still accepts it. A rerun that is
already queued still runs.

On a terminal, the command asks before it dismisses the slots of many jobs, unless you pass --yes.

Exit codes: 0 on success, even if no slot was lost; 1 if SLOT cannot be dismissed, the store is unavailable or
read-only, the job is unknown, or you declined.
"""

from __future__ import annotations

import argparse
from dataclasses import replace

from leaselib._monitoring.display import format_slot_count, pluralize
from leaselib._operations.selection import Selection
from leaselib._util.suggestions import suggest_command
from leaselib.cli import _arguments, _json
from leaselib.cli._bulk import bulk_actions, describe_no_match, read_selectors, report_errors
from leaselib.cli._interaction import agrees
from leaselib.cli._output import ExitCode, print_json, print_text
from leaselib.cli._store import open_existing_store, require_job
from leaselib.errors import ConfigurationError, StoreError
from leaselib.stores import Store


def add_arguments(parser: argparse.ArgumentParser) -> None:
    _arguments.add_store(parser)
    parser.add_argument("job", metavar="JOB", nargs="?", help="The job name.")
    _arguments.add_slot(parser, default="all lost slots of the job")
    parser.add_argument("--all", "--lost", action="store_true", help="Select every job that has lost slots.")
    _arguments.add_selectors(parser)
    _arguments.add_yes(parser)
    _arguments.add_audit_fields(parser)
    _arguments.add_json(parser)


def run(args: argparse.Namespace) -> ExitCode:
    selection = read_selectors(args)
    if args.job is None and selection is None and not args.all:
        raise ConfigurationError("Give JOB, or select jobs with --all, --handler or --prefix.")
    with open_existing_store(args) as store:
        if args.job is not None:
            return _dismiss_one(store, args)
        return _dismiss_many(store, args, replace(selection or Selection(), state="lost"))


def _dismiss_one(store: Store, args: argparse.Namespace) -> ExitCode:
    require_job(store, args.job, args.timeout)
    count = store.dismiss(args.job, args.slot, reason=args.reason, actor=args.actor, timeout=args.timeout)
    if args.slot is not None and not count:
        raise StoreError(
            f"Slot {args.slot!r:.100} of job {args.job!r} is not lost, or is part of a range that can only be "
            f"dismissed whole. {suggest_command('runs', args.job)} lists the lost slots. Omit SLOT to dismiss them all."
        )
    if args.json:
        print_json({"job": args.job, "dismissed": count, **_json.mark_capped(count)})
    elif count:
        print_text(f"Dismissed {format_slot_count(count, 'lost slot')} of {args.job}.")
    else:
        print_text(f"Job {args.job} has no lost slots.")
    return ExitCode.SUCCESS


def _dismiss_many(store: Store, args: argparse.Namespace, selection: Selection) -> ExitCode:
    if not agrees(args, f"Dismiss the lost slots of all selected jobs ({selection.describe()})?"):
        return ExitCode.FAILURE
    with bulk_actions(store, args) as bulk:
        result = bulk.dismiss(selection)
    if args.json:
        print_json({"jobs": result.changed, "errors": result.errors.count})
    elif result.matched:
        print_text(f"Dismissed the lost slots of {pluralize(result.changed, 'job')}.")
    else:
        print_text(describe_no_match(selection))
    return report_errors(result.errors)
