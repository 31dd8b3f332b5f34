"""Hide dropped jobs and delete what is no longer needed.

This is the second half of the *scan* for overdue jobs, which one elected instance makes about once a minute. A scan
reads a limited number of jobs, and leaves its `progress` in the store for the next scan.

Housekeeping can only guess that a deploy has dropped a job: its program may merely be stopped. So such a job is at
first only hidden from lists and alerts. Its definition, due time and runs stay until it has been gone for 30 days. See
`registry.hiding`.

A *registration* is the stored definition of a job in code. Its *registrant* is one instance, or a *group* of instances
that started with identical jobs.
"""

from itertools import batched

from leaselib._engine.runtime.housekeeping.expiry import delete_expired_jobs
from leaselib._engine.runtime.housekeeping.scan import BATCH_SIZE, START, Scan, Walk
from leaselib._engine.runtime.housekeeping.sweep import continue_sweep
from leaselib._jobs.definitions.registry import REGISTRATION_KEY_PREFIX, hiding, newest_registration, registrations_of
from leaselib._jobs.fleet.members import Fleet, is_registering, registrants_of
from leaselib._jobs.missing.unsettled import first_unsettled_ms
from leaselib._jobs.one_offs.run_requests import after_caller_left
from leaselib._leases.formats import tallies
from leaselib._leases.formats.decoding import skip_invalid
from leaselib._leases.formats.entries import Entry, EntryKind, short_digest
from leaselib._leases.formats.presence import Instance, InstanceInfo
from leaselib._leases.formats.progress import RunKey
from leaselib._leases.metadata import MetadataChanges, removal, request_change
from leaselib._leases.records import JobState
from leaselib._leases.requests import MAX_AUDIT_ENTRIES, ListEntries, PutEntry
from leaselib._monitoring.definitions import MAX_FORMER_INSTANCES, DefinedJob
from leaselib._operations.repair.record import RECORD_KINDS, RECORD_RETENTION_MS
from leaselib._util.clock import to_ms

RETENTION_MS = 600_000
"""How long expired run requests and orphaned progress reports are kept."""
SILENT_INSTANCE_RETENTION_MS = 3_600_000
"""How long an instance that has stopped reporting keeps its registrations, because it may only be cut off."""
CLEAN_UP_INTERVAL_MS = 3_600_000
"""The interval between clean-ups of all jobs in code. A change in the running instances can cause an earlier one."""
_RETENTION_MS_BY_KIND = {**dict.fromkeys(RECORD_KINDS, RECORD_RETENTION_MS), EntryKind.TALLIES: tallies.RETENTION_MS}
"""The kinds of entries that can be large, and are deleted by age."""


def clean_up(scan: Scan) -> None:
    """Do each kind of housekeeping for as long as the scan may continue. Deletion can take longest, so it is last."""
    # The sweep needs the reports of earlier releases, so it precedes the deletion of old entries.
    steps = (_clean_up_code_jobs, _delete_old_requests, continue_sweep, _delete_old_entries, delete_expired_jobs)
    for step in steps:
        if scan.should_continue():
            step(scan)


def _correct_due_time(job: DefinedJob, now_ms: int) -> MetadataChanges:
    """Return the change that moves a job's due time back, if that time skips slots of the schedule in effect.

    Suppose that a deploy changes a job from daily to hourly, and an old instance makes one more claim. That claim sets
    the due time to tomorrow. The `overdue` index follows the due time, so the scan would not notice until then that
    the hourly slots do not start. A stored job has only one schedule at a time, so it needs no such correction.
    """
    due_ms = job.state.facts.due_ms
    schedule = job.schedule
    if job.stored is not None or schedule is None or due_ms is None:
        return {}
    next_ms = schedule.next_ms(now_ms)
    if next_ms is None or next_ms >= due_ms:  # The due time skips no future slot.
        return {}
    first_ms = first_unsettled_ms(job.state, schedule, now_ms)
    if first_ms is None or first_ms >= due_ms:
        return {}
    return {"due": first_ms}


def _clean_up_code_jobs(scan: Scan) -> None:
    """Hide the jobs that a deploy dropped and delete dead registrations. Skip this if nothing changed."""
    progress = scan.progress
    # `progress.code` is a cursor in the index of the jobs in code. A pass over that index can take several scans.
    begins_pass = progress.code == START
    if begins_pass:
        circumstances = _digest_of_circumstances(scan.fleet, scan.now_ms)
        if circumstances == progress.tidied_for:
            return
        progress.tidied_for = circumstances
    walk = Walk(scan, "code", progress.code)
    finished = False
    try:
        for names in walk:
            _clean_up_jobs(scan, names)
        finished = walk.finished
    finally:
        progress.code = walk.next_start()
        if progress.code == START and not finished:
            progress.tidied_for = ""  # The pass was interrupted in its first batch. Make the next scan begin it again.


