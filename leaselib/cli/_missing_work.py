"""Show the plan of `rerun --missing`, ask, and carry it out."""

from __future__ import annotations

import argparse
from collections import defaultdict
from datetime import datetime
from functools import partial

from leaselib._model.metadata import MAX_SKIP_COUNT, format_skip_count
from leaselib._monitoring.display import describe_left_out, pluralize
from leaselib._operations.long_repair import RepairProgress
from leaselib._operations.missing_work import OBSTACLES, JobPlan, MissingWork
from leaselib._operations.selection import Selection
from leaselib._util.clock import from_ms
from leaselib._util.formatting import format_time
from leaselib.cli._bulk import report_errors
from leaselib.cli._interaction import agrees
from leaselib.cli._long_repair import follow_repair
from leaselib.cli._output import ExitCode, print_text
from leaselib.cli._table import Row, format_table
from leaselib.stores import Store

_WHY = {
    "covers": "it has covers_missed=True",
    "extra": "cancelled, or an extra run; to repeat it, name its slot",
    "pause": "it is paused",
    "instance": "no running instance has it",
    "schedule": "its schedule is unknown or custom; name each slot",
}


def repair_missing_work(store: Store, selection: Selection, args: argparse.Namespace) -> ExitCode:
    """Repair the selected jobs, and return the command's exit code."""
    result = RepairProgress()
    repair = MissingWork(store, actor=args.actor, reason=args.reason, timeout=args.timeout)
    plans = list(repair.plan(selection, result))
    if not plans:
        print_text("No failed or lost slots are listed.")
        return report_errors(result.errors)
    groups = defaultdict(list)
    for plan in plans:
        groups[plan.state.facts.handler or plan.state.job, plan.why].append(plan)
    now = store.now(timeout=args.timeout)
    rows = [_row(group, now) for _, group in sorted(groups.items())]
    print(*format_table(("JOB", "CALLS", "MISSING", "SLOTS"), rows), sep="\n", flush=True)
    if partial_count := sum(plan.is_partial for plan in plans):
        print_text(*describe_left_out({"older": partial_count}))
    if args.dry_run:
        return report_errors(result.errors)
    if not agrees(args, "Carry out this plan?"):
        return ExitCode.FAILURE
    code = follow_repair(partial(repair.carry_out, plans), selection, result, args)
    return ExitCode.FAILURE if any(plan.why in OBSTACLES for plan in plans) else code


def _row(plans: list[JobPlan], now: datetime) -> Row:
    first = plans[0]
    name = first.state.job if len(plans) == 1 else f"{first.state.facts.handler} ({pluralize(len(plans), 'job')})"
    counts = {"failed": sum(len(one.failed_ms) for one in plans), "lost": sum(one.lost_count for one in plans)}
    ends_ms = sorted({end_ms for plan in plans for end_ms in plan.ends_ms})
    is_capped = first.why == "each" and any(plan.lost_count >= MAX_SKIP_COUNT for plan in plans)
    cells = {
        "JOB": name,
        "CALLS": f"{sum(plan.calls for plan in plans):,}{'+' if is_capped else ''}",
        "MISSING": ", ".join(f"{format_skip_count(count)} {kind}" for kind, count in counts.items() if count) or "-",
        "SLOTS": " to ".join(format_time(from_ms(end_ms), now) for end_ms in ends_ms[:1] + ends_ms[1:][-1:]) or "-",
    }
    return Row(cells, [] if first.why == "each" else [_WHY[first.why]])
