"""Show a job's run history, newest first, or one run in full.

Each row describes a run's latest attempt. SLOT is the time at which the run was due, and DELAY is the time from the
slot to the start of the attempt. The most recently skipped slot and the lost slots follow the table.

With SLOT or --attempts, the command also shows attempts, the traceback and logs. `expired` marks an attempt whose
instance crashed or froze, and `handed-over` marks one whose instance shut down and released the run.

Exit codes: 0 on success; 1 if the store is unavailable, the job or slot is unknown, or the records are malformed.
"""

from __future__ import annotations

import argparse
from collections import defaultdict
from collections.abc import Mapping
from datetime import datetime

from leaselib._model.views import Run
from leaselib._monitoring.display import format_lost, format_skip
from leaselib._monitoring.history import failed_runs, reruns_by_slot
from leaselib._monitoring.overview import overview
from leaselib._monitoring.views import JobView
from leaselib._util.formatting import format_iso
from leaselib._util.timeparse import parse_time
from leaselib.cli import _arguments, _json
from leaselib.cli._describe import run_cells
from leaselib.cli._output import ExitCode, print_json, print_lines, print_text
from leaselib.cli._run_detail import describe_links, describe_run
from leaselib.cli._store import open_existing_store, require_job_or_runs
from leaselib.cli._table import Row, format_table
from leaselib.errors import ConfigurationError, StoreError
from leaselib.stores import Store

SEARCHED_RUNS = 1_000
"""How many recent runs are searched for failures and reruns, unless --limit is higher."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    _arguments.add_store(parser)
    _arguments.add_job(parser)
    _arguments.add_slot(parser, default="the latest runs")
    _arguments.add_limit(parser)
    parser.add_argument("--failed", action="store_true", help="Show only failed and interrupted runs.")
    parser.add_argument(
        "--attempts", action="store_true", help="Show each run's attempts, checkpoint, result, traceback and logs."
    )
    _arguments.add_json(parser)
    _arguments.add_tokens(parser)


def run(args: argparse.Namespace) -> ExitCode:
    if args.failed and args.slot is not None:
        raise ConfigurationError("Give either SLOT or --failed, not both.")
    with open_existing_store(args) as store:
        skipped = require_job_or_runs(store, args.job, args.timeout).skipped
        now = store.now(timeout=args.timeout)
        (job,) = overview(store, [args.job], now=now, timeout=args.timeout)
        lost = job.lost
        runs, reruns = _read_runs(store, job, args, now)
    if args.json:
        encoded = [_json.encode_run_detail(run, reruns[run.slot], now, tokens=args.tokens) for run in runs]
        fields = {"job": args.job, "now": now, "skipped": _json.encode_skip(skipped), "runs": encoded}
        print_json(fields | {"lost": [_json.encode_lost(slots) for slots in lost]})
        return ExitCode.SUCCESS
    if runs:
        print_lines(_format_runs(runs, reruns, now, tokens=args.tokens, full=args.attempts or args.slot is not None))
    else:
        print_text("No failed runs recorded." if args.failed else "No runs recorded.")
    if args.slot is None:
        if skipped is not None and not any(slots.first <= skipped.slot <= slots.last for slots in lost):
            print_text(format_skip(skipped, now))
        for slots in lost:
            print_text(format_lost(slots, now))
    return ExitCode.SUCCESS


def _read_runs(
    store: Store, job: JobView, args: argparse.Namespace, now: datetime
) -> tuple[list[Run], defaultdict[datetime, list[Run]]]:
    """Return the runs to show, and the reruns by original slot."""
    is_search = args.failed or args.slot is not None
    recent = store.runs(args.job, max(args.limit, SEARCHED_RUNS) if is_search else args.limit, timeout=args.timeout)
    reruns = reruns_by_slot(recent)
    if args.slot is not None:
        slot = parse_time(args.slot, now, upcoming=False)
        if (found := store.get(args.job, slot, timeout=args.timeout)) is None:
            raise StoreError(f"Job {args.job!r} has no run for slot {format_iso(slot)}. Omit SLOT to list its runs.")
        return [found], reruns
    if args.failed:
        return failed_runs(store, job, recent, args.timeout)[: args.limit], reruns
    return recent, reruns


def _format_runs(
    runs: list[Run], reruns: Mapping[datetime, list[Run]], now: datetime, *, tokens: bool, full: bool
) -> list[str]:
    columns = ["SLOT", "STATE", "TOKEN", "ATTEMPT", "TRIGGER", "RUNNER", "DELAY", "DURATION"]
    if not tokens:
        columns.remove("TOKEN")
    describe = describe_run if full else describe_links
    rows = [Row(run_cells(run, now), list(describe(run, reruns[run.slot], now))) for run in runs]
    return format_table(columns, rows) if full else format_table([*columns, "ERROR"], rows, optional=["DELAY"])
