"""Show the plan of `rerun --missing`, ask, and carry it out."""

from __future__ import annotations

import argparse
import math
import sys
from collections import Counter
from contextlib import redirect_stdout
from datetime import datetime

from leaselib._monitoring.repair_report import (
    NOTHING_MISSING,
    PlanRow,
    describe_displaced,
    describe_result,
    describe_totals,
    plan_footnotes,
    plan_rows,
)
from leaselib._operations.repair.engine import PlannedRepair, RepairResult
from leaselib._operations.repair.plan import plan_repair
from leaselib._operations.selection import Selection
from leaselib._util.formatting import format_time
from leaselib.cli._bulk import describe_no_match, report_errors
from leaselib.cli._interaction import Progress, agrees, is_interactive
from leaselib.cli._long_repair import print_overlaps, slots_by_job
from leaselib.cli._output import ExitCode, print_error, print_json, print_lines, print_text, print_warnings
from leaselib.cli._table import Row, format_table
from leaselib.stores import Store

COLUMNS = ("JOB", "CALLS", "MISSING", "SLOTS")


def repair_missing_work(store: Store, selection: Selection, args: argparse.Namespace) -> ExitCode:
    """Repair the selected jobs, and return the command's exit code."""
    plan = plan_repair(store, selection, args.timeout)
    rows = plan_rows(plan)
    repair = PlannedRepair(store, plan, actor=args.actor, reason=args.reason, timeout=args.timeout)
    proceeds = plan.changes_anything and not args.dry_run
    with redirect_stdout(sys.stderr if args.json else sys.stdout):
        if not args.json or (proceeds and is_interactive() and not args.yes):
            _print_plan(store, selection, rows, args.timeout)
        if proceeds:
            if not agrees(args, "Carry out this plan?"):
                return ExitCode.FAILURE
            _follow(repair, args)
    result = repair.result
    if args.json:
        print_json({"plan": [row._asdict() for row in rows], "dry_run": args.dry_run, **_encode(result)})
    elif proceeds:
        for text in describe_result(result):
            print_text(text)
        print_overlaps(result.overlapped)
    code = report_errors(result.errors)
    has_unknown_slots = not args.dry_run and any("schedule" in row.left_out for row in rows)
    return ExitCode.FAILURE if result.failed or result.unqueued or has_unknown_slots else code


def _print_plan(store: Store, selection: Selection, rows: list[PlanRow], timeout: float) -> None:
    if rows:
        now = store.now(timeout=timeout)
        print_lines(format_table(COLUMNS, [_table_row(row, now) for row in rows]))
        for text in plan_footnotes(rows):
            print_text(text)
        sys.stdout.flush()
        return
    print_text(describe_no_match(selection) if selection.handler or selection.prefix else NOTHING_MISSING)
    if not any(instance.alive for instance in store.instances(timeout=timeout)):
        print_warnings(["The slots of the current downtime are not listed as lost until an instance starts."])


def _table_row(row: PlanRow, now: datetime) -> Row:
    period = " to ".join(format_time(slot, now) for slot in row.period) or "-"
    return Row({"JOB": row.label, "CALLS": row.calls_text, "MISSING": row.missing_text, "SLOTS": period}, row.notes)


def _follow(repair: PlannedRepair, args: argparse.Namespace) -> None:
    result = repair.result
    announced: Counter[str] = Counter()

    def on_round() -> None:
        for job, slots_ms in result.displaced.items():
            if len(slots_ms) > announced[job]:
                progress.clear()
                print_text(describe_displaced(job, len(slots_ms) - announced[job]))
                announced[job] = len(slots_ms)
        progress.show(describe_totals(result))

    try:
        with Progress() as progress:
            repair.run(0 if args.detach else math.inf, on_round)
    except BaseException:
        print_error(f"Stopped with {describe_totals(result)}. Queued reruns still run. Repeat the command to continue.")
        print_overlaps(result.overlapped)
        raise


def _encode(result: RepairResult) -> dict[str, object]:
    return vars(result) | {
        "failed": result.failed.total(),
        "displaced": slots_by_job(result.displaced),
        "overlapped": slots_by_job(result.overlapped),
        "errors": result.errors.count,
    }
