"""Decide whether a store lacks an exported job, and how to create it there. These functions do no I/O.

An import first asks `is_imported` whether the store has the job already, and then `check_missing` whether it has a
different job of that name. If neither is so, it sends the `run_requests`, and then applies `plan_import`.
The requests recreate the job's runs by claiming and ending each one, as an instance would. `plan_import` then writes
the job's record: its due time, pause, missing work and so on.

`items` explains the fields of an exported job, and `_leases.metadata.JobMetadata` explains the keys of a record.
"""

from leaselib._jobs.definitions import registry
from leaselib._jobs.missing import doubt, edits
from leaselib._jobs.one_offs import later_tries
from leaselib._jobs.one_offs.run_requests import after_caller_left
from leaselib._jobs.pauses.plans import bulk_pause_changes, pause_changes
from leaselib._leases import rules
from leaselib._leases.formats.checkpoints import encode_payload
from leaselib._leases.formats.entries import short_digest
from leaselib._leases.metadata import MetadataChanges, request_change
from leaselib._leases.records import IMPORT_RUNNER, ClaimRequest, JobState, RunRecord
from leaselib._leases.requests import Finish, Heartbeat, Release, Request
from leaselib._leases.rules.jobs import with_changes
from leaselib._leases.run_input import RunInput
from leaselib._operations.repair.queueing import queue_changes
from leaselib._operations.stored_jobs.put_planning import new_version, plan_put
from leaselib._operations.transfer.exporting import job_item
from leaselib._operations.transfer.items import JobItem, RunItem, StoredItem
from leaselib._operations.updates import Change
from leaselib._util.clock import from_ms
from leaselib.errors import ConfigurationError
from leaselib.schedules import At

LEASE_MS = 3_600_000
"""An import records a run by claiming and then ending it, and this is the lease of that claim. If the import is
interrupted in between, no instance takes the run over within this time, so a repeated import can end it."""
_NO_LIMIT = 10**9
_SETTINGS = ("since", "due", "paused", "schedule")
"""A record with any of these keys belongs to a job that the store has."""


class ConflictError(ConfigurationError):
    """The store has a job or a handler's pause, and the file has other state for it."""


def is_imported(job: JobItem, state: JobState, now_ms: int) -> bool:
    """Return whether the store has a job in the exported state."""
    return _comparable(job_item(state, now_ms), now_ms) == _comparable(job, now_ms)


def _comparable(job: JobItem, now_ms: int) -> JobItem:
    """Remove what may differ between two copies of a job: older ended runs, and when it was created or expires.

    Of `hidden_until_ms`, only its presence is kept. Also remove the fields that an export may omit unless they
    matter: `later_try` with its checkpoint, `early_start`, `is_bulk_pause`, `ignores_slot`, `done_until_ms`, and an
    ended `own_pause`.
    """
    job = job._replace(failed=_has_failed(job))
    if job.stored is not None:
        job = job._replace(stored=StoredItem(job.stored.definition, job.stored.retention_ms, 0, job.stored.due_ms))
    if job.own_pause is not None and not job.own_pause.is_active(now_ms):
        job = job._replace(own_pause=None)
    if job.hidden_until_ms:
        job = job._replace(hidden_until_ms=1)
    older_unfinished = [run for run in job.runs[:-1] if not run.has_ended]
    # Ignore an ended run's definition, because a file of release 1.0 lacks it.
    newest = [run._replace(definition=None) if run.has_ended else run for run in job.runs[-1:]]
    return job._replace(is_bulk_pause=False, ignores_slot=False, done_until_ms=None, runs=(*older_unfinished, *newest))


def _has_failed(job: JobItem) -> bool:
    """Return whether a job counts as failed. That includes a cancelled run that no instance has ended yet."""
    stored = job.stored
    if stored is not None and stored.later_try is not None and stored.later_try.slot_ms == stored.due_ms:
        return False  # It is waiting for its next try.
    return job.failed or any(run.status == "failed" and not run.closed for run in job.runs[-1:])


