"""Decide how an exported job changes a store. Nothing that the store has learned since is overwritten.

Each function returns nothing to do for a job that has been imported already.
"""

from __future__ import annotations

from leaselib._model import registry, rules
from leaselib._model.checkpoints import encode_payload
from leaselib._model.metadata import QUEUED_DEADLINE_MS, REQUEST_KEY_PREFIX, RunRequest, short_digest
from leaselib._model.records import IMPORT_RUNNER, ClaimRequest, JobRecord, JobState, Record, truncate_error
from leaselib._model.requests import Finish, Heartbeat, Release, Request
from leaselib._model.rules.limits import MAX_TIME_MS
from leaselib._model.run_input import RunInput
from leaselib._operations.pause_plans import bulk_pause_changes, pause_changes
from leaselib._operations.put_planning import current_definition, new_version, plan_put
from leaselib._operations.queued_reruns import queue_changes
from leaselib._operations.transfer.items import JobItem, RunItem, StoredItem
from leaselib._operations.updates import Change
from leaselib._util.clock import from_ms
from leaselib.errors import ConfigurationError
from leaselib.schedules import At, parse_schedule

LEASE_MS = 3_600_000
"""The lease under which a run is recorded. If the import is interrupted, repeating it within this time ends the run."""
_KEEP_ALL_RUNS = 10**9
_GUARDED_KEYS = ("version", "since", "removed", "due", "paused", "schedule", "lost_at")


def check_compatible(job: JobItem, state: JobState) -> None:
    """Raise ConfigurationError if the store has a job of the same name to which the exported runs do not belong."""
    facts = state.facts
    if job.stored is None:
        if facts.is_stored:
            raise ConfigurationError("It is a stored job in this store, but a job in code in the file.")
    elif not facts.is_stored:
        if facts.is_defined:
            raise ConfigurationError("It is a job in code in this store, but a stored job in the file.")
    elif not _is_same_job(current_definition(state), job.stored.definition):
        raise ConfigurationError("This store has a different job of that name, so nothing of it was imported.")


def _is_same_job(current: registry.StoredDefinition | None, exported: registry.StoredDefinition) -> bool:
    """Return whether the definitions differ by at most an edit. A one-off with another time is other work."""
    if current is None or current.handler != exported.handler:
        return False
    is_one_off = (isinstance(parse_schedule(one.schedule), At) for one in (current, exported))
    return current.schedule == exported.schedule or not any(is_one_off)


def is_edited(job: JobItem, state: JobState) -> bool:
    """Return whether the store has a definition of a stored job other than the exported one. The store's is kept."""
    current = current_definition(state)
    return job.stored is not None and current is not None and not current.is_same_as(job.stored.definition)


def run_requests(job: JobItem, state: JobState) -> list[Request[object]]:
    """Return the requests that record the runs which the store lacks. The lease rules then refuse those slots.

    The claims are manual ones, which no pause or override refuses. The attempts that have expired are recorded one by
    one, so that the lease rules apply `max_attempts`, which only the instances know.
    """
    runs = [
        run
        for run in job.runs
        if state.newest is None
        or state.newest.slot_ms < run.slot_ms
        or any(_is_partly_recorded(run, record) for record in state.unfinished)
    ]
    # All runs start first, because one without a live lease would make the store refuse the later ones.
    requests: list[Request[object]] = [_claim(job.name, run, state, attempt=1) for run in runs]
    for run in runs:
        for attempt in range(1, run.attempt_count):
            requests += [_expire(job.name, run, attempt), _claim(job.name, run, state, attempt + 1)]
        requests.append(_end(job.name, run))
    return requests


def _is_partly_recorded(run: RunItem, record: Record) -> bool:
    """Return whether an interrupted import has left this record of the run."""
    if record.token != _token(record.job, run, record.attempt) or record.released:
        return False
    return record.lease_ms == LEASE_MS or record.attempt < run.attempt_count


def _token(job: str, run: RunItem, attempt: int) -> str:
    return f"import-{short_digest(f'{run.slot_ms} {attempt} {job}')}"


def _claim(job: str, run: RunItem, state: JobState, attempt: int) -> ClaimRequest:
    return ClaimRequest(
        job=job,
        slot_ms=run.slot_ms,
        token=_token(job, run, attempt),
        runner=IMPORT_RUNNER,
        lease_ms=LEASE_MS,
        max_attempts=run.attempt_count,
        overlap="allow",
        max_late_ms=MAX_TIME_MS,
        keep_ms=0,
        history_size=_KEEP_ALL_RUNS,
        reason="manual",
        takeover_of=None if attempt == 1 else attempt - 1,
        version=state.facts.version,
        run_input=RunInput(run.rerun_of_ms, run.definition and run.definition.encode()).encode(),
    )


def _expire(job: str, run: RunItem, attempt: int) -> Heartbeat:
    return Heartbeat(job, run.slot_ms, _token(job, run, attempt), lease_ms=0, checkpoint=run.checkpoint)


def _end(job: str, run: RunItem) -> Finish | Release | Heartbeat:
    if run.status == "expired":
        return _expire(job, run, run.attempt_count)
    token = _token(job, run, run.attempt_count)
    if run.status == "unfinished":
        return Release(job, run.slot_ms, token, run.checkpoint)
    payload = encode_payload(progress=None, result=run.result)
    return Finish(job, run.slot_ms, token, run.status, run.error and truncate_error(run.error), payload)