def _digest_of_circumstances(fleet: Fleet, now_ms: int) -> str:
    """Return a text that changes when the jobs in code need another pass.

    A job seems dropped if its last instance has stopped, and a newer instance of the same application runs without it
    (`Fleet.has_successor`). The digest has the facts about instances that this depends on. It also has the current
    hour, because some things change while the instances stay the same, such as the age of a silent instance.
    """
    running = sorted(
        (registrants_of(one), one.report and one.report.related_groups, is_registering(one)) for one in fleet.running
    )
    stopped_count = sum(instance.stopped for instance in fleet.instances)
    return short_digest(repr((running, stopped_count, now_ms // CLEAN_UP_INTERVAL_MS)))


def _clean_up_jobs(scan: Scan, names: list[str]) -> None:
    updates: list[tuple[DefinedJob, MetadataChanges]] = []
    for job in scan.read(names, refresh_fleet=True):
        if job.dropped or _has_lost_all_registrants(job):
            changes = hiding(job.state.metadata, scan.now_ms)
        else:
            obsolete_keys = _obsolete_registrations(job, scan.fleet, scan.now_ms)
            changes = _correct_due_time(job, scan.now_ms) | removal(obsolete_keys)
        updates.append((job, changes))
    scan.update(updates)


def _has_lost_all_registrants(job: DefinedJob) -> bool:
    """Return whether a job's record has no definition left, although its flag `is_defined` is still true.

    The definitions are in the job's registrations. `job.dropped` misses this case, because it examines the instances
    that had the job, and finds those through the same registrations.
    """
    return job.state.facts.is_defined and not job.versions


def _obsolete_registrations(job: DefinedJob, fleet: Fleet, now_ms: int) -> list[str]:
    """Return the keys of obsolete registrations. Keep the newest, or all if no running instance has the job."""
    keys = [key for key in job.state.metadata if key.startswith(REGISTRATION_KEY_PREFIX)]
    if len(keys) == 1 or not job.running_instances:
        return []
    cutoff_ms = now_ms - SILENT_INSTANCE_RETENTION_MS
    registrations = registrations_of(job.state.metadata)
    newest = newest_registration(registrations.values())
    obsolete_keys = []
    for registrant, registration in registrations.items():
        if registration is newest:
            continue
        if all(_is_gone(instance, cutoff_ms) for instance in fleet.with_registrant(registrant)):
            obsolete_keys.append(REGISTRATION_KEY_PREFIX + registrant)
    return obsolete_keys


def _is_gone(instance: Instance, cutoff_ms: int) -> bool:
    return not instance.alive and (instance.stopped or to_ms(instance.seen) < cutoff_ms)


def _delete_old_requests(scan: Scan) -> None:
    """Dispose of the run requests that expired more than `RETENTION_MS` ago.

    A caller normally removes its own request, but it may die or lose its connection to the store first.
    A queued request, such as that of a repair, never expires. An instance removes it after its run.
    """
    cutoff_ms = scan.now_ms - RETENTION_MS
    for names in Walk(scan, "requested", START):
        updates: list[tuple[DefinedJob, MetadataChanges]] = []
        for job in scan.read(names):
            changes: MetadataChanges = {}
            for request_id, request in job.state.facts.run_requests.items():
                if request.deadline_ms < cutoff_ms:
                    changes |= request_change(request_id, after_caller_left(request.slot_ms, request.rerun_of_ms))
            updates.append((job, changes))
        scan.update(updates)


def _delete_old_entries(scan: Scan) -> None:
    """Delete entries that nobody needs. Read the kinds in `_RETENTION_MS_BY_KIND` only once an hour."""
    begins_hour = scan.previous_ms // CLEAN_UP_INTERVAL_MS != scan.now_ms // CLEAN_UP_INTERVAL_MS
    large_kinds = list(_RETENTION_MS_BY_KIND) if begins_hour else []
    kinds = EntryKind.PROGRESS, EntryKind.INSTANCES, *large_kinds
    progress, reports, *large_entries = scan.store.send_requests([ListEntries(kind) for kind in kinds])
    _delete_entries(scan, EntryKind.PROGRESS, _orphaned_progress(scan, progress))
    _delete_entries(scan, EntryKind.INSTANCES, _old_reports(scan, reports))
    for kind, entries in zip(large_kinds, large_entries, strict=True):
        cutoff_ms = scan.now_ms - _RETENTION_MS_BY_KIND[kind]
        _delete_entries(scan, kind, [entry.name for entry in entries if entry.at_ms < cutoff_ms])
    if begins_hour:  # A call in the application's transaction does not trim these copies, and all calls may be in one.
        copies = scan.store.send_request(ListEntries(EntryKind.APPLICATION_ACTIONS))
        _delete_entries(scan, EntryKind.APPLICATION_ACTIONS, [entry.name for entry in copies[:-MAX_AUDIT_ENTRIES]])


def _orphaned_progress(scan: Scan, entries: list[Entry]) -> list[str]:
    """Return the names of old progress entries whose runs have ended without their runners deleting them."""
    names = {entry.name for entry in entries if entry.at_ms < scan.now_ms - RETENTION_MS}
    jobs = {key.job for key in skip_invalid(RunKey.decode, names)}
    for job, state in scan.store.job_states(jobs, 0).items():
        if isinstance(state, JobState):
            names -= {RunKey(job, run.slot_ms).encode() for run in state.unfinished}
    return sorted(names)


def _old_reports(scan: Scan, entries: list[Entry]) -> list[str]:
    """Return the names of the old reports of stopped instances, except for the last few of each group."""
    by_group: dict[str, list[str]] = {}
    for entry, info in skip_invalid(lambda entry: (entry, InstanceInfo.decode(entry)), reversed(entries)):
        is_old = entry.at_ms < scan.now_ms - SILENT_INSTANCE_RETENTION_MS
        if is_old and not info.is_alive(entry.at_ms, scan.now_ms):
            by_group.setdefault(info.group, []).append(entry.name)
    return [name for names in by_group.values() for name in names[MAX_FORMER_INSTANCES:]]


def _delete_entries(scan: Scan, kind: str, names: list[str]) -> None:
    for batch in batched(names, BATCH_SIZE):
        if scan.should_continue():
            scan.store.send_requests([PutEntry(kind, name, "") for name in batch])  # An empty text deletes an entry.
