"""Keep the indexes of a sharded store complete, although a script cannot write them together with a job.

All indexes share one hash slot, and so one *index node*, but a job can be on any node. A client may die between its
writes to the two. So before a job changes, one of two sorted sets on the index node already tells readers to check it:

- `marks` has a *mark* for each job that must be checked. A metadata update, purge or deletion first *announces* itself
  with a mark, which readers do not remove until it expires. An update is refused if the mark cannot be written, or if
  too few replicas confirm it. Afterwards, the writer stores the job's new index entries and removes its mark.
- `watched` is the index of the jobs that are due, requested or running. A claim or a finish therefore announces
  nothing. The changed jobs are marked later, in bulk, so that readers need not find them among all watched jobs.

Writes to the indexes can arrive in any order. Each one replaces the job's random *stamp*, and entries are stored only
if the stamp is still the one that was read before the job was inspected.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Sequence
from typing import Any

from leaselib._model import requests
from leaselib._model.records import ClaimRequest, ClaimResponse
from leaselib._model.requests import AnyRequest
from leaselib._model.time_limits import BRIEF_TIMEOUT_S
from leaselib._util import clock, randomness
from leaselib._util.logs import get_logger
from leaselib.errors import StoreError
from leaselib.stores._connection import Deadline
from leaselib.stores.redis._executor import Result, ScriptExecutor
from leaselib.stores.redis._indexes.entries import inspect_jobs, store_entries

ANNOUNCEMENT_MARGIN_MS = 120_000
"""How long an announcement outlasts its request's deadline, in case the write is delayed in the network."""
MARK_DELAY_NS = 1_000_000_000
"""How long changed jobs are collected before a batch marks them."""
RETRY_DELAY_NS = 5_000_000_000
"""How long batches with claims or heartbeats avoid the index node after it has failed."""
MAX_REMEMBERED_JOBS = 50_000

_ANNOUNCED = (requests.UpdateJobMetadata, requests.Purge, requests.DeleteExpiredJob)
_RUN_ENDINGS = (requests.Finish, requests.Release, requests.Cancel)
_LEASE_REQUESTS = (ClaimRequest, requests.Heartbeat, requests.Finish, requests.Release)
_log = get_logger("leaselib.store")


def has_lease_requests(batch: Sequence[AnyRequest]) -> bool:
    """Return whether a runner or a claimant is waiting for the batch."""
    return any(isinstance(request, _LEASE_REQUESTS) for request in batch)


def brief_deadline(deadline: Deadline) -> Deadline:
    """Return the deadline for a step that must not delay the rest of its batch."""
    return deadline.brief(min(BRIEF_TIMEOUT_S, deadline.left() / 4))


