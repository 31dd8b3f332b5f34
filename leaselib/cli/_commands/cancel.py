"""Cancel a running job.

The handler is signalled to stop at its next heartbeat. The run then fails, but it can still succeed if the handler
returns before it has seen that signal. No other instance takes the run over. A one-off that is waiting for its time or
for a later try still runs, so use `leaselib delete` to withdraw it.

Exit codes: 0 on success, even if the job was not running; 1 if SLOT has no unfinished run, the store is unavailable or
read-only, or the job is unknown.
"""

from __future__ import annotations

import argparse
from datetime import datetime

from leaselib._model.views import Run
from leaselib._monitoring.display import CANCEL_WARNING
from leaselib._util.formatting import format_iso, format_time
from leaselib._util.suggestions import suggest_command
from leaselib._util.timeparse import parse_time
from leaselib.cli import _arguments
from leaselib.cli._output import ExitCode, print_json, print_text, print_warnings
from leaselib.cli._rendering import json_objects
from leaselib.cli._rendering.advice import warn_if_one_off_waits
from leaselib.cli._store import open_existing_store, require_job, store_warnings
from leaselib.errors import ConfigurationError, StoreError
from leaselib.stores import Store


def add_arguments(parser: argparse.ArgumentParser) -> None:
    _arguments.add_store(parser)
    parser.add_argument("job", metavar="JOB", nargs="?", help="The job name. Required unless --all is given.")
    _arguments.add_slot(parser, default="all unfinished runs")
    parser.add_argument(
        "--all", action="store_true", help="Cancel all unfinished runs and queued reruns, as after a restore."
    )
    _arguments.add_audit_fields(parser)
    _arguments.add_json(parser)


def run(args: argparse.Namespace) -> ExitCode:
    if args.all == (args.job is not None):
        raise ConfigurationError("Give either JOB or --all.")
    with open_existing_store(args) as store, store_warnings():
        now = store.now(timeout=args.timeout)
        cancelled = _cancel(store, args, now)
    if args.json:
        print_json({"cancelled": [json_objects.encode_run(run, now) for run in cancelled]})
    elif not cancelled:
        print_text("No jobs are running." if args.all else f"Job {args.job} is not running.")
    else:
        for run in cancelled:
            print_text(f"Cancelled {run.job} (slot {format_time(run.slot, now)}) on {run.runner}.")
        # The cancelled call may still do its work. So suggest `rerun --missing`: unlike a plain `rerun`, it refuses the
        # slot if that call has succeeded or is hung, and so does not repeat the work.
        first = cancelled[0]
        example = suggest_command("rerun --missing", first.job, format_iso(first.rerun_of or first.slot))
        print_warnings([f"{CANCEL_WARNING} For example, use {example}."])
    return ExitCode.SUCCESS


def _cancel(store: Store, args: argparse.Namespace, now: datetime) -> list[Run]:
    if args.all:
        return store.cancel_all(reason=args.reason, actor=args.actor, timeout=args.timeout)
    if not store.unfinished([args.job], timeout=args.timeout):  # A removed job can still have a run to cancel.
        require_job(store, args.job, args.timeout)
    slot = None if args.slot is None else parse_time(args.slot, now, upcoming=False)
    cancelled = store.cancel(args.job, slot, reason=args.reason, actor=args.actor, timeout=args.timeout)
    warn_if_one_off_waits(store, args.job, args.timeout)
    if slot is not None and not cancelled:
        unfinished = store.unfinished([args.job], timeout=args.timeout)
        choices = ", ".join(format_time(run.slot, now) for run in unfinished) or "none"
        raise StoreError(f"Slot {args.slot!r:.100} has no unfinished run. Unfinished slots: {choices:.500}")
    return cancelled
