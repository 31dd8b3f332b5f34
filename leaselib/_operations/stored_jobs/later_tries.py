"""End the tries of a one-off whose run is cancelled just as it fails."""

from __future__ import annotations

from collections.abc import Sequence

from leaselib._model import later_tries
from leaselib._model.metadata import MetadataChanges
from leaselib._model.missing import edits
from leaselib._model.missing.kinds import is_one_off
from leaselib._model.records import JobState
from leaselib._model.views import Run
from leaselib._operations.storage import Storage
from leaselib._operations.stored_jobs.put_planning import new_version
from leaselib._operations.updates import Change, update_jobs
from leaselib._util.clock import to_ms
from leaselib._util.logs import get_logger
from leaselib.errors import LeaselibError

_log = get_logger("leaselib.store")


def withdraw_next_tries(store: Storage, cancelled: Sequence[Run], timeout: float) -> None:
    """Keep any try from following these runs."""
    runs = {(run.job, to_ms(run.slot)) for run in cancelled}

    def plan(state: JobState, now_ms: int) -> Change | None:
        if not state.facts.is_stored or not is_one_off(state):
            return None
        changes: MetadataChanges = {"version": new_version()}  # The store then refuses a try that is on its way.
        later = later_tries.waiting_try(state)
        if later is not None and (state.job, later.failed_ms) in runs:
            changes |= later_tries.withdrawal(state, now_ms) | edits.count_as_failed(True)
        return Change(changes, later_tries.try_guard(state))

    for job, outcome in update_jobs(store, {run.job: plan for run in cancelled}, timeout=timeout).items():
        if isinstance(outcome, LeaselibError):
            _log.warning("The run of job %r was cancelled, but check whether the job is due again. %s", job, outcome)
