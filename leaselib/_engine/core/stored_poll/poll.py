"""Decide when an instance asks the store about stored jobs, which it keeps in memory only while they have work.

The instance periodically sends a batch of queries, which is called a *round*. It asks for the due jobs, the paused
handlers and the jobs with a dead run. If needed, it also asks for the running jobs. After the store's clock was set
back, the next rounds also load the waiting jobs to correct their due times. See `setback`.

A *scan* loads about as many due jobs of one handler as can start soon. If more are due, it continues between rounds.
A job that has just been enqueued gets a scan of its handler between rounds too.

`io.recurring` documents the methods that have no docstring here.
"""

from leaselib._engine.core.polls import InstancePoll
from leaselib._engine.core.shared_state import CoreState
from leaselib._engine.core.state.job import LoadedJob
from leaselib._engine.core.stored_poll.due_jobs import DueJobs
from leaselib._engine.core.stored_poll.setback import SetbackPass
from leaselib._engine.core.stored_poll.unfinished_jobs import AbandonedJobs, RunningJobs
from leaselib._engine.core.timing import Timing
from leaselib._leases.requests import FindJobs, FoundJobs

_DEFAULT_INTERVAL_MS = Timing.stored_poll_interval_ms


class StoredJobPoll(InstancePoll[FoundJobs]):
    """Sends rounds at most about a heartbeat apart, as a takeover must start within two heartbeats of a lease's end.

    `start_round` has the other modules queue their queries. This object is itself the round's last request, which asks
    for the jobs with a dead run. Its response ends the round.
    """

    purpose = "look for stored jobs to take over"

    def __init__(self, core: CoreState) -> None:
        super().__init__(core, core.timing.stored_poll_interval_ms)
        self._due = DueJobs(core)
        self._running = RunningJobs(core)
        self._abandoned = AbandonedJobs(core)
        self._setback_pass = SetbackPass(core)
        self._started_late = False
        core.on_stored_jobs_changed = self.bring_forward
        core.on_setback = self._setback_pass.begin

    # When a round starts

    def job_added(self, job: LoadedJob) -> None:
        """Shorten the interval to a stored job's heartbeat. Jobs in code (`stays_loaded`) have their own scan."""
        super().job_added(job)
        if not job.stays_loaded and job.options.heartbeat_ms < self._interval_ms:
            self._interval_ms = job.options.heartbeat_ms
            self.bring_forward(self._interval_ms)

    def first_delay_ms(self) -> int:
        return 0

    def next_delay_ms(self) -> int:
        return self._core.jittered_ms(self._round_ms())

    def _round_ms(self) -> int:
        """Return the time between rounds: the poll interval, or the shortest heartbeat of any job or handler."""
        return min([self._interval_ms, *(handler.options.heartbeat_ms for handler in self._core.handlers.values())])

    def due_ms(self, now_ms: int) -> int | None:
        if not self._core.handlers:
            return None
        return now_ms if self._core.enqueued or self._due.scans_to_continue() else super().due_ms(now_ms)

    def tick(self, now_ms: int) -> None:
        if self._core.handlers:
            super().tick(now_ms)
            self._due.scan_between_rounds(now_ms)

    # What a round asks

    def start_round(self, late_ms: int, now_ms: int) -> None:
        self._started_late = late_ms > self._interval_ms
        self._abandoned.allow_for_suspension(self._core.health.main.overslept_ms(late_ms, now_ms))
        self._due.start_round(now_ms)
        if self._may_have_missed_running_jobs():
            self._running.read()
        self._setback_pass.step()
        super().start_round(late_ms, now_ms)

    def _may_have_missed_running_jobs(self) -> bool:
        """Return whether a job may be running that this instance has never loaded.

        The instance must load such a job to learn its heartbeat, because a short one requires more frequent rounds.
        A round normally loads each job before it starts. But the job may have started before this instance did, or
        between two rounds that are further apart than the default.
        """
        return not self._running.were_read or self._round_ms() > _DEFAULT_INTERVAL_MS

    def build(self, now_ms: int) -> FindJobs | None:
        return None if self._core.stopping else self._abandoned.next_page()

    def on_response(self, response: FoundJobs, sent_ms: int, now_ms: int) -> None:
        self.schedule_next(now_ms)
        was_delayed = self._started_late or now_ms - sent_ms > self._interval_ms
        if not was_delayed:
            self._abandoned.load(response)
            return
        # Either the store is slow, or this process was suspended, perhaps with the runners on its machine. Those
        # runners may be alive, so give them one heartbeat to renew their leases before a takeover.
        heartbeat_ms = min(handler.options.heartbeat_ms for handler in self._core.handlers.values())
        self._abandoned.load_if_still_dead(response, heartbeat_ms, now_ms)
