"""Show a job's run history, newest first.

Each row describes a run's latest attempt. SLOT is the time at which the run was due, and DELAY is the time from the
slot to the start of the attempt. The most recently skipped slot, if any, follows the table.

With --attempts, `expired` marks an attempt whose instance crashed or froze, and `handed-over` marks one whose instance
shut down and released the run.

Exit codes: 0 on success; 1 if the store is unavailable, the job is unknown or its records are malformed.
"""

from __future__ import annotations

import argparse
import json
from collections.abc import Iterator
from datetime import datetime

from leaselib._model.views import Run
from leaselib._monitoring.display import (
    format_run_duration,
    format_skip,
    format_state,
)
from leaselib._util.formatting import format_time
from leaselib.cli import _arguments, _json
from leaselib.cli._describe import describe_result, run_cells
from leaselib.cli._output import ExitCode, print_json, print_lines, print_text
from leaselib.cli._store import open_existing_store, require_job
from leaselib.cli._table import Row, format_table


def add_arguments(parser: argparse.ArgumentParser) -> None:
    _arguments.add_store(parser)
    _arguments.add_job(parser)
    _arguments.add_limit(parser)
    parser.add_argument(
        "--attempts", action="store_true", help="Show each run's attempts, checkpoint, result and full error."
    )
    _arguments.add_json(parser)
    _arguments.add_tokens(parser)


def run(args: argparse.Namespace) -> ExitCode:
    with open_existing_store(args) as store:
        skipped = require_job(store, args.job, args.timeout).skipped
        runs = store.runs(args.job, args.limit, timeout=args.timeout)
        now = store.now(timeout=args.timeout)
    if args.json:
        encoded = [_json.encode_run(run, now, tokens=args.tokens) for run in runs]
        print_json({"job": args.job, "now": now, "skipped": _json.encode_skip(skipped), "runs": encoded})
        return ExitCode.SUCCESS
    if runs:
        print_lines(_format_runs(runs, now, tokens=args.tokens, attempts=args.attempts))
    else:
        print_text("No runs recorded.")
    if skipped is not None:
        print_text(format_skip(skipped, now))
    return ExitCode.SUCCESS


def _format_runs(runs: list[Run], now: datetime, *, tokens: bool, attempts: bool) -> list[str]:
    columns = ["SLOT", "STATE", "TOKEN", "ATTEMPT", "TRIGGER", "RUNNER", "DELAY", "DURATION"]
    if not tokens:
        columns.remove("TOKEN")
    if attempts:
        return format_table(columns, [Row(run_cells(run, now), list(_details(run, now))) for run in runs])
    return format_table([*columns, "ERROR"], [Row(run_cells(run, now)) for run in runs], optional=["DELAY"])


def _details(run: Run, now: datetime) -> Iterator[str]:
    for attempt in run.attempts:
        if attempt.outcome is None:
            state = format_state(run, now)
        else:
            state = f"{attempt.outcome} after {format_run_duration(attempt)}"
        yield f"attempt {attempt.number}: {state}, started {format_time(attempt.started_at, now)} on {attempt.runner}"
    if run.checkpoint is not None:
        yield f"checkpoint: {json.dumps(run.checkpoint, ensure_ascii=False)}"
    yield from describe_result(run)
    if run.error is not None:
        yield f"error: {run.error}"
