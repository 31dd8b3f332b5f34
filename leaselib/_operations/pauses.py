"""Pause and resume jobs. A pause applies at once, because the store checks it in every claim."""

from __future__ import annotations

from collections.abc import Callable
from datetime import datetime, timedelta

from leaselib._model.metadata import Pause
from leaselib._model.requests import UpdateJobMetadata
from leaselib._operations.action import Action
from leaselib._operations.bulk import BulkActions, BulkResult
from leaselib._operations.pause_plans import BULK_KEY, future_ms, plan_resume
from leaselib._operations.selection import Selection
from leaselib._operations.updates import update_job


class Pauses(Action):
    """Pauses and resumes one job or all jobs."""

    def pause(self, job: str | None, until: datetime | timedelta | str | None) -> list[str]:
        if job is None:
            return self._in_bulk("pause", lambda bulk: bulk.pause(Selection(), until), list_unchanged=True)
        now_ms = self._now_ms()
        until_ms = None if until is None else future_ms(until, now_ms)
        pause = Pause(until_ms=until_ms, since_ms=now_ms, actor=self._actor, reason=self._reason)
        self._check_known(job)
        self._store.send_request(UpdateJobMetadata.of(job, {"paused": list(pause), BULK_KEY: None}), self._timeout)
        self._audit(self._record(job, "pause")._replace(until_ms=until_ms))
        return [job]

    def resume(self, job: str | None, *, bulk_only: bool) -> list[str]:
        if job is None:
            return self._in_bulk("resume", lambda bulk: bulk.resume(Selection(), bulk_only=bulk_only))
        self._check_known(job)
        now_ms = self._now_ms()
        ended = Pause(until_ms=now_ms, since_ms=now_ms, actor=self._actor, reason=self._reason)
        if not update_job(
            self._store,
            job,
            lambda state, _: plan_resume(state.metadata, ended, bulk_only=bulk_only),
            timeout=self._timeout,
        ):
            return []
        self._audit(self._record(job, "resume"))
        return [job]

    def _in_bulk(
        self, action: str, perform: Callable[[BulkActions], BulkResult], *, list_unchanged: bool = False
    ) -> list[str]:
        """Perform a bulk action, and return the sorted names of its jobs."""
        names: set[str] = set()

        def collect(job: str, changed: bool | None) -> None:
            if changed or (list_unchanged and changed is not None):
                names.add(job)

        bulk = BulkActions(self._store, actor=self._actor, reason=self._reason, timeout=self._timeout, observer=collect)
        perform(bulk).raise_errors(action)
        return sorted(names)
