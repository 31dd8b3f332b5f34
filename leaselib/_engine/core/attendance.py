"""Track since when some instance has been available to run a job, to tell downtime from a wait for a thread.

A job is *attended* while an instance that has the job is awake and does not know the store to be down. Interruptions
shorter than `DOWNTIME_MS` do not count. A slot that is an hour old has been missed if the job was unattended for that
hour. If the job was attended, the slot may still be waiting for a thread, or for the end of its jitter.

Each instance periodically writes a *presence report* to the store. The report says since when each *source* has been
attended, where a source is one handler's stored jobs, or all jobs in code. A new instance inherits those times.
Suppose that instance A has had a handler since 08:00, and that B replaces A at 09:30. B then counts the handler's jobs
as attended since 08:00, so it does not treat a slot of 09:00 as missed during downtime.
"""

from collections.abc import Iterable, Mapping

from leaselib._engine.core.state.capacity import CODE_SOURCE
from leaselib._jobs.definitions import registry
from leaselib._leases.formats.decoding import skip_invalid
from leaselib._leases.formats.entries import Entry
from leaselib._leases.formats.presence import InstanceInfo
from leaselib._leases.records import JobState, RunRecord

DOWNTIME_MS = 300_000
"""A shorter interruption is not downtime. It loses no slot under the default `catch_up` either."""


class Attendance:
    """What one instance knows about attendance. All times are on the store's clock.

    What it knows about other instances is a snapshot. Their reports are read when this instance starts, and again only
    after downtime, which counts as a new start. Any of them may have stopped or died since.

    Attributes:
        since_ms: When this instance started, or came back from downtime.
        needs_reports: Whether to read the other instances' reports, because this one is new or has been away.
    """

    def __init__(self) -> None:
        self.needs_reports = True
        self.since_ms = 0
        self._attended_until_ms: int | None = None
        self._recent_at_start: list[InstanceInfo] = []  # The other instances that were running, or had been recently.
        self._running_at_start: list[InstanceInfo] = []  # Those of them that were running.
        self._watch_start_times: dict[str, int] = {}
        self._due_code_since_ms: int | None = None  # Since when all jobs in code that were already due were attended.

    def note_time(self, store_ms: int) -> None:
        """Treat this instance as newly started if it has been suspended or cut off for `DOWNTIME_MS` or longer."""
        if self._attended_until_ms is None or abs(store_ms - self._attended_until_ms) >= DOWNTIME_MS:
            self.since_ms = store_ms
            self._recent_at_start = []
            self._running_at_start = []
            self._due_code_since_ms = None
            self.needs_reports = True

    def mark_attended(self, store_ms: int) -> None:
        """Record that this instance can run jobs now: its process is awake, and the store is not known to be down."""
        self.note_time(store_ms)
        self._attended_until_ms = store_ms

    def skip_to(self, store_ms: int) -> None:
        """Count the time that a simulation skips as attended."""
        self._attended_until_ms = store_ms

    def learn(self, entries: Iterable[Entry], own_key: str, store_ms: int) -> None:
        """Remember the presence reports of the instances that are running, or were until recently."""
        reports = skip_invalid(lambda entry: (InstanceInfo.decode(entry), entry.at_ms), entries)
        self._recent_at_start = []
        self._running_at_start = []
        for report, seen_ms in reports:
            if report.key == own_key:
                continue
            is_running = report.is_alive(seen_ms, store_ms)
            if is_running:
                self._running_at_start.append(report)
            if is_running or store_ms - seen_ms < DOWNTIME_MS:
                self._recent_at_start.append(report)
        self.needs_reports = False

    def saw_other_backup_at_start(self, source: str, run: RunRecord) -> bool:
        """Return whether, when this instance started, another instance was running that might take over `run`."""
        # Exclude the run's own runners, because a crashed instance still counts as running for a while.
        runners = {run.runner, *(attempt.runner for attempt in run.past)}
        for other in self._running_at_start:
            if source == CODE_SOURCE:
                has_source = other.job_count != 0  # None means that its report does not say.
            else:
                has_source = source in other.handlers
            if has_source and other.name not in runners:
                return True
        return False

    def saw_schedule_at_start(self, state: JobState, schedule_text: str) -> bool:
        """Return whether, when this instance started, another running instance had the job with `schedule_text`.

        After a deploy has changed the job's schedule, such an instance may still start a slot of the old schedule.
        """
        registrations = registry.registrations_of(state.metadata)
        for other in self._running_at_start:
            registration = registry.registration_of(other, registrations)
            if registration is not None and registration.fields()["schedule"] == schedule_text:
                return True
        return False

    def watching_since_ms(self, source: str, store_ms: int) -> int:
        """Return since when this instance has had a source. That is the time of the first call for the source."""
        since_ms = self._watch_start_times[source] = min(self._watch_start_times.get(source, store_ms), store_ms)
        return since_ms

    def of_handler(self, handler: str, store_ms: int) -> int:
        """Return since when a handler's jobs have been attended."""
        return self._earliest(self.watching_since_ms(handler, store_ms), handler, self._recent_at_start)

    def of_code_job(self, state: JobState, watching_since_ms: int) -> int:
        """Return since when a job in code has been attended."""
        with_job = []
        if self._recent_at_start:
            registrations = registry.registrations_of(state.metadata)
            with_job = [other for other in self._recent_at_start if registry.registration_of(other, registrations)]
        return self._earliest(watching_since_ms, CODE_SOURCE, with_job)

    def pass_on(self, state: JobState, store_ms: int) -> None:
        """If a newly loaded job in code is already due, remember since when it has been attended.

        `report` publishes that time, so that a later instance can tell that the due slot was not missed.
        """
        if state.facts.due_ms is not None and state.facts.due_ms <= store_ms:
            # The report has one time for all jobs in code. Keep the latest, which holds for every due job.
            self._due_code_since_ms = max(self._due_code_since_ms or 0, self.of_code_job(state, store_ms))

    def _earliest(self, watching_since_ms: int, source: str, others: Iterable[InstanceInfo]) -> int:
        own_ms = max(self.since_ms, watching_since_ms)
        return min([own_ms, *(other.attended_since_ms.get(source, own_ms) for other in others)])

    def report(self, handlers: Iterable[str]) -> Mapping[str, int]:
        """Return since when each source has been attended, for this instance's presence report."""
        store_ms = self._attended_until_ms
        if store_ms is None:
            return {}
        # For the jobs in code, use this instance's start, unless `pass_on` has found an earlier time.
        code_ms = min(self.since_ms, self._due_code_since_ms or self.since_ms)
        return {CODE_SOURCE: code_ms} | {handler: self.of_handler(handler, store_ms) for handler in handlers}
