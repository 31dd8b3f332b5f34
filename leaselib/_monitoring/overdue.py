"""Find overdue and blocked jobs. One elected instance does this about once a minute.

A finding is noted in the job's record with a conditional update, so exactly one instance reports it.

Reported jobs stay in the `overdue` index, and one scan reads a limited number of jobs. The scan therefore keeps two
positions in the index. The *frontier* only moves forward, so a job that has just become overdue never waits behind
reported ones. The *recheck* position cycles through the part behind the frontier, where recurring jobs miss further
slots.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from datetime import datetime
from typing import Any, NamedTuple

from leaselib._model.metadata import ActionRecord, EntryKind, RunKey, skip_invalid
from leaselib._model.requests import PutEntry
from leaselib._monitoring import conditions
from leaselib._monitoring.conditions import MissedSlots
from leaselib._monitoring.definitions import DefinedJob
from leaselib._monitoring.housekeeping import clean_up, corrections
from leaselib._monitoring.scan import BATCH_SIZE, Position, Scan, Walk
from leaselib._util.clock import from_ms, to_ms
from leaselib.stores import Store

GIVE_UP_MS = 60_000
"""The time after which the caller should abandon a scan."""
CATCH_UP_ALLOWANCE_MS = 30_000
"""How long an instance that has just started gets to catch up before the slots in question are reported."""
DEFAULT_CATCH_UP_MS = 300_000

_REPORTED_OVERDUE = "reported"  # The metadata key for the latest slot that was reported as overdue.
_REPORTED_BLOCKED = "reported_blocked"  # The metadata key for the slot of the last run that was reported as blocking.


class Report(NamedTuple):
    """An overdue slot or the slot of a blocking run, with an explanation and, for a stored job, its handler."""

    job: str
    slot_ms: int
    reason: str
    handler: str | None


def find_overdue(store: Store, should_continue: Callable[[], bool]) -> Iterator[Report]:
    """Yield the overdue slots that no instance has reported yet, mark them as reported, and do the housekeeping.

    The scan ends early when `should_continue` returns False. The next one continues where it stopped.
    """
    with store.temporary_connections():
        scan = Scan(store, should_continue)
        try:
            for names in _candidates(scan):
                yield from _report_overdue(scan, names)
            clean_up(scan)
        finally:
            scan.save()


def find_blocked(store: Store, should_continue: Callable[[], bool]) -> Iterator[Report]:
    """Yield the blocking runs that no instance has reported yet, and mark them as reported."""
    with store.temporary_connections():
        scan = Scan(store, should_continue)
        walk = Walk(scan, "running", scan.progress.running)
        for names in walk:
            found = [(job, blocked) for job in scan.read(names) if (blocked := _unreported_blockage(job, scan.now_ms))]
            updated = scan.update([(job, {_REPORTED_BLOCKED: blocked.slot_ms}) for job, blocked in found])
            yield from (blocked for _, blocked in found if blocked.job in updated)
        if walk.position_or_start() != scan.progress.running:
            scan.progress.running = walk.position_or_start()
            scan.save()


def _candidates(scan: Scan) -> Iterator[list[str]]:
    """Yield batches of jobs that may be overdue, and advance the scan's positions."""
    progress = scan.progress
    previous = min(progress.frontier, Position(scan.now_ms))  # The store's clock may have been set back.
    frontier = Walk(scan, "overdue", previous, scan.now_ms)
    yield from frontier
    progress.frontier = Position(scan.now_ms) if frontier.finished else frontier.position
    if progress.scanned_ms > frontier.position.time_ms and not frontier.finished:
        yield from Walk(scan, "overdue", Position(progress.scanned_ms), scan.now_ms)  # Look past the backlog.

    recheck = Walk(scan, "overdue", progress.recheck, previous.time_ms)
    yield from recheck
    progress.recheck = recheck.position_or_start()

    # The index misses the jobs of older releases, and can hold a time from before an operator's change.
    actions = scan.store.list_entries(EntryKind.AUDIT, progress.scanned_ms - GIVE_UP_MS)
    changed = {action.job for action in skip_invalid(ActionRecord.decode, [entry.text for entry in actions])}
    names = sorted(changed | scan.fleet.listed_jobs())
    for start in range(0, len(names), BATCH_SIZE):
        if not scan.should_continue():
            return
        yield names[start : start + BATCH_SIZE]
    progress.scanned_ms = scan.now_ms


