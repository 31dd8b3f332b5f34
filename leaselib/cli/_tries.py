"""The modes `rerun --tries` and `cancel --tries`, which act on the one-offs that wait for a later try."""

import argparse

from leaselib._monitoring.listing import JobListing
from leaselib._monitoring.reports.display import describe_deleted_tries, describe_started_tries, pluralize
from leaselib._monitoring.waiting_tries import WaitingTries, read_waiting_tries
from leaselib.cli._interaction import ProgressDisplay, agrees, confirm
from leaselib.cli._output import ExitCode, print_error, print_json, print_text
from leaselib.cli._rendering.waiting_tries import print_waiting_tries
from leaselib.stores import Store


def start_tries(store: Store, args: argparse.Namespace, prefix: str) -> ExitCode:
    """List the tries, and make them due.

    This is no part of `rerun --missing`, because scripts repeat that, and would use up the tries during an outage.
    """
    tries = _list_tries(store, args, prefix)
    started = 0
    if tries and not args.dry_run:
        if not agrees(args, f"Use one try of {pluralize(len(tries), 'job')} now?"):
            return ExitCode.FAILURE
        started = tries.run_now(reason=args.reason, actor=args.actor)
        if not args.json:
            print_text(describe_started_tries(started, len(tries)))
    if args.json:
        print_json({"matched": len(tries), "started": started})
    return ExitCode.SUCCESS


def cancel_tries(store: Store, args: argparse.Namespace) -> ExitCode:
    """List the tries, and delete their jobs. Even a script must confirm that."""
    tries = _list_tries(store, args)
    if tries and not args.yes and not confirm(f"Delete {pluralize(len(tries), 'job')} whose work is not done?"):
        print_error("Nothing was deleted. Pass --yes to delete without being asked.")
        return ExitCode.FAILURE
    deleted = tries.cancel(reason=args.reason, actor=args.actor)
    if args.json:
        print_json({"matched": len(tries), "deleted": deleted})
    elif tries:
        print_text(describe_deleted_tries(deleted, len(tries)))
    return ExitCode.SUCCESS


def _list_tries(store: Store, args: argparse.Namespace, prefix: str = "") -> WaitingTries:
    with ProgressDisplay() as progress:

        def show(read: int, total: int) -> None:
            progress.show(f"Searched {read:,} of {total:,} waiting jobs.")

        tries = read_waiting_tries(JobListing(store._bind(args.timeout), None), args.handler, args.error, prefix, show)
    if not args.json:
        print_waiting_tries(tries.groups, progress={})
        if not tries:
            print_text("No waiting tries found.")
    return tries
