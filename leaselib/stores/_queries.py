"""The part of `Store` that reads runs, jobs, instances and the audit log."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime

from leaselib._model import rules
from leaselib._model.fleet import Fleet
from leaselib._model.metadata import (
    ActionRecord,
    Entry,
    EntryKind,
    JobMetadata,
    Progress,
    RunKey,
    skip_invalid,
)
from leaselib._model.records import JobRecord, JobState, Pong, Record, optional_time
from leaselib._model.requests import (
    MAX_AUDIT_ENTRIES,
    FindJobs,
    GetJobStates,
    GetRun,
    ListEntries,
    ListJobs,
    ListRuns,
    Ping,
)
from leaselib._model.views import AuditEntry, Instance, JobStatus, Run
from leaselib._util import clock
from leaselib._util.clock import from_ms, to_ms
from leaselib._util.validation import check_int
from leaselib.errors import ConfigurationError, StoreError
from leaselib.stores._client import DEFAULT_TIMEOUT_S, StoreClient
from leaselib.stores._instances import Registry, build_instances, decode_reports
from leaselib.stores._validation import MAX_SAFE_INTEGER, check_slot

JOBS_PER_QUERY = 50
"""Queries for more jobs are split, because Redis serves no other client while it executes a batch."""
COUNTED_RUNS = 100
"""How many recent runs `JobStatus.counts` covers."""
MIN_NAMES_PER_QUERY = 250
MAX_NAMES_PER_QUERY = 5_000


class StoreQueries(StoreClient):
    """The read operations of a store. See `Store` for timeouts and errors."""

    def ping(self, *, timeout: float = DEFAULT_TIMEOUT_S) -> Pong:
        """Check that the store is reachable, and return its time and epoch."""
        return self.send_request(Ping(), timeout)

    def probe(self, *, timeout: float = DEFAULT_TIMEOUT_S) -> Pong:
        """Check that the store accepts writes, and return its time and epoch. No data changes."""
        if type(self)._open_connection is StoreClient._open_connection:
            # With per-operation hooks, the request would be routed back to this method.
            return self.ping(timeout=timeout)
        return self.send_request(Ping(write=True), timeout)

    def now(self, *, timeout: float = DEFAULT_TIMEOUT_S) -> datetime:
        """Return the store's time as an aware UTC datetime."""
        return self.ping(timeout=timeout).now

    def jobs(self, *, timeout: float = DEFAULT_TIMEOUT_S) -> list[str]:
        """Return the sorted names of the stored jobs. A purged job stays listed while a late claim can arrive."""
        return self.send_request(ListJobs(), timeout)

    def get(self, job: str, slot: datetime, *, timeout: float = DEFAULT_TIMEOUT_S) -> Run | None:
        """Return the job's run for a slot, or None if there is none."""
        record = self.send_request(GetRun(job, check_slot(slot)), timeout)
        return None if record is None else record.to_run()

    def runs(self, job: str, limit: int = 100, *, timeout: float = DEFAULT_TIMEOUT_S) -> list[Run]:
        """Return up to `limit` runs of a job, newest slot first."""
        limit = check_int("limit", limit, minimum=-MAX_SAFE_INTEGER, maximum=MAX_SAFE_INTEGER)
        records = self.send_request(ListRuns(job, max(limit, 0)), timeout)
        return [record.to_run() for record in records]

    def unfinished(self, jobs: Iterable[str], *, timeout: float = DEFAULT_TIMEOUT_S) -> list[Run]:
        """Return the jobs' `running` runs, including those with an expired lease, oldest slot first."""
        records: list[Record] = []
        for state in self.job_states(jobs, counted=0, timeout=timeout).values():
            if isinstance(state, StoreError):
                raise state
            records.extend(state.unfinished)
        records.sort(key=lambda record: (record.slot_ms, record.job))
        return [record.to_run() for record in records]

    def status(self, jobs: Iterable[str] | None = None, *, timeout: float = DEFAULT_TIMEOUT_S) -> list[JobStatus]:
        """Read the status of jobs.

        Args:
            jobs: The job names. The default is all stored jobs, sorted by name.
            timeout: The time limit per round trip, in seconds.

        Returns:
            One status per job. If a job's data cannot be read, its status has `error` set.
        """
        if jobs is None:
            jobs = self.jobs(timeout=timeout)
        states = self.job_states(jobs, COUNTED_RUNS, timeout)
        if not states:
            return []
        now_ms = to_ms(self.now(timeout=timeout))
        return [
            JobStatus(job, error=str(state)) if isinstance(state, StoreError) else state.to_status(now_ms)
            for job, state in states.items()
        ]

    def job_states(
        self, jobs: Iterable[str], counted: int, timeout: float = DEFAULT_TIMEOUT_S
    ) -> dict[str, JobState | StoreError]:
        """Return each job's state or read error. `counted` is the number of recent runs to count by status."""
        states: dict[str, JobState | StoreError] = {}
        for names in batched(_unique_names(jobs), JOBS_PER_QUERY):
            responses = self.send_request(GetJobStates(names, counted), timeout)
            states.update(zip(names, responses, strict=True))
        return states

    def recent_runs(
        self, jobs: Iterable[str], limit: int, *, timeout: float = DEFAULT_TIMEOUT_S
    ) -> dict[str, list[Record] | StoreError]:
        """Return each job's newest `limit` records or its read error. A failure of the whole store is raised."""
        runs: dict[str, list[Record] | StoreError] = {}
        for names in batched(_unique_names(jobs), JOBS_PER_QUERY):
            responses = self.send_batch([ListRuns(job, limit) for job in names], timeout)
            for job, response in zip(names, responses, strict=True):
                if isinstance(response, StoreError) and response.job is None:
                    raise response
                runs[job] = response
        return runs

    def list_entries(self, kind: str, since_ms: int = 0, *, timeout: float = DEFAULT_TIMEOUT_S) -> list[Entry]:
        """Return the metadata table's entries of one kind that were written at or after `since_ms`, oldest first."""
        return self.send_request(ListEntries(kind, since_ms), timeout)

    def progress_reports(self, since_ms: int = 0, *, timeout: float = DEFAULT_TIMEOUT_S) -> dict[RunKey, Progress]:
        """Return each run's latest progress report since a time, with `at_ms` set to when the store received it."""
        entries = self.list_entries(EntryKind.PROGRESS, since_ms, timeout=timeout)
        return dict(skip_invalid(_decode_progress, entries))

    # The released signatures of the next two methods name their first parameter `store`.

    def audit_log(store, limit: int = MAX_AUDIT_ENTRIES, *, timeout: float = DEFAULT_TIMEOUT_S) -> list[AuditEntry]:  # noqa: N805
        """Return up to `limit` operator actions, newest first."""
        entries = store.list_entries(EntryKind.AUDIT, timeout=timeout)
        return list(skip_invalid(_decode_audit_entry, reversed(entries)))[:limit]

    def instances(store, *, timeout: float = DEFAULT_TIMEOUT_S) -> list[Instance]:  # noqa: N805
        """Return the running and recently stopped instances, most recently seen first."""
        reports = decode_reports(store.list_entries(EntryKind.INSTANCES, timeout=timeout))
        has_older_release = any(info.group is None for info, _ in reports)
        job_lists = store.list_entries(EntryKind.JOB_DEFINITIONS, timeout=timeout) if has_older_release else []
        registry = Registry(
            list_names=lambda: store.indexed_jobs(FindJobs("code"), timeout=timeout),
            read=lambda jobs: store._metadata(jobs, timeout),
        )
        return build_instances(reports, job_lists, registry, to_ms(store.now(timeout=timeout)))

    def has_job(self, job: str, *, timeout: float = DEFAULT_TIMEOUT_S) -> bool:
        """Return whether a job is defined, or has runs or other state and has not been removed."""
        state = self.job_states([job], 1, timeout)[job]
        if isinstance(state, StoreError):
            return True
        record = JobRecord(metadata=state.metadata)
        if rules.is_listed(record, state.newest is not None, to_ms(self.now(timeout=timeout))):
            return True
        return bool(Fleet(self.instances(timeout=timeout)).with_job(job, state.metadata))

    def instances_with_job(self, job: str, *, timeout: float = DEFAULT_TIMEOUT_S) -> list[Instance]:
        """Return the running instances that have a job or, for a stored job, its handler."""
        metadata = self._metadata([job], timeout).get(job, {})
        instances = Fleet(self.instances(timeout=timeout)).with_job(job, metadata)
        return [instance for instance in instances if instance.alive]

    def indexed_jobs(
        self, query: FindJobs, limit: int = MAX_SAFE_INTEGER, *, timeout: float = DEFAULT_TIMEOUT_S
    ) -> Iterator[str]:
        """Yield up to `limit` names from a job index, in pages. Concurrent changes can shift a name between pages."""
        offset = 0
        while offset < limit:
            size = min(max(offset, MIN_NAMES_PER_QUERY), MAX_NAMES_PER_QUERY, limit - offset)
            members = self.send_request(query._replace(offset=offset, limit=size), timeout).jobs
            yield from (member.job for member in members)
            if len(members) < size:
                return
            offset += size

    def _wait_for_instances(self, seconds: float) -> None:
        """Give the instances time to act on a request. A simulated store runs them instead."""
        clock.sleep(seconds)

    def _metadata(self, jobs: Iterable[str], timeout: float) -> dict[str, JobMetadata]:
        states = self.job_states(jobs, 0, timeout)
        return {job: state.metadata for job, state in states.items() if isinstance(state, JobState)}


def batched(names: Sequence[str], size: int) -> Iterator[tuple[str, ...]]:
    """Split names into consecutive groups of at most `size`."""
    for start in range(0, len(names), size):
        yield tuple(names[start : start + size])


def _unique_names(jobs: Iterable[str]) -> list[str]:
    if isinstance(jobs, str):
        raise ConfigurationError(f"jobs must be a list of names, got a string. Use [{jobs!r:.100}].")
    return list(dict.fromkeys(jobs))


def _decode_progress(entry: Entry) -> tuple[RunKey, Progress]:
    progress = Progress.decode(entry.text)._replace(at_ms=entry.at_ms)
    return RunKey.decode(entry.name), progress


def _decode_audit_entry(entry: Entry) -> AuditEntry:
    record = ActionRecord.decode(entry.text)
    return AuditEntry(
        at=from_ms(entry.at_ms),
        by=record.actor,
        verb=record.action,
        job=record.job,
        why=record.reason,
        slot=optional_time(record.slot_ms),
        until=optional_time(record.until_ms),
        schedule=record.schedule,
    )
