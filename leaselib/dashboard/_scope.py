"""Say which jobs a list shows, so that its buttons, their plan and the progress page all mean the same jobs.

A `JobScope` travels from page to page in the fields of forms and URLs. Only this module turns it into a `Selection`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple

from leaselib._leases.metadata import LOST_REASONS
from leaselib._leases.records import JobState
from leaselib._leases.requests import GetRun
from leaselib._monitoring.failures import common_error, is_in_group, read_failure
from leaselib._monitoring.search_terms import name_matches
from leaselib._operations.selection import SelectedState, Selection
from leaselib.stores import DEFAULT_TIMEOUT_S, Store


class JobScope(NamedTuple):
    """The jobs with missing work that meet all the given conditions.

    Attributes:
        job: The name of a single job.
        handler: The handler of stored jobs.
        search: The text of a search by name.
        cause: The key of a row of failures. The scope then has only failed jobs.
        only_lost: Whether the jobs must have lost slots.
    """

    job: str = ""
    handler: str = ""
    search: str = ""
    cause: str = ""
    only_lost: bool = False

    @classmethod
    def parse(cls, fields: Mapping[str, str], job: str) -> JobScope:
        """Read the fields of a URL or a form. `job` is empty for many jobs."""
        return cls(job, fields.get("handler", ""), fields.get("q", ""), fields.get("cause", ""), "lost" in fields)

    def fields(self) -> dict[str, object]:
        """Return the fields that `parse` reads."""
        fields = {"handler": self.handler, "q": self.search, "cause": self.cause, "lost": int(self.only_lost)}
        return {name: value for name, value in fields.items() if value}

    def selection(self, store: Store) -> Selection:
        """Select the jobs that the list shows now."""
        state: SelectedState = "missing"
        if self.only_lost:
            state = "lost"
        elif self.cause:
            state = "failed"
        return self._select(state, lambda job: not self.cause or self._has_cause(job, _read_error(store, job)))

    def selection_since(self, store: Store, since_ms: int, known_jobs: Iterable[str]) -> Selection:
        """Select the jobs that the list showed when a repair began at `since_ms`, if they still have missing work.

        The repair changes what the list shows. For example, a job leaves its row of failures if its rerun fails with
        another error. `known_jobs` are some of the repair's jobs, which are selected whatever has happened to them.
        """
        known = set(known_jobs)

        def was_listed(job: JobState) -> bool:
            if job.job in known:
                return True
            if self.only_lost:
                return bool(job.facts.lost_ranges) or _is_rerunning_after_a_loss(job)
            return not self.cause or self._has_cause(job, _read_error(store, job, since_ms))

        return self._select("missing", was_listed)

    def shared_error(self, store: Store, jobs: Iterable[JobState], since_ms: int) -> str:
        """Return the error of the scope's row of failures, as some of its jobs have it. It is empty without a row."""
        if not self.cause:
            return ""
        errors = []
        for job in jobs:
            error = _read_error(store, job, since_ms)
            if self._has_cause(job, error):
                errors.append(error)
        return common_error(errors)

    def _select(self, state: SelectedState, condition: Callable[[JobState], bool]) -> Selection:
        label = ""
        if self.job:
            label = f"job {self.job}"
        elif self.search:
            label = f"name contains {self.search!r:.100}"
        return Selection(
            state=state,
            names=[self.job] if self.job else None,
            handler=self.handler or None,
            where=lambda job: name_matches(job.job, self.search) and condition(job),
            label=label,
        )

    def _has_cause(self, job: JobState, error: str) -> bool:
        return is_in_group(self.cause, job.facts.handler, error)


def _read_error(store: Store, job: JobState, before_ms: int = 0) -> str:
    """Return the error under which the page of failures lists a job. With `before_ms`, disregard the later runs."""
    if before_ms and job.newest is not None and job.newest.slot_ms >= before_ms:
        earlier = [slot_ms for slot_ms in job.facts.failure_slots if slot_ms < before_ms]
        last_failure = store.send_request(GetRun(job.job, earlier[-1]), DEFAULT_TIMEOUT_S) if earlier else None
        job = job._replace(newest=last_failure, metadata={**job.metadata, "failures": earlier})
    return read_failure(store, job, DEFAULT_TIMEOUT_S).error


def _is_rerunning_after_a_loss(job: JobState) -> bool:
    """Return whether a job has lost a slot and has reruns. Those of its failed slots can outlast that of the loss."""
    skip = job.facts.last_skip
    return skip is not None and skip.reason in LOST_REASONS and bool(job.facts.run_requests)
