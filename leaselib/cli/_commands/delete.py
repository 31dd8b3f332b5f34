"""Delete a stored job.

No new run starts, and the job's history is deleted later. An active run continues; stop it with `leaselib cancel`.

Exit codes: 0 on success; 1 if the store is unavailable or read-only, or the job is unknown or not a stored job.
"""

from __future__ import annotations

import argparse

from leaselib._monitoring.display import pluralize
from leaselib.cli import _arguments
from leaselib.cli._output import ExitCode, print_json, print_text
from leaselib.cli._store import open_existing_store, require_job
from leaselib.errors import StoreError


def add_arguments(parser: argparse.ArgumentParser) -> None:
    _arguments.add_store(parser)
    _arguments.add_job(parser)
    _arguments.add_audit_fields(parser)
    _arguments.add_json(parser)


def run(args: argparse.Namespace) -> ExitCode:
    with open_existing_store(args) as store:
        unfinished = len(require_job(store, args.job, args.timeout).unfinished)
        state = store.job_states([args.job], 0, args.timeout)[args.job]
        if isinstance(state, StoreError):
            raise state
        deleted = "version" in state.metadata and store.delete_job_and_log(
            args.job, reason=args.reason, actor=args.actor, timeout=args.timeout
        )
    if not deleted:
        raise StoreError(
            f"Job {args.job!r} is not a stored job. To remove a job that is defined in code, deploy the application "
            "without it, or run `leaselib purge` once no instance has it."
        )
    if args.json:
        print_json({"deleted": args.job, "unfinished": unfinished})
    else:
        print_text(f"Deleted {args.job}.")
        if unfinished:
            print_text(f"Kept {pluralize(unfinished, 'unfinished run')}. Use `leaselib cancel` to stop the job now.")
    return ExitCode.SUCCESS