def _report_overdue(scan: Scan, names: list[str]) -> list[Report]:
    found = []
    updates = []
    for job in scan.read(names):
        changes = corrections(job, scan.now_ms)
        missed = conditions.missed_slots(job, scan.now_ms)
        if missed and _is_news(job, missed) and not _is_about_to_catch_up(job, missed, scan.now_ms):
            found.append(Report(job.state.job, missed.latest_ms, _explain(job, missed), job.handler))
            changes[_REPORTED_OVERDUE] = missed.latest_ms
        updates.append((job, changes))
    updated = scan.update(updates)
    return _not_reported_by_older_release(scan, (overdue for overdue in found if overdue.job in updated))


def _is_news(job: DefinedJob, missed: MissedSlots) -> bool:
    """Return whether to report the latest missed slot. A job without instances is reported once per outage."""
    metadata: Mapping[str, Any] = job.state.metadata
    reported_ms = metadata.get(_REPORTED_OVERDUE)
    if not isinstance(reported_ms, int) or not missed.first_ms <= reported_ms <= missed.latest_ms:
        return True
    if reported_ms == missed.latest_ms:
        return False
    return any(instance.alive or to_ms(instance.seen) > reported_ms for instance in job.instances)


def _is_about_to_catch_up(job: DefinedJob, missed: MissedSlots, now_ms: int) -> bool:
    starts_ms = [to_ms(instance.since) for instance in job.running_instances]
    if not starts_ms or now_ms - min(starts_ms) >= CATCH_UP_ALLOWANCE_MS:
        return False
    catch_up_ms: int = job.options.get("catch_up_ms", DEFAULT_CATCH_UP_MS)
    return conditions.is_waiting_one_off(job) or min(starts_ms) - missed.latest_ms <= catch_up_ms


def _not_reported_by_older_release(scan: Scan, found: Iterable[Report]) -> list[Report]:
    """Also write the markers that older releases use, if any of them takes part in the election."""
    slots = list(found)
    if not scan.fleet.runs_older_release:
        return slots
    markers = [PutEntry(EntryKind.OVERDUE, RunKey(slot.job, slot.slot_ms).encode(), "-") for slot in slots]
    return [slot for slot, existed in zip(slots, scan.store.send_requests(markers), strict=True) if not existed]


def _explain(job: DefinedJob, missed: MissedSlots) -> str:
    """Return the likely cause of an overdue slot."""
    subject = "this job" if job.stored is None else f"the handler {job.stored.handler!r}"
    if not job.instances:
        return f"No running instance has {subject}."
    last = max(job.instances, key=lambda instance: instance.seen)
    running = job.running_instances
    if not running:
        ending = "shut down" if last.stopped else "was last seen"
        return f"No running instance has {subject}; {last.name} {ending} at {_format_utc(last.seen)}."
    first_start = min(instance.since for instance in running)
    if missed.latest_ms < to_ms(first_start):
        return f"No instance with {subject} was running at the time. One started at {_format_utc(first_start)}."
    return (
        f"No instance started this run. The instances with {subject} ({len(running)}) may be busy or unable to "
        f"reach the store; {last.name} was last seen at {_format_utc(last.seen)}."
    )


def _unreported_blockage(job: DefinedJob, now_ms: int) -> Report | None:
    blockage = conditions.blockage(job, now_ms)
    if blockage is None or job.state.metadata.get(_REPORTED_BLOCKED) == blockage.run.slot_ms:
        return None
    reason = (
        f"This run on {blockage.run.runner} has kept every slot since {_format_utc(from_ms(blockage.since_ms))} from "
        "starting. If it hangs, cancel it or restart that instance, and set max_runtime."
    )
    return Report(job.state.job, blockage.run.slot_ms, reason, job.handler)


def _format_utc(time: datetime) -> str:
    return f"{time:%Y-%m-%d %H:%M:%S} UTC"
