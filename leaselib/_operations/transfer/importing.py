"""Write a validated export to a store, in batches.

The store remembers how far it has got with each file. Merging alone would not make a second import harmless: a one-off
that has run and expired since leaves no trace, and would be created again.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import islice

from leaselib._model.metadata import EntryKind, handler_pauses
from leaselib._model.records import ClaimResponse, JobState
from leaselib._model.requests import ListEntries, PutEntry, Request
from leaselib._operations.action import ALL_JOBS, Action
from leaselib._operations.results import JobErrors
from leaselib._operations.storage import JOBS_PER_QUERY, batched
from leaselib._operations.transfer.items import HandlerItem, JobItem
from leaselib._operations.transfer.merging import check_compatible, plan_merge, run_requests
from leaselib._operations.transfer.reading import CheckedExport
from leaselib._operations.updates import update_jobs
from leaselib.errors import ConfigurationError, LeaselibError, StoreError

MAX_REMEMBERED_FILES = 1_000


@dataclass
class ImportResult:
    """What an import has done with the file's items, which are jobs and handler pauses.

    Attributes:
        imported: How many have changed the store.
        unchanged: How many the store had already.
        earlier: How many were left out because an earlier import of the same file has handled them.
        conflicts: The jobs that were left out because the store has a different job of that name.
        errors: The jobs that could not be read or written.
    """

    imported: int = 0
    unchanged: int = 0
    earlier: int = 0
    conflicts: JobErrors = field(default_factory=JobErrors)
    errors: JobErrors = field(default_factory=JobErrors)

    def add(self, name: str, outcome: bool | LeaselibError) -> None:
        """Count whether an item has changed the store, or why it was left out."""
        if isinstance(outcome, LeaselibError):
            (self.conflicts if isinstance(outcome, ConfigurationError) else self.errors).add(name, outcome)
        else:
            self.imported += outcome
            self.unchanged += not outcome


class Importer(Action):
    """Imports a file."""

    def run(
        self, export: CheckedExport, *, force: bool = False, progress: Callable[[int], None] | None = None
    ) -> ImportResult:
        """Import the items that no earlier import of the file has handled or, with `force`, all of them."""
        done = 0 if force else self._position(export.digest)
        result = ImportResult(earlier=done)
        if done < export.item_count:
            self._audit(self._record(ALL_JOBS, "import")._replace(selection=f"file {export.digest[:12]}"))
        for items in batched(islice(export.items, done, None), JOBS_PER_QUERY):
            jobs: dict[str, JobItem] = {}
            for item in items:
                if isinstance(item, HandlerItem):
                    result.add(item.name, self._import_handler(item))
                    continue
                if item.name in jobs:  # Files can be joined, so a name may appear again.
                    self._import_jobs(jobs, result)
                    jobs = {}
                jobs[item.name] = item
            self._import_jobs(jobs, result)
            done += len(items)
            if not result.errors.count:  # Otherwise the next import must try those jobs again.
                position = PutEntry(EntryKind.IMPORTS, export.digest, str(done), keep=MAX_REMEMBERED_FILES)
                self._store.send_request(position, self._timeout)
            if progress is not None:
                progress(done)
        return result

    def _position(self, digest: str) -> int:
        entries = self._store.send_request(ListEntries(EntryKind.IMPORTS), self._timeout)
        return next((int(entry.text) for entry in entries if entry.name == digest and entry.text.isdecimal()), 0)

    def _import_handler(self, item: HandlerItem) -> bool:
        entries = self._store.send_request(ListEntries(EntryKind.HANDLER_PAUSES), self._timeout)
        current = handler_pauses(entries).get(item.name)
        if current is not None and current.since_ms >= item.pause.since_ms:
            return False
        self._store.send_request(PutEntry(EntryKind.HANDLER_PAUSES, item.name, item.pause.encode()), self._timeout)
        return True

    def _import_jobs(self, jobs: dict[str, JobItem], result: ImportResult) -> None:
        """Record the runs first, so that a running instance never sees a job without its finished slots."""
        recorded = self._record_runs([job for job in jobs.values() if job.runs])
        failed = {name: error for name, error in recorded.items() if isinstance(error, LeaselibError)}
        plans = {name: partial(plan_merge, job) for name, job in jobs.items() if name not in failed}
        for name, outcome in (update_jobs(self._store, plans, timeout=self._timeout) | failed).items():
            result.add(name, outcome or name in recorded)

    def _record_runs(self, jobs: Sequence[JobItem]) -> dict[str, bool | LeaselibError]:
        """Return True for each job that lacked a run, or its error."""
        outcomes: dict[str, bool | LeaselibError] = {}
        requests: list[tuple[str, Request[object]]] = []
        states = self._store.job_states([job.name for job in jobs], 1, self._timeout)
        for job in jobs:
            try:
                requests += [(job.name, request) for request in _requests_for(job, states[job.name])]
            except LeaselibError as error:
                outcomes[job.name] = error
        # One batch claims and ends each run, so that an interrupted import does not leave it running.
        responses = self._store.send_batch([request for _, request in requests], self._timeout)
        for (name, _), response in zip(requests, responses, strict=True):
            if isinstance(response, StoreError) and response.job is None:
                raise response
            if outcomes.get(name, True) is True:
                outcomes[name] = response if isinstance(response, StoreError) else _refusal(response) or True
        return outcomes


def _requests_for(job: JobItem, state: JobState | StoreError) -> list[Request[object]]:
    if isinstance(state, StoreError):
        raise state
    check_compatible(job, state)
    pairs = run_requests(job, state)
    # All claims come first, because a released run would make the store refuse the later ones.
    return [*(claim for claim, _ in pairs), *(end for _, end in pairs)]


def _refusal(response: object) -> StoreError | None:
    """Return an error unless the response shows that the store will refuse to run the slot again."""
    if not isinstance(response, ClaimResponse) or response.outcome in ("won", "finished", "running", "late"):
        return None
    if response.outcome == "early":
        return StoreError("Its last run is in the future by this store's clock. Check the clocks of both stores.")
    return StoreError(f"The store refused to record its last run ({response.outcome}), because the job is in use.")
