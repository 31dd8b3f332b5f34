"""Extend a pause of all jobs to a job in code that the pause has missed, because the job is new or was hidden.

An instance reads the *global pause* (see `_jobs.pauses.entries`) just before it first loads a job in code. If that is
in effect, it writes the pause to the job's record, where the store enforces it and a resume of all jobs finds it.

A pause or resume of all jobs does not look for hidden jobs, because only a search through all finished jobs would find
them. So after such an action, an instance also applies the global pause to any of its loaded jobs that is hidden.

A resume can come between that read and the write, and so miss the job. The instance therefore reads the global pause
again after the write, and takes the job's pause back if the global one has ended.

The same read shows whether a restore has made the store forget a job's runs. See `doubt.plan_first_load`.
"""

from collections.abc import Container, Iterable

from leaselib._engine.core.io.outbox import Query
from leaselib._engine.core.jobs.code_jobs import CodeJob
from leaselib._engine.core.shared_state import CoreState
from leaselib._jobs.missing import doubt
from leaselib._jobs.pauses.entries import PausesByHandler, last_restore_request
from leaselib._jobs.pauses.plans import plan_following_global_pause
from leaselib._leases.formats.entries import Entry, EntryKind
from leaselib._leases.records import JobState
from leaselib._leases.requests import Change, ListEntries, UpdateJobMetadata
from leaselib.schedules import Schedule


class NewJobPause:
    """Applies the global pause to the jobs in code, before their first plan."""

    def __init__(self, core: CoreState) -> None:
        self._core = core
        self._pauses = PausesByHandler()

    def read_ahead_of(self, names: Iterable[str]) -> set[str]:
        """Return the jobs about to be loaded that the global pause can concern. If there are any, queue its query."""
        concerned = set(filter(self._unchecked_job, names))
        if concerned:
            request = ListEntries(EntryKind.HANDLER_PAUSES)
            self._core.outbox.send(Query(request, self._on_entries))
        return concerned

    def _on_entries(self, entries: list[Entry], now_ms: int) -> None:
        self._pauses = PausesByHandler(entries)

    def _unchecked_job(self, name: str) -> CodeJob | None:
        job = self._core.jobs.get(name)
        return job if isinstance(job, CodeJob) and job.must_follow_global_pause else None

    def _plan_pause(self, state: JobState, now_ms: int) -> Change | None:
        # The global pause has ended for a job that was resumed by its name.
        global_pause = self._pauses.global_pause_of(handler="", job=state.job)
        if global_pause is None:
            return None
        return plan_following_global_pause(state.facts, global_pause, self._core.store_ms(now_ms))

    def _follow_restore(self, state: JobState, schedule: Schedule) -> Change | None:
        """Return the change for a job that a restore has missed. Ask for another review if it puts work in doubt."""
        restore = self._pauses.last_restore
        if restore is None or not restore.unknown_until_ms:
            return None
        change = doubt.plan_first_load(state, schedule, restore.unknown_until_ms)
        if change is not None and change.changes.get("doubt") and restore.has_finished:
            request = last_restore_request(restore._replace(stage="unreviewed"))
            self._core.outbox.send(Query(request, purpose="ask for a review"))
        return change

    def update_record(self, state: JobState, now_ms: int, read_for: Container[str]) -> bool:
        """Make a job's record follow the global pause. Return True if that needs a write, and then a new load.

        `read_for` is what `read_ahead_of` has returned for the query that has read this state.
        """
        core, name = self._core, state.job
        job = self._unchecked_job(name)
        if job is None or state.facts.is_stored or (job.is_loaded and name not in read_for):
            return False
        change = None if job.is_loaded else self._follow_restore(state, job.schedule)
        if not job.is_loaded or state.facts.is_unlisted:
            change = change or self._plan_pause(state, now_ms)
        if change is None:
            job.must_follow_global_pause = False
            return False
        update = Query(
            UpdateJobMetadata.of(name, change.changes, change.expected),
            on_response=lambda _was_written, _now_ms: core.mark_stale([name]),
            on_error=lambda _error, failed_ms: core.reload_timers.push(name, failed_ms + core.timing.request_retry_ms),
            purpose="extend the pause of all jobs, or a restore, to a new job",
        )
        core.outbox.send(update)
        return True