def check_missing(job: JobItem, state: JobState) -> None:
    """Raise ConflictError if the store has the job.

    A deleted job counts only if it has an unfinished run. The runs of an interrupted import of this job do not count.
    """
    _check_has_no_settings(state)
    records = list(state.unfinished)
    if state.newest is not None and not state.facts.is_unlisted:
        records.append(state.newest)
    if not all(record.token.startswith(_token_prefix(job)) for record in records):
        raise ConflictError


def has_settings(state: JobState) -> bool:
    """Return whether a record belongs to a job that the store has."""
    return any(key in state.metadata for key in _SETTINGS)


def _check_has_no_settings(state: JobState) -> None:
    if has_settings(state):
        raise ConflictError


def run_requests(job: JobItem, version: str | None = None) -> list[Request[object]]:
    """Return the requests that record a job's runs, so that the lease rules refuse those slots. They can be resent.

    Only the instances know a job's `max_attempts`, so an import cannot apply that limit itself. It records the expired
    attempts one by one instead, so that they still count. Pass the `version` of a stored job that the store has.
    """
    prefix = _token_prefix(job)
    # Claim all runs before ending any. These claims are for manual runs, which the store refuses while the job has a
    # dead run. `_end` can create one, by releasing or expiring the lease of an unfinished run.
    requests: list[Request[object]] = [
        _claim(job.name, run, prefix, attempt=1)._replace(version=version) for run in job.runs
    ]
    for run in job.runs:
        for attempt in range(1, run.attempt_count):
            requests += [_expire(job.name, run, f"{prefix}{attempt}"), _claim(job.name, run, prefix, attempt + 1)]
        requests.append(_end(job.name, run, f"{prefix}{run.attempt_count}"))
    return requests


def completion_requests(job: JobItem, unfinished: RunRecord) -> list[Request[object]]:
    """Return the requests that end a rewound store's unfinished run as a success, if the newer export has one."""
    for run in job.runs:
        if run.slot_ms == unfinished.slot_ms and run.status == "success":
            takeover = _claim(job.name, run, _token_prefix(job), unfinished.attempt + 1)
            release = Release(job.name, run.slot_ms, unfinished.token, None)
            return [release, takeover, _end(job.name, run, takeover.token)]
    return []


def _token_prefix(job: JobItem) -> str:
    """Return the start of the tokens that only an import of the same job in the same state uses."""
    return f"import-{short_digest(repr(job))}-"


def _claim(job: str, run: RunItem, token_prefix: str, attempt: int) -> ClaimRequest:
    return ClaimRequest(
        job=job,
        slot_ms=run.slot_ms,
        token=f"{token_prefix}{attempt}",
        runner=IMPORT_RUNNER,
        lease_ms=LEASE_MS,
        max_attempts=_NO_LIMIT,
        overlap="allow",
        max_late_ms=rules.MAX_TIME_MS,
        keep_ms=0,
        history_size=_NO_LIMIT,
        reason="manual",
        takeover_of=None if attempt == 1 else attempt - 1,
        run_input=RunInput(run.rerun_of_ms, run.definition and run.definition.encode(), run.is_extra).encode(),
    )


def _expire(job: str, run: RunItem, token: str) -> Heartbeat:
    """Return a heartbeat that ends the lease at once. Unlike a release, it lets the attempt count as expired."""
    return Heartbeat(job, run.slot_ms, token, lease_ms=0, checkpoint=run.checkpoint)


def _end(job: str, run: RunItem, token: str) -> Finish | Release | Heartbeat:
    if run.status == "expired":
        return _expire(job, run, token)
    if run.status == "unfinished":
        return Release(job, run.slot_ms, token, run.checkpoint)
    payload = encode_payload(progress=None, result=run.result, result_error=run.result_error)
    return Finish(job, run.slot_ms, token, run.status, run.error, payload)


