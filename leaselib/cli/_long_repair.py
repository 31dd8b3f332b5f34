"""Show the progress and the result of `rerun --lost --follow`."""

from __future__ import annotations

import argparse
from collections.abc import Callable
from datetime import datetime

from leaselib._monitoring.display import describe_left_out, format_slot_count, pluralize
from leaselib._operations.long_repair import LongRepair, RepairProgress
from leaselib._operations.selection import Selection
from leaselib._util.clock import from_ms
from leaselib._util.formatting import format_iso
from leaselib._util.suggestions import suggest_command
from leaselib.cli._bulk import describe_no_match, report_errors
from leaselib.cli._interaction import Progress
from leaselib.cli._output import ExitCode, print_error, print_json, print_text
from leaselib.stores import Store

_AWAITED = {"pause": "the end of a pause", "instance": "an instance"}


def follow_lost_slots(store: Store, selection: Selection, args: argparse.Namespace) -> ExitCode:
    """Rerun the selected jobs' lost slots, and return the command's exit code."""
    repair = LongRepair(store, actor=args.actor, reason=args.reason, timeout=args.timeout)
    return follow_repair(repair.run, selection, RepairProgress(), args)


def follow_repair(
    run: Callable[[Selection, RepairProgress, Callable[[], None]], None],
    selection: Selection,
    result: RepairProgress,
    args: argparse.Namespace,
) -> ExitCode:
    """Show the progress of a repair, and return the command's exit code."""
    try:
        with Progress() as progress:
            run(selection, result, lambda: progress.show(_describe_progress(result)))
    except BaseException:
        print_error(f"Stopped with {_totals(result)}. Queued reruns still run. Repeat the command to continue.")
        if not args.json:
            _print_overlaps(result)
        raise
    if args.json:
        counts = {"matched": result.matched, "done": result.done, "failed": result.failed}
        print_json(counts | {"overlapped": _overlaps(result), "skipped": result.skipped, "errors": result.errors.count})
    elif not result.matched:
        print_text(describe_no_match(selection))
    else:
        listed = "listed as lost" if selection.state == "lost" else "listed"
        print_text(f"Reruns: {_totals(result)}." + (f" The failed slots stay {listed}." if result.failed else ""))
        for text in describe_left_out(result.skipped):
            print_text(text)
        _print_overlaps(result)
    code = report_errors(result.errors)
    return ExitCode.FAILURE if result.failed or result.skipped else code


def _overlaps(result: RepairProgress) -> dict[str, list[datetime]]:
    return {job: sorted(map(from_ms, slots_ms)) for job, slots_ms in result.overlapped.items() if slots_ms}


def _print_overlaps(result: RepairProgress) -> None:
    for job, slots in _overlaps(result).items():
        print_text(
            f"Job {job} skipped {pluralize(len(slots), 'current slot')} while its reruns were running. Skipped slots "
            "are not listed as lost. If you need them, rerun each by its time:"
        )
        for slot in slots:
            print_text(suggest_command("rerun", job, format_iso(slot)))


def _totals(result: RepairProgress) -> str:
    return f"{result.done:,} done, {result.failed:,} failed"


def _describe_progress(result: RepairProgress) -> str:
    waits = [f"{pluralize(count, 'job')} waiting for {_AWAITED[cause]}" for cause, count in result.waiting.items()]
    return "; ".join([f"{_totals(result)}, {format_slot_count(result.remaining)} left", *waits])
