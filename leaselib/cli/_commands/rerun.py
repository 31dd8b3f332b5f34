"""Run a job again for an earlier slot, or queue reruns of many jobs.

The handler receives the original scheduled time as `ctx.slot`. The original run stays unchanged, and
`leaselib runs URL JOB SLOT` shows the link between the two. Ctrl-C stops waiting but does not cancel the run.

With --failed, --lost, --handler, --prefix or --error, the command queues the reruns in the store and exits. They start
as workers become free, also after a restart. Repeating the command does not queue a slot twice. While a job
or its handler is paused, its queued reruns wait. Unless a recurring job has overlap="allow", it skips the slots that
come due while one of its reruns is running.

Exit codes: 0 if the reruns were queued, or the rerun succeeded or, with --detach, is running; 1 if it failed or did not
start in time, if SLOT has no ended run and was not lost, if the store is unavailable or read-only, or if the job is
unknown.
"""

from __future__ import annotations

import argparse
from dataclasses import replace

from leaselib._model.fleet import Fleet
from leaselib._monitoring.display import pluralize
from leaselib._monitoring.failures import has_error
from leaselib._operations.bulk import BulkResult
from leaselib._operations.queued_reruns import MAX_QUEUED_RERUNS, OVERLAP_WARNING
from leaselib._operations.selection import Selection
from leaselib._util.formatting import format_time
from leaselib.cli import _arguments
from leaselib.cli._bulk import bulk_actions, describe_no_match, read_selectors, report_errors
from leaselib.cli._follow import add_follow_arguments, follow_run
from leaselib.cli._output import ExitCode, print_json, print_text, print_warnings
from leaselib.cli._store import open_existing_store, require_job
from leaselib.errors import ConfigurationError

SKIP_CAUSES = {
    "queued": "a run is already queued",
    "running": "a run has not finished",
    "waiting": "the one-off has a new time, at which it runs anyway",
    "deleted": "the failed run has been deleted",
    "removed": "removed",
    "earlier": "earlier failed slots. `leaselib runs JOB --failed` lists them, and `leaselib rerun JOB` reruns one",
    "limit": f"only {MAX_QUEUED_RERUNS} reruns of a job can wait; repeat the command later for the older slots",
    "schedule": (
        "some slots cannot be determined, because the schedule is unknown, custom or has changed. They stay listed as "
        "lost. After an import, start the application and repeat the command"
    ),
}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    _arguments.add_store(parser)
    parser.add_argument("job", metavar="JOB", nargs="?", help="The job name.")
    _arguments.add_slot(parser, default="the most recent unsuccessful run or lost slot that still needs a rerun")
    states = parser.add_mutually_exclusive_group()
    states.add_argument(
        "--failed",
        dest="state",
        action="store_const",
        const="failed",
        help="Queue a rerun of each job's last run, if it did not succeed. The other selectors imply this.",
    )
    states.add_argument(
        "--lost", dest="state", action="store_const", const="lost", help="Queue a rerun of each slot that nobody ran."
    )
    _arguments.add_selectors(parser)
    parser.add_argument(
        "--error",
        metavar="TEXT",
        help="Select the jobs whose error contains this text. A * stands for a value, as in `leaselib failures`.",
    )
    add_follow_arguments(parser)


def run(args: argparse.Namespace) -> ExitCode:
    selection = _read_selection(args)
    with open_existing_store(args) as store:
        if args.job is not None:
            require_job(store, args.job, args.timeout)
        if selection is not None:
            with bulk_actions(store, args) as bulk:
                result = bulk.rerun(selection)
            _print_result(result, selection, as_json=args.json)
            if result.recurring:
                print_warnings([OVERLAP_WARNING])
            if result.runs:
                fleet = Fleet(store.instances(timeout=args.timeout))
                if not fleet.running:
                    print_warnings(["No instance is running. The reruns wait until one starts."])
            return report_errors(result.errors)
        started = store.rerun(
            args.job, args.slot, wait=args.wait, reason=args.reason, actor=args.actor, timeout=args.timeout
        )
        if not args.json and started.rerun_of is not None:
            original, slot = (format_time(one, started.started_at) for one in (started.rerun_of, started.slot))
            print_text(f"Rerunning slot {original} of {args.job} as slot {slot}.")
        return follow_run(store, started, args)


def _read_selection(args: argparse.Namespace) -> Selection | None:
    """Return the jobs whose reruns are to be queued, or None for a single rerun that the command waits for."""
    selection = read_selectors(args)
    if selection is None and args.state is None and args.error is None:
        if args.job is None:
            raise ConfigurationError("Give JOB, or select jobs with --failed, --lost, --handler, --prefix or --error.")
        return None
    if args.slot is not None:
        raise ConfigurationError("SLOT selects one run, so it cannot be combined with --failed, --lost or --error.")
    selection = replace(selection or Selection(), state=args.state or "failed")
    if args.job is not None:
        selection = replace(selection, names=[args.job], label=f"job {args.job}")
    if args.error is None:
        return selection
    if args.state == "lost" or not args.error.strip():
        raise ConfigurationError("--error needs some text, and cannot be combined with --lost.")
    label = ", ".join(filter(None, (selection.label, f"error {args.error!r:.100}")))
    return replace(selection, where=lambda state: has_error(state, args.error), label=label)


def _print_result(result: BulkResult, selection: Selection, *, as_json: bool) -> None:
    if as_json:
        counts = {"matched": result.matched, "jobs": result.changed, "queued": result.runs}
        print_json(counts | {"skipped": result.skipped, "errors": result.errors.count})
    elif not result.matched:
        print_text(describe_no_match(selection))
    else:
        print_text(f"Queued {pluralize(result.runs, 'rerun')} of {pluralize(result.changed, 'job')}.")
        for cause, count in sorted(result.skipped.items()):
            print_text(f"Left out for {pluralize(count, 'job')}: {SKIP_CAUSES[cause]}.")
