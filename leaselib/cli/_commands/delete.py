"""Delete a stored job, or many.

No new run starts, and the job's history is deleted later. An active run continues; stop it with `leaselib cancel`.

With --handler or --prefix, the command says how many stored jobs it covers and asks first, unless you pass --yes. It
keeps the jobs that are created or rescheduled after it began, and those defined in code.

Exit codes: 0 on success; 1 if the store is unavailable or read-only, the job is unknown or not a stored job, or you
declined.
"""

from __future__ import annotations

import argparse
from dataclasses import replace

from leaselib._monitoring.display import pluralize
from leaselib._operations.selection import Selection
from leaselib._util.clock import to_ms
from leaselib._util.suggestions import suggest_command
from leaselib.cli import _arguments
from leaselib.cli._bulk import bulk_actions, describe_no_match, read_selectors, report_errors
from leaselib.cli._interaction import confirm
from leaselib.cli._output import ExitCode, print_error, print_json, print_text
from leaselib.cli._store import open_existing_store, require_job
from leaselib.errors import ConfigurationError, StoreError


def add_arguments(parser: argparse.ArgumentParser) -> None:
    _arguments.add_store(parser)
    parser.add_argument("job", metavar="JOB", nargs="?", help="The job name.")
    _arguments.add_selectors(parser)
    parser.add_argument("--dry-run", action="store_true", help="With --handler or --prefix, only count the jobs.")
    _arguments.add_yes(parser)
    _arguments.add_audit_fields(parser)
    _arguments.add_json(parser)


def run(args: argparse.Namespace) -> ExitCode:
    selection = read_selectors(args)
    if selection is not None:
        return _delete_many(args, selection)
    if args.job is None:
        raise ConfigurationError("Give JOB, or select jobs with --handler or --prefix.")
    if args.dry_run:
        raise ConfigurationError("--dry-run requires --handler or --prefix.")
    return _delete_one(args)


def _delete_many(args: argparse.Namespace, selection: Selection) -> ExitCode:
    with open_existing_store(args) as store:
        began_ms = to_ms(store.now(timeout=args.timeout))
        selection = replace(selection, where=lambda state: (state.facts.since_ms or 0) <= began_ms)
        with bulk_actions(store, args) as bulk:
            count = bulk.count_deletable(selection)
        covered = f"{pluralize(count, 'stored job')} ({selection.describe()})"
        if args.dry_run or not count:
            if args.json:
                print_json({"matched": count, "deleted": 0})
            else:
                print_text(f"Would delete {covered}." if count else describe_no_match(selection, "stored jobs"))
            return ExitCode.SUCCESS
        if not args.yes and not confirm(f"Delete {covered}?"):
            print_error("Nothing was deleted. Pass --yes to delete without being asked.")
            return ExitCode.FAILURE
        with bulk_actions(store, args) as bulk:
            result = bulk.delete(selection)
    if args.json:
        print_json({"matched": count, "deleted": result.changed})
    else:
        print_text(f"Deleted {pluralize(result.changed, 'stored job')}.")
    return report_errors(result.errors)


def _delete_one(args: argparse.Namespace) -> ExitCode:
    with open_existing_store(args) as store:
        unfinished = len(require_job(store, args.job, args.timeout).unfinished)
        state = store.job_states([args.job], 0, args.timeout)[args.job]
        if isinstance(state, StoreError):
            raise state
        deleted = state.facts.is_stored and store.delete_job_and_log(
            args.job, reason=args.reason, actor=args.actor, timeout=args.timeout
        )
    if not deleted:
        raise StoreError(
            f"Job {args.job!r} is not a stored job. To remove a job that is defined in code, deploy the application "
            f"without it, or run {suggest_command('purge', args.job)} once no instance has it."
        )
    if args.json:
        print_json({"deleted": args.job, "unfinished": unfinished})
    else:
        print_text(f"Deleted {args.job}.")
        if unfinished:
            cancel = suggest_command("cancel", args.job)
            print_text(f"Kept {pluralize(unfinished, 'unfinished run')}. Use {cancel} to stop the job now.")
    return ExitCode.SUCCESS