def plan_merge(job: JobItem, state: JobState, now_ms: int) -> Change | None:
    """Return the change to a job's record, once its runs have been recorded."""
    check_compatible(job, state)
    expected = state.facts.expected(*_GUARDED_KEYS)
    changes: dict[str, object] = {}
    if job.stored is not None:
        if state.facts.is_stored:
            changes = _advance_due_slot(job, job.stored, state)
        else:
            changes = _creation(job.stored, state, now_ms)
        state = state._replace(metadata=rules.update_metadata(JobRecord(metadata=state.metadata), changes).metadata)
    elif _continues_due_slot(job, state):
        changes["due"] = job.code_due_ms  # The first instance then accounts for the slots during the switch.
        changes[registry.IMPORTED_SCHEDULE_KEY] = job.code_schedule
    changes |= _operator_changes(job, state)
    if state.newest is None or any(state.newest.slot_ms <= run.slot_ms for run in job.runs):
        changes |= _history(job, state, now_ms)
    if job.hidden_until_ms is not None and not state.facts.is_defined and not state.facts.is_removed:
        changes.update(removed=now_ms, expires=job.hidden_until_ms)
    return Change(changes, expected) if changes else None


def _continues_due_slot(job: JobItem, state: JobState) -> bool:
    """Return whether a job in code takes the exported due slot, because nothing in this store has set a newer one."""
    facts = state.facts
    if job.code_due_ms is None or facts.is_defined or (facts.due_ms or 0) >= job.code_due_ms:
        return False
    return facts.override is None or (job.override is not None and facts.override.since_ms <= job.override.since_ms)


def _creation(stored: StoredItem, state: JobState, now_ms: int) -> dict[str, object]:
    """Put the job, but continue at its due slot instead of starting its schedule anew."""
    first_slot = At(from_ms(now_ms if stored.due_ms is None else stored.due_ms))
    put = plan_put(state, stored.definition, stored.retention_ms, new_version(), now_ms, first_slot)
    assert put is not None
    return put.changes | {"since": stored.since_ms, "due": stored.due_ms, "expires": stored.expires_ms}


def _advance_due_slot(job: JobItem, stored: StoredItem, state: JobState) -> dict[str, object]:
    """Move a job's due slot past those that the old store has settled since the job was put or imported here."""
    current = current_definition(state)
    due_ms = state.facts.due_ms
    if current is None or due_ms is None:
        return {}
    if current.schedule != stored.definition.schedule:  # The old store's runs stand for the slots until then.
        last_run_ms = max((run.slot_ms for run in job.runs), default=rules.MIN_TIME_MS)
        following_ms = parse_schedule(current.schedule).next_ms(last_run_ms) if last_run_ms >= due_ms else None
        return {} if following_ms is None else {"due": following_ms}
    if stored.due_ms is not None and stored.due_ms <= due_ms:
        return {}
    return {"due": stored.due_ms, "expires": stored.expires_ms}


def _operator_changes(job: JobItem, state: JobState) -> dict[str, object]:
    """Take over the pause and the override, unless the store has newer ones."""
    changes: dict[str, object] = {}
    pause = state.facts.pause
    if job.pause is not None and (pause is None or pause.since_ms < job.pause.since_ms):
        changes = bulk_pause_changes(job.pause, job.own_pause) if job.is_bulk_pause else pause_changes(job.pause)
        changes["paused_from"] = job.paused_from_ms
    override = state.facts.override
    if job.override is not None and (override is None or override.since_ms < job.override.since_ms):
        changes["schedule"] = list(job.override)
    return changes


def _history(job: JobItem, state: JobState, now_ms: int) -> dict[str, object]:
    """Take over what an operator may want to rerun, for a job that has not run in this store since."""
    facts = state.facts
    pending = {request.rerun_of_ms for request in facts.run_requests.values()}
    reruns = [slot_ms for slot_ms in job.reruns if slot_ms not in pending]
    changes = queue_changes(state, reruns, now_ms) | _started_reruns(state)
    if job.failed and not facts.has_failed:
        changes["failed"] = True
    if job.skipped is not None and facts.last_skip is None:
        changes["skipped"] = list(job.skipped)
    if job.lost and not facts.lost and not pending:
        changes.update(lost=[slots.to_json() for slots in job.lost], lost_at=job.lost[-1].last_ms)
    return changes


def _started_reruns(state: JobState) -> dict[str, object]:
    """Give each imported, unfinished rerun a consumed request, so that its slot is lost again if it is superseded."""
    started_ms = {request.slot_ms for request in state.facts.run_requests.values()}
    changes: dict[str, object] = {}
    for run in state.unfinished:
        rerun_of_ms = RunInput.decode(run.run_input).rerun_of_ms
        if rerun_of_ms is not None and run.runner == IMPORT_RUNNER and run.slot_ms not in started_ms:
            request = RunRequest(QUEUED_DEADLINE_MS, run.slot_ms, rerun_of_ms)
            changes[f"{REQUEST_KEY_PREFIX}import-{run.slot_ms}"] = request.to_json()
    return changes
