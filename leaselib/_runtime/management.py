"""The methods of `Scheduler` that manage jobs through the store."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from datetime import datetime, timedelta, tzinfo
from itertools import islice
from typing import TYPE_CHECKING, Any, TypeVar

from leaselib._config.handlers import handler_of
from leaselib._config.jobs import Job, Registration
from leaselib._config.options import StoredOptionsDict
from leaselib._config.stored import DEFAULT_RETENTION_S
from leaselib._model.metadata import schedule_override_of
from leaselib._model.requests import RUN_REQUEST_TTL_MS
from leaselib._model.views import Run
from leaselib._process import detection
from leaselib._runtime.interface import Application, Launcher
from leaselib._util.clock import from_ms, to_ms
from leaselib._util.validation import Duration, check_name, suggest_name
from leaselib.errors import ConfigurationError, StoreError
from leaselib.schedules import Schedule, parse_schedule
from leaselib.stores import RunRefusedError, Store

if TYPE_CHECKING:
    from typing_extensions import Unpack

S = TypeVar("S")

FORWARDED_RUN_TIMEOUT_S = 5.0
REQUESTED_RUN_TIMEOUT_S = 10.0
MAX_SUGGESTION_CANDIDATES = 1_000


class JobManagement:
    """The base class of `Scheduler`. None of its methods needs a started scheduler."""

    _application: Application
    _jobs: dict[str, Registration]
    _launcher: Launcher
    _tz: str | tzinfo

    @property
    def runner(self) -> str | None:
        """This instance's name, or None if it is not running."""
        runtime = self._launcher.runtime
        return None if runtime is None else runtime.runner

    @property
    def store(self) -> Store:
        """The store that holds the leases."""
        return self._launcher.store

    def run_now(self, name: str) -> str:
        """Start a run now, under the usual lease rules.

        The method asks the running instances, and waits a few seconds for one of them, if this scheduler is not
        running, all its workers are busy, or the job is a stored job.

        Args:
            name: The name of a job that is registered here, or of a stored job.

        Returns:
            The claim's outcome, such as `won` or `overlap`, or `busy` if no instance has a free worker. The method
            does not wait for the run to end.

        Raises:
            ConfigurationError: The job is unknown, or neither this scheduler nor another instance with it is running.
            StoreError: The claim failed or got no response. If it reached the store, the run may still execute.
        """
        self._launcher.start_if_pending()
        runtime = self._launcher.runtime
        if runtime is not None and name in self._jobs:
            return runtime.run_now(name, forward=lambda: self._forward_run(name, runtime.runner))
        if runtime is not None and not self._is_stored_job(name):
            self._check_job(name)
        try:
            self.store.run_now(name, wait=self._wait_s(REQUESTED_RUN_TIMEOUT_S), actor=self.runner)
        except RunRefusedError as refusal:
            if refusal.outcome != "no-instance":
                return refusal.outcome
            if runtime is None:
                cause = detection.disabled_reason() or "call start() first"
                raise ConfigurationError(f"{refusal} This scheduler is not started: {cause}.") from None
            raise ConfigurationError(str(refusal)) from None
        return "won"

    def _forward_run(self, name: str, runner: str) -> bool:
        """Ask the other instances to run a job, and return whether one started it."""
        try:
            if all(instance.name == runner for instance in self.store.instances_with_job(name)):
                return False
        except StoreError:
            return False
        with suppress(RunRefusedError):  # After any other error, a run may have started, so `busy` could be untrue.
            self.store.run_now(name, wait=self._wait_s(FORWARDED_RUN_TIMEOUT_S), actor=runner)
            return True
        return False

    def _wait_s(self, default_s: float) -> float:
        """Return a wait that is long enough for instances with this scheduler's `poll_interval` to see a request."""
        return max(default_s, 1.5 * (self._application.poll_interval_ms or 0) / 1000)

    def rerun(
        self,
        name: str,
        slot: datetime | str | None = None,
        *,
        wait: Duration = RUN_REQUEST_TTL_MS / 1000,
        reason: str = "",
        actor: str | None = None,
    ) -> Run:
        """Run a job again for the scheduled time of an earlier run, on any instance, as `Store.rerun` does.

        Args:
            name: The job's name.
            slot: The slot of the earlier run. The default is the most recent unsuccessful one.
            wait: How long to wait for the run to start, in seconds or as a timedelta.
            reason: An explanation for the audit log.
            actor: The name in the audit log. The default is this instance's name.

        Returns:
            The new run, as soon as it has started.

        Raises:
            ConfigurationError: An argument is invalid.
            StoreError: There is no such ended run, or the new run cannot start.
        """
        return self.store.rerun(name, slot, wait=wait, reason=reason, actor=actor or self.runner)

    def pause(
        self,
        name: str | None = None,
        *,
        until: datetime | timedelta | str | None = None,
        reason: str = "",
        actor: str | None = None,
        why: str = "",
    ) -> None:
        """Pause a job on all instances. Active runs continue.

        Args:
            name: The job's name, or None for all jobs.
            until: When the pause ends, as in `Store.pause`. By default it lasts until `resume()`.
            reason: An explanation for the audit log.
            actor: The name in the audit log. The default is this instance's name.
            why: An alias of `reason`.

        Raises:
            ConfigurationError: An argument is invalid.
            StoreError: The store request failed.
        """
        self.store.pause(name, until=until, reason=reason or why, actor=actor or self.runner)

    def resume(
        self,
        name: str | None = None,
        *,
        bulk_only: bool = False,
        reason: str = "",
        actor: str | None = None,
        why: str = "",
    ) -> None:
        """Resume a paused job. Slots that were due during the pause are not caught up.

        Args:
            name: The job's name, or None for all jobs.
            bulk_only: End only what a pause of all jobs has added, as in `Store.resume`.
            reason: An explanation for the audit log.
            actor: The name in the audit log. The default is this instance's name.
            why: An alias of `reason`.

        Raises:
            ConfigurationError: An argument is invalid.
            StoreError: The store request failed.
        """
        options: dict[str, Any] = {"bulk_only": bulk_only} if bulk_only else {}  # Older subclasses of Store lack it.
        self.store.resume(name, **options, reason=reason or why, actor=actor or self.runner)

    def reschedule(
        self, name: str, schedule: Schedule | None, *, reason: str = "", actor: str | None = None, why: str = ""
    ) -> None:
        """Override a job's schedule on all instances. The override survives restarts.

        Args:
            name: The job's name.
            schedule: The new schedule, or None to restore the one defined in code.
            reason: An explanation for the audit log.
            actor: The name in the audit log. The default is this instance's name.
            why: An alias of `reason`.

        Raises:
            ConfigurationError: An argument is invalid.
            StoreError: The store request failed.
        """
        self.store.reschedule(name, self._in_own_zone(schedule), reason=reason or why, actor=actor or self.runner)

    def cancel(
        self,
        name: str,
        slot: datetime | str | None = None,
        *,
        reason: str = "",
        actor: str | None = None,
        why: str = "",
    ) -> list[Run]:
        """Cancel a job's active runs on any instance, by signalling their handlers to stop.

        Args:
            name: The job's name.
            slot: Cancel only the run with this slot.
            reason: An explanation for the audit log.
            actor: The name in the audit log. The default is this instance's name.
            why: An alias of `reason`.

        Returns:
            The cancelled runs.

        Raises:
            ConfigurationError: An argument is invalid.
            StoreError: The store request failed.
        """
        return self.store.cancel(name, slot, reason=reason or why, actor=actor or self.runner)

    def put_job(
        self,
        name: str,
        handler: str,
        schedule: Schedule,
        *,
        kwargs: Mapping[str, Any] | None = None,
        retention: Duration = DEFAULT_RETENTION_S,
        connection: Any = None,
        **options: Unpack[StoredOptionsDict],
    ) -> bool:
        """Create or edit a stored job, as `Store.put_job` does. The scheduler need not be started.

        A schedule that names no time zone gets the scheduler's. If this scheduler has the handler, `kwargs` are
        checked against its parameters.

        Returns:
            False if the job already had this definition.

        Raises:
            ConfigurationError: An argument is invalid, or a job of that name is defined in code.
            StoreError: The store request failed.
        """
        if isinstance(handler, str) and handler in self._application.handlers:
            handler_of(self._application.handlers[handler].handler.func, kwargs=kwargs)
        schedule = self._in_own_zone(schedule)
        changed = self.store.put_job(
            name, handler, schedule, kwargs=kwargs, retention=retention, connection=connection, **options
        )
        if runtime := self._launcher.runtime:
            runtime.poll_stored_jobs()
        return changed

    def delete_job(self, name: str, *, connection: Any = None) -> bool:
        """Delete a stored job, as `Store.delete_job` does.

        Returns:
            False if there was no such job.

        Raises:
            ConfigurationError: The job is defined in code.
            StoreError: The store request failed.
        """
        return self.store.delete_job(name, connection=connection)

    def _in_own_zone(self, schedule: S) -> S | Schedule:
        """Give the scheduler's `tz` to a schedule that names no zone. Return any other value unchanged."""
        return schedule._with_default_zone(self._tz) if isinstance(schedule, Schedule) else schedule

    def _has_job(self, name: str) -> bool:
        return name in self._jobs

    def _check_job(self, name: str) -> None:
        if name not in self._jobs:
            candidates = list(islice(self._jobs, MAX_SUGGESTION_CANDIDATES))
            raise ConfigurationError(f"There is no job {name!r:.200}. {suggest_name(name, candidates)}")

    def _can_run(self, name: str, handler: str | None) -> bool:
        """Return whether this scheduler is running and has a job or, for a stored job, its handler."""
        is_defined = name in self._jobs if handler is None else handler in self._application.handlers
        return is_defined and self._launcher.runtime is not None

    def _is_stored_job(self, name: str) -> bool:
        state = self.store.job_states([check_name("job", name)], 0)[name]
        if isinstance(state, StoreError):
            raise state
        return "version" in state.metadata

    def _next_run_time(self, job: Job) -> datetime | None:
        state = self.store.job_states([job.name], 0)[job.name]
        if isinstance(state, StoreError):
            raise state
        after_ms = to_ms(self.store.now())
        if pause := state.to_status(after_ms).paused:
            if pause.until is None:
                return None
            after_ms = to_ms(pause.until) - 1  # A slot exactly at the end of the pause runs.
        override = schedule_override_of(state.metadata)
        schedule = job.schedule if override is None or override.schedule is None else parse_schedule(override.schedule)
        slot_ms = schedule.next_ms(after_ms)
        return None if slot_ms is None else from_ms(slot_ms)
