"""The part of `Store` that exposes the lease operations directly."""

from __future__ import annotations

from datetime import datetime
from typing import Any, TypeVar, get_args

from leaselib._model.checkpoints import check_checkpoint
from leaselib._model.enums import FinishStatus, Overlap, Reason
from leaselib._model.records import ClaimRequest, ClaimResponse
from leaselib._model.requests import Finish, Heartbeat, Release, Request
from leaselib._util.validation import check_choice, check_int, check_name, duration_ms
from leaselib.errors import ConfigurationError
from leaselib.stores._client import DEFAULT_TIMEOUT_S, StoreClient
from leaselib.stores._validation import check_slot

T = TypeVar("T")


class LeaseOperations(StoreClient):
    """The operations that start, renew and end a run. See `Store` for timeouts and errors."""

    def claim(
        self,
        job: str,
        slot: datetime,
        token: str,
        runner: str,
        *,
        lease: float = 30.0,
        max_attempts: int = 3,
        overlap: Overlap = "skip",
        max_late: float = 60.0,
        keep: float | None = None,
        history_size: int = 100,
        reason: Reason = "scheduled",
        takeover_of: int | None = None,
        local: str | None = None,
        schedule: str | None = None,
        timeout: float = DEFAULT_TIMEOUT_S,
    ) -> ClaimResponse:
        """Try to start a run or its next attempt.

        Args:
            job: The job's name.
            slot: The time at which the run is due, as an aware datetime.
            token: A new random value for each attempt. Reuse it only to resend the same claim.
            runner: The name of the claiming instance.
            lease: The lease duration in seconds.
            max_attempts: How often the run may start, not counting hand-overs.
            overlap: `skip` refuses the claim while another run of the job has a live lease. `allow` permits it.
            max_late: How many seconds after its slot a new run may start. The store adds a tolerance of 10 seconds.
            keep: The largest `max_late` of any claim for this job. Younger runs are not trimmed.
            history_size: The number of ended runs to keep.
            reason: The reason to record for a first attempt.
            takeover_of: The number of the attempt to take over, or None to claim a new run.
            local: The slot's local time and zone, such as `2026-01-31T06:00:00 Europe/Paris`. The job runs once per
                local time, even if instances have different time zone data.
            schedule: The `Schedule.describe()` text of the slot's schedule. It must match any schedule override.
            timeout: The time limit in seconds.

        Returns:
            The store's decision. The caller holds the run if its `outcome` is `won`.
        """
        max_late_ms = duration_ms("max_late", max_late, min_ms=0)
        keep_ms = max_late_ms
        if keep is not None:
            keep_ms = max(max_late_ms, duration_ms("keep", keep, min_ms=0))
        request = ClaimRequest(
            job=check_name("job", job),
            slot_ms=check_slot(slot),
            token=check_name("token", token),
            runner=check_name("runner", runner),
            lease_ms=duration_ms("lease", lease, min_ms=1),
            max_attempts=check_int("max_attempts", max_attempts, minimum=1),
            overlap=check_choice("overlap", overlap, get_args(Overlap)),
            max_late_ms=max_late_ms,
            keep_ms=keep_ms,
            history_size=check_int("history_size", history_size, minimum=0),
            reason=check_choice("reason", reason, get_args(Reason)),
            takeover_of=None if takeover_of is None else check_int("takeover_of", takeover_of, minimum=0),
            local=None if local is None else check_name("local", local),
            schedule=schedule,
        )
        return self.send_request(request, timeout)

    def heartbeat(
        self,
        job: str,
        slot: datetime,
        token: str,
        lease: float,
        checkpoint: str | None = None,
        *,
        timeout: float = DEFAULT_TIMEOUT_S,
    ) -> bool:
        """Renew a lease. An expired lease can be renewed until another attempt takes the run over.

        Args:
            job: The job's name.
            slot: The run's slot.
            token: The attempt's token.
            lease: The number of seconds from now until the lease ends.
            checkpoint: JSON text to save, or None to keep the stored checkpoint.
            timeout: The time limit in seconds.

        Returns:
            True if the lease was renewed, False if the attempt no longer holds the run.
        """
        request = Heartbeat(
            job=check_name("job", job),
            slot_ms=check_slot(slot),
            token=token,
            lease_ms=duration_ms("lease", lease, min_ms=1),
            checkpoint=check_checkpoint(checkpoint),
        )
        return self.send_request(request, timeout).renewed

    def finish(
        self,
        job: str,
        slot: datetime,
        token: str,
        status: FinishStatus,
        error: str | None = None,
        *,
        timeout: float = DEFAULT_TIMEOUT_S,
    ) -> bool:
        """End a run.

        Args:
            job: The job's name.
            slot: The run's slot.
            token: The attempt's token.
            status: `success` or `failed`.
            error: The error text, which is truncated to 4 KiB.
            timeout: The time limit in seconds.

        Returns:
            True if this call or an identical earlier one ended the run, False if the attempt no longer holds it.
        """
        request = Finish(
            job=check_name("job", job),
            slot_ms=check_slot(slot),
            token=token,
            status=check_choice("status", status, get_args(FinishStatus)),
            error=error,
        )
        return self.send_request(request, timeout)

    def release(
        self, job: str, slot: datetime, token: str, checkpoint: str | None = None, *, timeout: float = DEFAULT_TIMEOUT_S
    ) -> bool:
        """End a lease now to hand the run over. The attempt does not count against `max_attempts`.

        Args:
            job: The job's name.
            slot: The run's slot.
            token: The attempt's token.
            checkpoint: JSON text to save, or None to keep the stored checkpoint.
            timeout: The time limit in seconds.

        Returns:
            True if this call or an identical earlier one released the run, False if the attempt no longer holds it.
        """
        request = Release(
            job=check_name("job", job), slot_ms=check_slot(slot), token=token, checkpoint=check_checkpoint(checkpoint)
        )
        return self.send_request(request, timeout)

    def confirm(self, connection: Any, job: str, slot: datetime, token: str) -> bool:
        """Check that an attempt holds its run, and prevent a takeover until the caller's transaction ends.

        Args:
            connection: A connection to the store's database with an open transaction.
            job: The job's name.
            slot: The run's slot.
            token: The attempt's token.

        Returns:
            Whether the attempt holds the run. Roll back if it does not.

        Raises:
            ConfigurationError: The connection is unsuitable, or the store does not support transactions.
        """
        return self._confirm(connection, check_name("job", job), check_slot(slot), token)

    def finish_in_transaction(self, connection: Any, job: str, slot: datetime, token: str) -> bool:
        """Record a run's success as part of the caller's transaction.

        Args:
            connection: A connection to the store's database with an open transaction.
            job: The job's name.
            slot: The run's slot.
            token: The attempt's token.

        Returns:
            Whether the success was recorded. Roll back if it was not.

        Raises:
            ConfigurationError: The connection is unsuitable, or the store does not support transactions.
        """
        return self._finish_in_transaction(connection, check_name("job", job), check_slot(slot), token)

    def _confirm(self, connection: Any, job: str, slot_ms: int, token: str) -> bool:  # noqa: ARG002
        """Implement `confirm` in a store that supports transactions."""
        raise self._transactions_unsupported()

    def _finish_in_transaction(self, connection: Any, job: str, slot_ms: int, token: str) -> bool:  # noqa: ARG002
        """Implement `finish_in_transaction` in a store that supports transactions."""
        raise self._transactions_unsupported()

    def _send_in_transaction(self, connection: Any, request: Request[T]) -> T:  # noqa: ARG002
        """Execute a request on the caller's connection, so that it commits or rolls back with their transaction.

        The request is a `Ping`, `GetJobStates`, `UpdateJobMetadata` or `PutEntry`. In autocommit mode it commits at
        once. Errors of the caller's database driver are raised unchanged.
        """
        raise ConfigurationError(
            f"{type(self).__name__} cannot take part in a transaction. Omit connection=, or use PostgresStore or "
            "SQLiteStore."
        )

    def _transactions_unsupported(self) -> ConfigurationError:
        return ConfigurationError(
            f"{type(self).__name__} cannot take part in a transaction, which ctx.confirm and ctx.finish require. "
            "Use PostgresStore or SQLiteStore, or protect your writes with ctx.fence."
        )