class ChangedJobs:
    """The jobs that this process has changed and not marked yet. Safe to use from several threads.

    Marking a job in code that has started a run also adds it to the *job set*, from which such jobs are listed.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._jobs: dict[str, bool] = {}  # Whether the job must also be added to the job set.
        self._listed: set[str] = set()  # The jobs known to be in the job set, or about to be added to it.
        self._mark_after_ns = 0
        self._retry_after_ns = 0
        self._failure: StoreError | None = None

    def record_failure(self, error: StoreError) -> None:
        """Remember that a write to the indexes has failed."""
        self._failure = error
        self._retry_after_ns = clock.SYSTEM.boot_ns() + RETRY_DELAY_NS

    def recent_failure(self) -> StoreError | None:
        """Return the error for which urgent batches avoid the index node, if any."""
        return self._failure if clock.SYSTEM.boot_ns() < self._retry_after_ns else None

    def add(self, job: str, *, is_started: bool = False) -> None:
        """Remember a changed job. If it has started and may be missing from the job set, skip the delay of marking."""
        with self._lock:
            if not self._jobs:
                self._mark_after_ns = clock.SYSTEM.boot_ns() + MARK_DELAY_NS
            if len(self._jobs) < MAX_REMEMBERED_JOBS:  # The others are still watched.
                self._jobs[job] = is_started or self._jobs.get(job, False)
            if is_started and job not in self._listed and len(self._listed) < MAX_REMEMBERED_JOBS:
                self._listed.add(job)
                self._mark_after_ns = 0

    def set_listed(self, job: str, *, is_listed: bool) -> None:
        """Record whether a job is in the job set, so that a pending mark of an earlier start does not add it again."""
        with self._lock:
            if job in self._jobs:
                self._jobs[job] = False  # Still mark it as changed, but do not add it to the job set for that start.
            if not is_listed:
                self._listed.discard(job)
            elif len(self._listed) < MAX_REMEMBERED_JOBS:
                self._listed.add(job)

    def take(self, *, force: bool) -> dict[str, bool]:
        """Remove and return the jobs if it is time to mark them."""
        with self._lock:
            if not force and clock.SYSTEM.boot_ns() < max(self._mark_after_ns, self._retry_after_ns):
                return {}
            jobs, self._jobs = self._jobs, {}
            return jobs


class IndexUpkeep:
    """Surrounds each batch of a sharded store with the index writes that it needs."""

    def __init__(self, executor: ScriptExecutor, changed: ChangedJobs) -> None:
        self._executor = executor
        self._changed = changed

    def execute(
        self,
        batch: Sequence[AnyRequest],
        execute_on_jobs: Callable[[Sequence[AnyRequest], Deadline], list[Any]],
        deadline: Deadline,
    ) -> list[Any]:
        """Return the response to each request."""
        # A read should see this process's own changes. But marking them early must not delay a claim or a heartbeat.
        is_urgent = has_lease_requests(batch)
        if any(isinstance(request, requests.ListJobs) for request in batch):
            self._mark_changed(deadline, force=not is_urgent)
        token = randomness.SYSTEM.token()
        stamps = self._announce(_jobs_to_announce(batch), token, deadline, is_urgent=is_urgent)

        refusals = [_refusal(request, stamps) for request in batch]
        accepted = [request for request, refusal in zip(batch, refusals, strict=True) if refusal is None]
        accepted_responses = iter(execute_on_jobs(accepted, deadline))

        responses = []
        for request, refusal in zip(batch, refusals, strict=True):
            response = next(accepted_responses) if refusal is None else refusal
            responses.append(response)
            self._remember_change(request, response)
            if isinstance(request, _ANNOUNCED) and isinstance(response, StoreError):
                stamps.pop(request.job, None)  # The write may still arrive, so its announcement must stay.
        self._store_entries(stamps, token, deadline)
        # The searches of this batch run after it, so they see these marks.
        is_search = any(isinstance(request, requests.FindJobs) for request in batch)
        self._mark_changed(deadline, force=is_search and not is_urgent)
        return responses

    def _announce(
        self, jobs: list[str], token: str, deadline: Deadline, *, is_urgent: bool
    ) -> dict[str, str | StoreError]:
        """Return each job's stamp, or the error that prevented its announcement."""
        if not jobs:
            return {}
        if is_urgent:  # Claims and heartbeats must not wait again for an index node that has just failed.
            failure = self._changed.recent_failure()
            if failure is not None:
                return dict.fromkeys(jobs, failure)
        duration_ms = int(deadline.left() * 1000) + ANNOUNCEMENT_MARGIN_MS
        operations = [self._executor.on_indexes("announce_write", job, token, duration_ms) for job in jobs]
        if is_urgent:
            deadline = brief_deadline(deadline)
        else:
            deadline = Deadline(deadline.left() / 2)  # Leave time for the writes themselves.
        results = self._executor.run(operations, deadline)
        nodes = {result.node for result in results if isinstance(result, Result)}
        try:
            for node in nodes:
                self._executor.wait_for_replicas(node, deadline)
        except StoreError as error:  # A failover could lose the marks.
            results = [error] * len(jobs)

        stamps: dict[str, str | StoreError] = {}
        errors = []
        for job, result in zip(jobs, results, strict=True):
            if isinstance(result, StoreError):
                stamps[job] = result
                errors.append(result)
            else:
                stamps[job] = result.value
        if errors:
            self._changed.record_failure(errors[0])
        return stamps

    def _remember_change(self, request: AnyRequest, response: object) -> None:
        if isinstance(request, ClaimRequest) and isinstance(response, ClaimResponse):
            # Any outcome but these three may have changed the job. A claim without a version is for a job in code,
            # whose start also puts it in the job set.
            if response.outcome not in ("running", "finished", "early"):
                self._changed.add(request.job, is_started=response.outcome == "won" and request.version is None)
        elif isinstance(request, _RUN_ENDINGS) and response is True:
            self._changed.add(request.job)

    def _store_entries(self, stamps: dict[str, str | StoreError], token: str, deadline: Deadline) -> None:
        """Index the written jobs. A failure is harmless, because the announcements then stay."""
        for job, stamp in stamps.items():
            if isinstance(stamp, StoreError):  # A deletion went ahead without an announcement.
                self._changed.add(job)
        jobs = {job: stamp for job, stamp in stamps.items() if isinstance(stamp, str)}
        if not jobs:
            return
        operations = []
        for job, entries in zip(jobs, inspect_jobs(self._executor, jobs, brief_deadline(deadline)), strict=True):
            if not isinstance(entries, StoreError):
                self._changed.set_listed(job, is_listed="listed" in entries)
                operation = store_entries(
                    self._executor,
                    job,
                    entries,
                    read_stamp=jobs[job],
                    new_stamp=token,
                    mark_on_conflict=True,
                    marks=[token],
                )
                operations.append(operation)
        self._executor.run(operations, brief_deadline(deadline))

    def _mark_changed(self, deadline: Deadline, *, force: bool) -> None:
        jobs = self._changed.take(force=force)
        if not jobs:
            return
        stamp = randomness.SYSTEM.token()
        operations = [self._executor.on_indexes("mark_changed", job, stamp, started) for job, started in jobs.items()]
        results = self._executor.run(operations, brief_deadline(deadline))
        errors = {job: result for job, result in zip(jobs, results, strict=True) if isinstance(result, StoreError)}
        for job in errors:
            self._changed.add(job, is_started=jobs[job])
        if errors:
            error = next(iter(errors.values()))
            self._changed.record_failure(error)
            _log.warning("Could not update the job list, so the status command may be out of date: %s", error)


def _jobs_to_announce(batch: Sequence[AnyRequest]) -> list[str]:
    """Return the jobs that the batch updates or deletes, each once and in order."""
    jobs = [request.job for request in batch if isinstance(request, _ANNOUNCED)]
    return list(dict.fromkeys(jobs))


def _refusal(request: AnyRequest, stamps: dict[str, str | StoreError]) -> StoreError | None:
    """Return the error for an update that could not be announced.

    A purge, or the deletion of an expired job, goes ahead anyway. It may leave outdated entries, but cannot make an
    index miss an existing job.
    """
    if isinstance(request, requests.UpdateJobMetadata) and isinstance(cause := stamps[request.job], StoreError):
        message = f"Job {request.job!r} was not updated, because the job indexes cannot be written: {cause}"
        return StoreError(message, transient=cause.transient, job=request.job)
    return None
