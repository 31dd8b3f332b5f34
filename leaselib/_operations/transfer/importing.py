"""Write a validated export to a store, in batches.

The store remembers how far it has got with each file. Merging alone would not make a second import harmless: a one-off
that has run and expired since leaves no trace, and would be created again. The store also remembers which jobs
were left out, so that the next import tries only those again.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field

from leaselib._model.metadata import EntryKind, handler_pauses, skip_invalid
from leaselib._model.records import ClaimResponse, JobState
from leaselib._model.requests import ListEntries, PutEntry, Request
from leaselib._operations.action import ALL_JOBS, Action
from leaselib._operations.results import JobErrors
from leaselib._operations.storage import JOBS_PER_QUERY
from leaselib._operations.transfer.items import HandlerItem, Item, JobItem
from leaselib._operations.transfer.merging import check_compatible, is_edited, plan_merge, run_requests
from leaselib._operations.transfer.reading import CheckedExport
from leaselib._operations.updates import Change, Result, update_jobs
from leaselib._util.batching import batched
from leaselib.errors import ConfigurationError, LeaselibError, StoreError

MAX_REMEMBERED_FILES = 1_000
MAX_REMEMBERED_LEFT_OUT = 10_000
"""If more items are left out, the next import tries everything from that point again."""
_SETTLED_OUTCOMES = ("won", "finished", "running", "interrupted", "late")
_EDITED = "This store has a different definition of it, which is kept. Its runs and its pause were imported."


class _DefinitionKeptError(ConfigurationError):
    """Reports an edited job. Nothing of it remains to be imported, so the next import does not try it again."""


@dataclass
class ImportResult:
    """What an import has done with the file's items, which are jobs and handler pauses.

    Attributes:
        imported: How many have changed the store.
        unchanged: How many the store had already.
        earlier: How many were left out because an earlier import of the same file has handled them.
        conflicts: The jobs that were left out, fully or in part, because the store has another definition.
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


@dataclass
class _Position:
    """How far the imports of a file have got. Items are numbered from 0."""

    next_number: int = 0
    left_out: set[int] = field(default_factory=set)

    @property
    def done(self) -> int:
        return self.next_number - len(self.left_out)

    def encode(self) -> str:
        return " ".join(map(str, (self.next_number, *sorted(self.left_out))))

    @classmethod
    def decode(cls, text: str) -> _Position:
        next_number, *left_out = map(int, text.split())
        return cls(next_number, set(left_out))


class Importer(Action):
    """Imports a file."""

    def run(
        self, export: CheckedExport, *, force: bool = False, progress: Callable[[int], None] | None = None
    ) -> ImportResult:
        """Import the items that no earlier import of the file has handled or, with `force`, all of them."""
        position = _Position() if force else self._position(export.digest)
        result = ImportResult(earlier=position.done)
        handled = position.done
        if handled < export.item_count:
            self._audit(self._record(ALL_JOBS, "import")._replace(selection=f"file {export.digest[:12]}"))
        remaining = (
            (number, item)
            for number, item in enumerate(export.items)
            if number >= position.next_number or number in position.left_out
        )
        for batch in batched(remaining, JOBS_PER_QUERY):
            for number, name, outcome in self._import_items(batch):
                result.add(name, outcome)
                position.next_number = max(position.next_number, number + 1)
                if isinstance(outcome, LeaselibError) and not isinstance(outcome, _DefinitionKeptError):
                    position.left_out.add(number)
                else:
                    position.left_out.discard(number)
            if len(position.left_out) <= MAX_REMEMBERED_LEFT_OUT:
                entry = PutEntry(EntryKind.IMPORTS, export.digest, position.encode(), keep=MAX_REMEMBERED_FILES)
                self._store.send_request(entry, self._timeout)
            handled += len(batch)
            if progress is not None:
                progress(handled)
        return result

    def _position(self, digest: str) -> _Position:
        entries = self._store.send_request(ListEntries(EntryKind.IMPORTS), self._timeout)
        texts = [entry.text for entry in entries if entry.name == digest]
        return next(skip_invalid(_Position.decode, texts), _Position())

    def _import_items(self, items: Sequence[tuple[int, Item]]) -> Iterator[tuple[int, str, Result]]:
        """Import numbered items, and yield the number, name and outcome of each."""
        jobs: dict[str, tuple[int, JobItem]] = {}
        for number, item in items:
            if isinstance(item, HandlerItem):
                yield number, item.name, self._import_handler(item)
                continue
            if item.name in jobs:  # Files can be joined, so a name may appear again.
                yield from self._import_jobs(jobs)
                jobs = {}
            jobs[item.name] = number, item
        yield from self._import_jobs(jobs)

    def _import_handler(self, item: HandlerItem) -> bool:
        entries = self._store.send_request(ListEntries(EntryKind.HANDLER_PAUSES), self._timeout)
        current = handler_pauses(entries).get(item.name)
        if current is not None and current.since_ms >= item.pause.since_ms:
            return False
        self._store.send_request(PutEntry(EntryKind.HANDLER_PAUSES, item.name, item.pause.encode()), self._timeout)
        return True

    def _import_jobs(self, jobs: dict[str, tuple[int, JobItem]]) -> Iterator[tuple[int, str, Result]]:
        """Record the runs first, so that a running instance never sees a job without its finished slots."""
        recorded = self._record_runs([job for _, job in jobs.values() if job.runs])
        failed = {name: error for name, error in recorded.items() if isinstance(error, LeaselibError)}
        edited: set[str] = set()

        def plan(state: JobState, now_ms: int) -> Change | None:
            _, job = jobs[state.job]
            if is_edited(job, state):
                edited.add(job.name)
            return plan_merge(job, state, now_ms)

        plans = {name: plan for name in jobs if name not in failed}
        for name, outcome in (update_jobs(self._store, plans, timeout=self._timeout) | failed).items():
            if name in edited and not isinstance(outcome, LeaselibError):
                yield jobs[name][0], name, _DefinitionKeptError(_EDITED)
            else:
                yield jobs[name][0], name, outcome or name in recorded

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
    return run_requests(job, state)


def _refusal(response: object) -> StoreError | None:
    """Return an error unless the response shows that the store will refuse to run the slot again."""
    if not isinstance(response, ClaimResponse) or response.outcome in _SETTLED_OUTCOMES:
        return None
    if response.outcome == "early":
        return StoreError("Its last run is in the future by this store's clock. Check the clocks of both stores.")
    return StoreError(f"The store refused to record its last run ({response.outcome}), because the job is in use.")
