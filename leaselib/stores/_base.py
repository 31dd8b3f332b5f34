"""The public `Store` class."""

# The released signatures of the operator actions name their first parameter `store`.
# ruff: noqa: N805

from __future__ import annotations

import copy
from collections.abc import Sequence
from datetime import datetime, timedelta
from typing import Any

from leaselib._model.requests import RUN_REQUEST_TTL_MS, Purge
from leaselib._model.views import Run
from leaselib._process import register_store
from leaselib._util.validation import Duration, check_bool, check_name
from leaselib.schedules import Schedule
from leaselib.stores._cleanup import Cleanup
from leaselib.stores._client import DEFAULT_TIMEOUT_S, StoreClient
from leaselib.stores._finding import Finding
from leaselib.stores._leases import LeaseOperations
from leaselib.stores._legacy import Line, flag_alias, link_renamed_members, returning_line
from leaselib.stores._manual_runs import ManualRuns
from leaselib.stores._pauses import Pauses
from leaselib.stores._queries import StoreQueries
from leaselib.stores._rescheduling import Rescheduling
from leaselib.stores._stored_jobs import StoredJobs

__all__ = ["DEFAULT_TIMEOUT_S", "Line", "Store"]


class Store(StoredJobs, StoreQueries):
    """The shared storage for runs and their leases.

    Each lease operation is atomic and uses the store's clock. All methods are thread-safe, and they keep working after
    `close()` and in a forked child. To write a custom store, see `leaselib.stores.protocol`.

    `timeout` is the time limit in seconds for each round trip. A method raises `ConfigurationError` for an invalid
    argument and `StoreError` if the store fails. After a transient error, the operation may or may not have been
    executed. It is safe to resend a lease operation with the same token.

    Args:
        namespace: Separates applications that share a server or file.

    Attributes:
        max_connections: The maximum number of concurrent direct calls, or 0 for no limit.
        machine_clock: Whether the store's clock is this machine's wall clock.
        sharded: Whether jobs are spread over shards that can fail independently.
        can_preview_claims: Whether the store executes `PreviewClaims`, with which instances avoid losing claims.
        is_read_only: Whether the store avoids creating its file, schema and namespace. See `read_only`.
    """

    machine_clock = False
    sharded = False
    can_preview_claims = False
    is_read_only = False

    def __init__(self, namespace: str = "default") -> None:
        self.namespace = check_name("namespace", namespace)
        self._init_process_state()
        register_store(self)

    def __init_subclass__(cls, **kwargs: Any) -> None:
        super().__init_subclass__(**kwargs)
        link_renamed_members(cls)

    def read_only(self) -> Store:
        """Return a view for monitoring, whose queries never create or migrate a file, schema or namespace.

        The view has its own connections. It is not an access control: use the server's permissions to forbid writes.
        """
        view = copy.copy(self)
        view.is_read_only = True
        view._init_process_state()
        register_store(view)
        return view

    def diagnose(self, *, timeout: float = DEFAULT_TIMEOUT_S) -> list[Finding]:  # noqa: ARG002
        """Check the store for unsafe settings, without changing anything, and return one finding per check."""
        return []

    def shards(self, jobs: Sequence[str], timeout: float) -> list[str]:  # noqa: ARG002
        """Return the name of each job's shard, such as a cluster node. The names are empty unless `sharded` is set."""
        return [""] * len(jobs)

    def pause(
        store,
        job: str | None = None,
        *,
        until: datetime | timedelta | str | None = None,
        reason: str = "",
        actor: str | None = None,
        timeout: float = DEFAULT_TIMEOUT_S,
        why: str = "",
        by: str | None = None,
    ) -> list[str]:
        """Pause a job on all instances. Active runs continue, and manual runs can still start.

        Args:
            job: The job's name, or None for all known jobs. Such a bulk pause never shortens an existing pause.
            until: When the job resumes: an aware datetime, a timedelta, or text such as `"18:00"` or `"2h"`. By default
                it stays paused until `resume` is called.
            reason: The reason to record in the audit log.
            actor: Who performs the action. The default is `user@host`.
            timeout: The time limit per round trip, in seconds.
            why: The earlier name of `reason`.
            by: The earlier name of `actor`.

        Returns:
            The names of the paused jobs, including those that have kept a longer pause.

        Raises:
            ConfigurationError: The job is unknown, or `until` is not a time in the future.
        """
        admin = Pauses(store, actor=by if actor is None else actor, reason=reason or why, timeout=timeout)
        return admin.pause(job, until)

    def resume(
        store,
        job: str | None = None,
        *,
        bulk_only: bool = False,
        reason: str = "",
        actor: str | None = None,
        timeout: float = DEFAULT_TIMEOUT_S,
        why: str = "",
        by: str | None = None,
    ) -> list[str]:
        """Resume a paused job. Slots that were due during the pause do not run.

        Args:
            job: The job's name, or None for all paused jobs.
            bulk_only: End only what a pause of all jobs has added. Jobs that were paused by name keep that pause.
            reason: The reason to record in the audit log.
            actor: Who performs the action. The default is `user@host`.
            timeout: The time limit per round trip, in seconds.
            why: The earlier name of `reason`.
            by: The earlier name of `actor`.

        Returns:
            The names of the jobs that had been paused.

        Raises:
            ConfigurationError: The job is unknown.
        """
        admin = Pauses(store, actor=by if actor is None else actor, reason=reason or why, timeout=timeout)
        return admin.resume(job, bulk_only=check_bool("bulk_only", bulk_only))

    def reschedule(
        store,
        job: str,
        schedule: Schedule | str | None,
        *,
        reason: str = "",
        actor: str | None = None,
        timeout: float = DEFAULT_TIMEOUT_S,
        why: str = "",
        by: str | None = None,
    ) -> None:
        """Override a job's schedule on all current and future instances, starting with the next slot.

        For a stored job, this edits the schedule in its definition.

        Args:
            job: The job's name.
            schedule: The new schedule, or None to restore the schedule defined in code. A cron schedule that names no
                time zone gets the job's.
            reason: The reason to record in the audit log.
            actor: Who performs the action. The default is `user@host`.
            timeout: The time limit per round trip, in seconds.
            why: The earlier name of `reason`.
            by: The earlier name of `actor`.

        Raises:
            ConfigurationError: The job is unknown, or the schedule is invalid.
        """
        admin = Rescheduling(store, actor=by if actor is None else actor, reason=reason or why, timeout=timeout)
        admin.reschedule(job, schedule)

    def run_now(
        store,
        job: str,
        *,
        wait: Duration = RUN_REQUEST_TTL_MS / 1000,
        reason: str = "",
        actor: str | None = None,
        timeout: float = DEFAULT_TIMEOUT_S,
        why: str = "",
        by: str | None = None,
    ) -> Run:
        """Ask an instance with a free worker to run a job now, even if the job is paused.

        Args:
            job: The job's name.
            wait: How long to wait for the run to start, in seconds or as a timedelta.
            reason: The reason to record in the audit log.
            actor: Who performs the action. The default is `user@host`.
            timeout: The time limit per round trip, in seconds.
            why: The earlier name of `reason`.
            by: The earlier name of `actor`.

        Returns:
            The run that this call requested, as soon as it has started. Use `get(run.job, run.slot)` to read its
            outcome later.

        Raises:
            ConfigurationError: The job is unknown.
            StoreError: The job is already running, no running instance has it, or it did not start in time. No run
                starts, unless the message says that the store failed before that was certain.
        """
        admin = ManualRuns(store, actor=by if actor is None else actor, reason=reason or why, timeout=timeout)
        return admin.run_now(job, wait)

    def rerun(
        self,
        job: str,
        slot: datetime | str | None = None,
        *,
        wait: Duration = RUN_REQUEST_TTL_MS / 1000,
        reason: str = "",
        actor: str | None = None,
        timeout: float = DEFAULT_TIMEOUT_S,
    ) -> Run:
        """Start a new manual run whose `ctx.slot` is the scheduled time of an earlier run. That run stays unchanged.

        Args:
            job: The job's name.
            slot: The slot of an ended run or of a missed one-off. The default is the most recent unsuccessful one. If
                that run is itself a rerun, the new run refers to the same original.
            wait: How long to wait for the run to start, in seconds or as a timedelta.
            reason: The reason to record in the audit log.
            actor: Who performs the action. The default is `user@host`.
            timeout: The time limit per round trip, in seconds.

        Returns:
            The new run, as soon as it has started. Its `rerun_of` is the original slot.

        Raises:
            ConfigurationError: The job is unknown, or `slot` is not a time.
            StoreError: There is no such ended run, or the new run cannot start, as for `run_now`.
        """
        return ManualRuns(self, actor=actor, reason=reason, timeout=timeout).rerun(job, slot, wait)

    def cancel(
        store,
        job: str,
        slot: datetime | str | None = None,
        *,
        reason: str = "",
        actor: str | None = None,
        timeout: float = DEFAULT_TIMEOUT_S,
        why: str = "",
        by: str | None = None,
    ) -> list[Run]:
        """Cancel a job's unfinished runs.

        Their handlers are aborted with the reason `cancelled`. The runs end as `failed` and are not taken over.

        Args:
            job: The job's name.
            slot: The slot of the run to cancel, or None for all unfinished runs.
            reason: The reason to record in the audit log.
            actor: Who performs the action. The default is `user@host`.
            timeout: The time limit per round trip, in seconds.
            why: The earlier name of `reason`.
            by: The earlier name of `actor`.

        Returns:
            The cancelled runs, as they were before the cancellation.

        Raises:
            ConfigurationError: The job is unknown, or `slot` is not a time.
        """
        admin = Cleanup(store, actor=by if actor is None else actor, reason=reason or why, timeout=timeout)
        return admin.cancel(job, slot)

    def cancel_all(
        self, *, reason: str = "", actor: str | None = None, timeout: float = DEFAULT_TIMEOUT_S
    ) -> list[Run]:
        """Cancel the unfinished runs of all jobs, and return them. The arguments are those of `cancel`."""
        return Cleanup(self, actor=actor, reason=reason, timeout=timeout).cancel_all()

    def purge(self, job: str, *, force: bool = False, timeout: float = DEFAULT_TIMEOUT_S) -> int:
        """Delete a job's ended runs. Their slots never start again.

        If no run remains and no running instance has the job, it is no longer listed. This does not delete a stored
        job; use `delete_job` for that.

        Args:
            job: The job's name.
            force: Also delete unfinished runs.
            timeout: The time limit in seconds.

        Returns:
            The number of deleted runs.
        """
        deleted = self.send_request(Purge(check_name("job", job), check_bool("force", force)), timeout)
        Cleanup(self, actor=None, reason="", timeout=timeout).unlist_if_unused(job)
        return deleted

    def purge_and_log(
        self,
        job: str,
        *,
        force: bool = False,
        reason: str = "",
        actor: str | None = None,
        timeout: float = DEFAULT_TIMEOUT_S,
    ) -> int:
        """Call `purge`, record it in the audit log with `reason` and `actor`, and return the number of deleted runs."""
        admin = Cleanup(self, actor=actor, reason=reason, timeout=timeout)
        deleted = self.purge(job, force=force, timeout=timeout)
        admin.log_deletion(job, "purge")
        return deleted

    def delete_job_and_log(
        self, name: str, *, reason: str = "", actor: str | None = None, timeout: float = DEFAULT_TIMEOUT_S
    ) -> bool:
        """Call `delete_job`, record it in the audit log with `reason` and `actor`, and return whether it existed."""
        admin = Cleanup(self, actor=actor, reason=reason, timeout=timeout)
        deleted = self.delete_job(name, timeout=timeout)
        if deleted:
            admin.log_deletion(name, "delete")
        return deleted

    # Names from earlier releases. A subclass may override either name; see `_legacy.link_renamed_members`.
    acts = StoreQueries.audit_log
    examine = diagnose
    finish_inside = LeaseOperations.finish_in_transaction
    line = returning_line(StoreClient.open_connection)
    only_looks = flag_alias("is_read_only")
    places = shards
    scattered = flag_alias("sharded")
    _begin = StoreClient._init_process_state
    _finish_inside = LeaseOperations._finish_in_transaction
    _open_line = returning_line(StoreClient._open_connection)