def plan_import(job: JobItem, state: JobState, now_ms: int) -> Change:
    """Return the change that creates a job, once its runs have been recorded."""
    _check_has_no_settings(state)
    changes: MetadataChanges
    if job.stored is not None:
        changes = _creation(job.stored, state, now_ms)
    else:  # The first instance that has this job in code will run or settle the slots from the due time on.
        changes = {"due": job.code_due_ms, registry.IMPORTED_SCHEDULE_KEY: job.code_schedule or job.overridden_one_off}
        # A hidden job stays hidden. The export does not say when it was hidden, so `removed` gets the current time.
        changes |= {"removed": job.hidden_until_ms and now_ms, "expires": job.hidden_until_ms}
        if job.override is not None and job.overridden_one_off is not None:
            changes["overrides"] = job.overridden_one_off
        if job.ignores_slot:
            changes["ignores_slot"] = True  # Until an instance registers the job, a repair has only this to go by.
    created = with_changes(state, changes)
    changes |= queue_changes(created, job.reruns, now_ms) | _started_reruns(job)
    if job.pause is not None:
        changes |= bulk_pause_changes(job.pause, job.own_pause) if job.is_bulk_pause else pause_changes(job.pause)
        changes["paused_from"] = job.paused_from_ms
    if job.override is not None:
        changes["schedule"] = list(job.override)
    if job.doubt is not None:
        changes |= doubt.changes_for(job.doubt)
        if job.stored is not None and job.doubt.due_ms is not None:
            changes["due"] = None
    changes |= edits.count_as_failed(_has_failed(job))
    changes |= edits.import_work(_kept_failure_slots(job), job.lost, job.skipped, job.done_until_ms)
    return Change(changes, state.facts.expected(*_SETTINGS, "removed"))


def _kept_failure_slots(job: JobItem) -> list[int]:
    """Return the slots to keep among the failures in the job's record.

    `RunItem.closed` marks the other failed runs. A file of release 0.4 lacks that mark, so look for reruns as well.
    """
    repaired_slots = {run.rerun_of_ms for run in job.runs if run.status == "success"}
    slots = []
    for run in job.runs:
        if run.status == "failed" and not run.closed and run.slot_ms not in repaired_slots:
            slots.append(run.slot_ms)
    return slots


def _creation(stored: StoredItem, state: JobState, now_ms: int) -> MetadataChanges:
    """Return the changes that create a stored job. It continues at its exported due slot instead of starting anew."""
    first_slot = At(from_ms(now_ms if stored.due_ms is None else stored.due_ms))
    put = plan_put(state, stored.definition, stored.retention_ms, new_version(), now_ms, first_slot)
    assert put is not None
    retry = None if stored.later_try is None else list(stored.later_try)
    changes = put.changes | {"early": None if stored.early_start is None else list(stored.early_start)}
    if stored.later_try is not None:
        changes |= later_tries.keeping_checkpoint(stored.later_try, stored.definition, stored.try_checkpoint)
    return changes | {"since": stored.since_ms, "due": stored.due_ms, "expires": stored.expires_ms, "retry": retry}


def _started_reruns(job: JobItem) -> MetadataChanges:
    """Recreate the run request of each rerun that has started, but whose outcome is not in the record yet.

    The request makes an instance record that outcome, so that a success removes the slot from the missing work.

    A file of release 0.4 can contain a successful rerun and still list its slot as lost. That rerun gets a request too.
    """
    changes: MetadataChanges = {}
    for run in job.runs:
        if run.rerun_of_ms is None:
            continue
        is_listed = any(entry.first_ms <= run.rerun_of_ms <= entry.last_ms for entry in job.lost)
        if not run.has_ended or (run.status == "success" and is_listed):
            changes |= request_change(f"import-{run.slot_ms}", after_caller_left(run.slot_ms, run.rerun_of_ms))
    return changes
