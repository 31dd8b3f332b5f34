"""Polls for the jobs that have run requests."""

from leaselib._engine.core.polls import InstancePoll
from leaselib._engine.core.shared_state import CoreState
from leaselib._leases.requests import FindJobs, FoundJobs

PAGE_SIZE = 500
IDLE_PAGE_DELAY_MS = 500
"""The delay between the pages of a long queue of requests while threads are free."""


class RunRequestPoll(InstancePoll[FoundJobs]):
    """Loads one page of the jobs with run requests per round.

    A caller that waits for its run also writes to the audit log, so `fleet.actions` finds such a request too.
    """

    purpose = "look for run requests"

    def __init__(self, core: CoreState, interval_ms: int) -> None:
        super().__init__(core, interval_ms)
        self._offset = 0
        self._is_long_queue = False

    def next_delay_ms(self) -> int:
        """Return a short delay while a long queue is read and threads are free, and otherwise only a fallback.

        Normally, `fleet.actions` starts a round of this poll with each of its own, so that both share a batch.
        """
        has_room = self._is_long_queue and self._core.capacity.free
        return IDLE_PAGE_DELAY_MS if has_room else 2 * self._interval_ms

    def build(self, now_ms: int) -> FindJobs | None:
        return None if self._core.stopping else FindJobs("requested", offset=self._offset, limit=PAGE_SIZE)

    def on_response(self, response: FoundJobs, sent_ms: int, now_ms: int) -> None:
        is_full = len(response.jobs) == PAGE_SIZE
        self._is_long_queue = is_full or self._offset > 0
        self._offset = self._offset + PAGE_SIZE if is_full else 0
        self.schedule_next(now_ms)
        for _, name in response.jobs:
            job = self._core.jobs.get(name)
            has_claims = job is not None and bool(job.run_requests)
            if has_claims and self._is_long_queue:
                continue  # The pages of a long queue follow each other quickly, so load only the jobs without claims.
            self._core.load_job(name)
