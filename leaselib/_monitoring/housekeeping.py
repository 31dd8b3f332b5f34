"""Correct job records and delete what is no longer needed. This is the second half of the overdue scan."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from leaselib._model.fleet import Fleet, holders_of, is_registering
from leaselib._model.metadata import (
    REQUEST_KEY_PREFIX,
    EntryKind,
    InstanceInfo,
    RunKey,
    run_requests_of,
    short_digest,
    skip_invalid,
)
from leaselib._model.records import JobState
from leaselib._model.registry import REGISTRATION_KEY_PREFIX, registrations_of, removal
from leaselib._model.requests import DeleteExpiredJob, FindJobs, PutEntry
from leaselib._model.views import Instance
from leaselib._monitoring import conditions
from leaselib._monitoring.definitions import MAX_FORMER_INSTANCES, DefinedJob
from leaselib._monitoring.scan import BATCH_SIZE, START, Scan, Walk
from leaselib._util.clock import to_ms

RETENTION_MS = 600_000
"""How long expired run requests, orphaned progress reports and the overdue markers of older releases are kept."""
DROPPED_JOB_RETENTION_MS = 86_400_000
"""How long the runs of a job that a deploy dropped are kept, so that a rollback finds them."""
SILENT_INSTANCE_RETENTION_MS = 3_600_000
"""How long an instance that has stopped reporting keeps its registrations, because it may only be cut off."""
TIDY_INTERVAL_MS = 3_600_000
"""How often all jobs that are defined in code are examined while the running instances stay the same."""
MAX_DELETIONS = 100_000


def clean_up(scan: Scan) -> None:
    """Do each kind of housekeeping for as long as the scan may continue. Deletion can take longest, so it is last."""
    steps = (_tidy_code_jobs, _retire_job_lists, _delete_old_requests, _delete_old_entries, _delete_expired_jobs)
    for step in steps:
        if scan.should_continue():
            step(scan)


def corrections(job: DefinedJob, now_ms: int) -> dict[str, object]:
    """Return the metadata changes that make the `overdue` and `failed` indexes agree with `conditions`."""
    metadata = job.state.metadata
    changes: dict[str, object] = {}
    if "since" not in metadata:
        return changes
    if conditions.has_failed(job) != ("failed" in metadata):
        changes["failed"] = conditions.has_failed(job) or None
    # The due slot of a stored job decides what runs, so only instances with its handler move it. A pause can be ended
    # early, so the slots that it covers are not settled yet.
    if job.stored is None and job.schedule is not None and not conditions.is_paused(job, now_ms):
        due_ms = conditions.due_slot_ms(job, now_ms)
        if due_ms != metadata.get("due"):
            changes["due"] = due_ms
    return changes


def _tidy_code_jobs(scan: Scan) -> None:
    """Remove the jobs that a deploy dropped and the registrations of dead holders. Skip this if nothing changed."""
    progress = scan.progress
    if progress.code == START:
        instances = sorted(
            (holders_of(one), one.report and one.report.related_groups, is_registering(one))
            for one in scan.fleet.running
        )
        stopped = sum(instance.stopped for instance in scan.fleet.instances)
        circumstances = short_digest(repr((instances, stopped, scan.now_ms // TIDY_INTERVAL_MS)))
        if circumstances == progress.tidied_for:
            return
        progress.tidied_for = circumstances
    walk = Walk(scan, "code", progress.code)
    finished = False
    try:
        for names in walk:
            _tidy(scan, names)
        finished = walk.finished
    finally:
        progress.code = walk.position_or_start()
        if progress.code == START and not finished:
            progress.tidied_for = ""


def _tidy(scan: Scan, names: list[str]) -> None:
    updates = []
    for job in scan.read(names, refresh_fleet=True):
        if job.dropped or _is_left_behind(job, scan.fleet):
            updates.append((job, removal(job.state.metadata, scan.now_ms, DROPPED_JOB_RETENTION_MS)))
        else:
            obsolete = _obsolete_registrations(job, scan.fleet, scan.now_ms)
            updates.append((job, corrections(job, scan.now_ms) | dict.fromkeys(obsolete)))
    scan.update(updates)


def _is_left_behind(job: DefinedJob, fleet: Fleet) -> bool:
    """Return whether a job lost its last holder, and was kept only because an older release might have had it."""
    return "since" in job.state.metadata and not job.versions and not fleet.runs_older_release


def _obsolete_registrations(job: DefinedJob, fleet: Fleet, now_ms: int) -> list[str]:
    """Return the keys of dead holders. They are kept while no running instance has registered the job."""
    if not any(holders_of(instance) for instance in job.running_instances):
        return []
    cutoff_ms = now_ms - SILENT_INSTANCE_RETENTION_MS
    keys = []
    for holder in registrations_of(job.state.metadata):
        instances = fleet.with_holder(holder)
        if all(_is_gone(instance, cutoff_ms) for instance in instances):
            keys.append(REGISTRATION_KEY_PREFIX + holder)
    return keys


def _is_gone(instance: Instance, cutoff_ms: int) -> bool:
    return not instance.alive and (instance.stopped or to_ms(instance.seen) < cutoff_ms)


def _retire_job_lists(scan: Scan) -> None:
    """Delete the job lists of an older release once it has been replaced, and remove the jobs that were dropped."""
    if scan.fleet.runs_older_release:
        return
    in_use: set[str] = set()
    for group in scan.fleet.job_lists:
        if not _is_replaced(scan, group):
            in_use.update(instance.report.jobs_digest for instance in group if instance.report)
    entries = scan.store.list_entries(EntryKind.JOB_DEFINITIONS)
    # An instance writes its list before its first report, so a recent list may not be referred to yet.
    referred = {instance.report.jobs_digest for instance in scan.fleet.instances if instance.report}
    old = [entry.name for entry in entries if entry.name in referred or entry.at_ms < scan.now_ms - RETENTION_MS]
    _delete_entries(scan, EntryKind.JOB_DEFINITIONS, [name for name in old if name not in in_use])


def _is_replaced(scan: Scan, group: list[Instance]) -> bool:
    """Return whether a job list is no longer needed, after removing the jobs that its successor lacks."""
    names = sorted(group[0].jobs)
    jobs = [job for batch in _batches(names) if scan.should_continue() for job in scan.read(batch)]
    left_over = [job for job in jobs if job.versions and "since" not in job.state.metadata]
    started = max(instance.since for instance in group)
    has_successor = any(
        instance.since > started and not is_registering(instance) for job in jobs for instance in job.running_instances
    )
    dropped = [job for job in left_over if max(job.instances, key=lambda instance: instance.seen).stopped]
    removed: set[str] = set()
    if has_successor:
        for start in range(0, len(dropped), BATCH_SIZE):
            batch = dropped[start : start + BATCH_SIZE]
            removed |= scan.update([(job, removal({}, scan.now_ms, DROPPED_JOB_RETENTION_MS)) for job in batch])
    return scan.should_continue() and len(removed) == len(left_over)


def _delete_old_requests(scan: Scan) -> None:
    """Delete the run requests of callers that did not wait for the result."""
    cutoff_ms = scan.now_ms - RETENTION_MS
    for names in Walk(scan, "requested", START):
        updates = []
        for job in scan.read(names):
            old = [key for key, one in run_requests_of(job.state.metadata).items() if one.deadline_ms < cutoff_ms]
            changes: dict[str, object] = {REQUEST_KEY_PREFIX + key: None for key in old}
            updates.append((job, changes))
        scan.update(updates)


def _delete_expired_jobs(scan: Scan) -> None:
    kept = 0  # The store refuses to delete a job that a late claim could revive.
    for _ in range(MAX_DELETIONS // BATCH_SIZE):
        if not scan.should_continue():
            return
        query = FindJobs("expires", max_ms=scan.now_ms, offset=kept, limit=BATCH_SIZE)
        members = scan.store.send_request(query).jobs
        responses = scan.store.send_batch([DeleteExpiredJob(member.job) for member in members])
        kept += sum(response is not True for response in responses)
        if len(members) < BATCH_SIZE:
            return


def _delete_old_entries(scan: Scan) -> None:
    _delete_entries(scan, EntryKind.PROGRESS, _orphaned_progress(scan))
    _delete_entries(scan, EntryKind.INSTANCES, _old_reports(scan))
    if not scan.fleet.runs_older_release:  # Older releases delete their own markers.
        markers = scan.store.list_entries(EntryKind.OVERDUE)
        old = [entry.name for entry in markers if entry.at_ms < scan.now_ms - RETENTION_MS]
        _delete_entries(scan, EntryKind.OVERDUE, old)


def _orphaned_progress(scan: Scan) -> list[str]:
    """Return the names of old progress entries whose runs have ended without their runners deleting them."""
    entries = scan.store.list_entries(EntryKind.PROGRESS)
    names = {entry.name for entry in entries if entry.at_ms < scan.now_ms - RETENTION_MS}
    jobs = {key.job for key in skip_invalid(RunKey.decode, names)}
    for job, state in scan.store.job_states(jobs, 0).items():
        if isinstance(state, JobState):
            names -= {RunKey(job, run.slot_ms).encode() for run in state.unfinished}
    return sorted(names)


def _old_reports(scan: Scan) -> list[str]:
    """Return the names of the old reports of stopped instances, except for the last few of each group."""
    entries = reversed(scan.store.list_entries(EntryKind.INSTANCES))
    by_group: dict[str, list[str]] = {}
    for entry, info in skip_invalid(lambda entry: (entry, InstanceInfo.decode(entry)), entries):
        is_old = entry.at_ms < scan.now_ms - SILENT_INSTANCE_RETENTION_MS
        if is_old and info.group is not None and not info.is_alive(entry.at_ms, scan.now_ms):
            by_group.setdefault(info.group, []).append(entry.name)
    return [name for names in by_group.values() for name in names[MAX_FORMER_INSTANCES:]]


def _delete_entries(scan: Scan, kind: str, names: list[str]) -> None:
    for batch in _batches(names):
        if scan.should_continue():
            scan.store.send_requests([PutEntry(kind, name, "") for name in batch])  # An empty text deletes an entry.


def _batches(names: Sequence[str]) -> Iterable[Sequence[str]]:
    return (names[start : start + BATCH_SIZE] for start in range(0, len(names), BATCH_SIZE))
