"""Keep the indexes of a sharded store complete, although a script cannot write them together with a job.

A job's *entries* are its times in the indexes, such as the time at which it is due. All indexes are on one *index
node*, but a job can be on any node, so a client may die between changing a job and storing its entries. A *reader* is
a client that searches the indexes (`FindJobs`). Readers therefore check jobs from two sorted sets on the index node,
`marks` and `watched`, and repair their entries. A job is normally in one of these sets before it changes.

A metadata update, purge or deletion takes four steps:

1. *Announce* the write: add a *mark* for the job to `marks`, and read the job's stamp (see below). An update is refused
   if the mark cannot be written, or if too few replicas confirm it.
2. Write the job.
3. Read the job again to derive its new entries.
4. Store the entries, and remove the mark. If the client dies before this step, a reader removes the mark once it has
   expired.

A claim or a finish announces nothing, because `watched` already has the jobs that are due, requested or running. But
only some searches check `watched`, and each reads only a part of it. The changed jobs are therefore marked afterwards,
in bulk, so that readers find them sooner. Such a mark is removed when the job's entries are next stored.

The *stamp* keeps old entries from overwriting newer ones. It is a random value per job, which is replaced whenever the
job's entries are stored or the job is marked as changed. Suppose that client A has taken step 3, and client B then
updates the same job and stores its entries. A's step 4 finds another stamp than its step 1, so it only marks the job.
"""

import threading
from collections.abc import Callable, Sequence
from typing import Any

from leaselib._leases import requests
from leaselib._leases.records import ClaimRequest, ClaimResponse
from leaselib._leases.requests import AnyRequest
from leaselib._leases.time_limits import BRIEF_TIMEOUT_S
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
"""How long batches with claims or heartbeats avoid the index node after it has failed. See `_announce`."""
MAX_REMEMBERED_JOBS = 50_000

_ANNOUNCED = (requests.UpdateJobMetadata, requests.Purge, requests.DeleteExpiredJob)
_RUN_ENDINGS = (requests.Finish, requests.Release, requests.Cancel)
_LEASE_REQUESTS = (ClaimRequest, requests.Heartbeat, requests.Finish, requests.Release)
_log = get_logger("leaselib.store")


def has_lease_requests(batch: Sequence[AnyRequest]) -> bool:
    """Return whether the batch is *urgent*: it has a claim, a heartbeat, a finish or a release."""
    return any(isinstance(request, _LEASE_REQUESTS) for request in batch)


def brief_deadline(deadline: Deadline) -> Deadline:
    """Return the deadline for a step that must not delay the rest of its batch."""
    return deadline.brief(min(BRIEF_TIMEOUT_S, deadline.left() / 4))


class ChangedJobs:
    """The jobs that this process has changed and not marked yet. Safe to use from several threads.

    A listing (`ListJobs`) takes the jobs in code from a Redis set, the *job set*. Such a job may not be in the set yet
    when it starts a run, so marking a started job also adds it to the set.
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
        """Return the error of a write to the indexes that has failed within `RETRY_DELAY_NS`, if any."""
        return self._failure if clock.SYSTEM.boot_ns() < self._retry_after_ns else None

    def add(self, job: str, *, is_started: bool = False) -> None:
        """Remember a changed job. If it has started a run and may be missing from the job set, skip `MARK_DELAY_NS`."""
        with self._lock:
            if not self._jobs:
                self._mark_after_ns = clock.SYSTEM.boot_ns() + MARK_DELAY_NS
            if len(self._jobs) < MAX_REMEMBERED_JOBS:  # Readers find any further jobs in `watched`.
                self._jobs[job] = is_started or self._jobs.get(job, False)
            if is_started and job not in self._listed and len(self._listed) < MAX_REMEMBERED_JOBS:
                self._listed.add(job)
                self._mark_after_ns = 0

    def set_listed(self, job: str, *, is_listed: bool) -> None:
        """Record whether a job belongs in the job set, according to the entries that are about to be stored.

        Suppose that a job starts, and is removed before it has been marked. The mark must not put it back in the set.
        """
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
        # Mark the changed jobs before `execute_on_jobs` answers a listing, so that the listing shows this process's own
        # changes. In an urgent batch, do so only if marking is due anyway, because it delays the batch.
        is_urgent = has_lease_requests(batch)
        if any(isinstance(request, requests.ListJobs) for request in batch):
            self._mark_changed(deadline, force=not is_urgent)
        token = randomness.SYSTEM.token()  # It identifies this batch's marks, and also serves as the jobs' new stamp.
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
        # A search should see this process's own changes too. The caller answers `FindJobs` only after this method has
        # returned, so marking the jobs now is early enough, and includes the changes of this batch.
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
            # After a permanent error, such as a rejected login, ask the node again. Logins may work by now, and the old
            # error would make the caller give up its update.
            if failure is not None and failure.transient:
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
        """Index the written jobs. A failure is harmless, because their marks then stay, and readers index them."""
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
