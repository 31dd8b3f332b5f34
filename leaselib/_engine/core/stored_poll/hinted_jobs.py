"""Decide which dedicated worker looks for a hinted job. `_leases.formats.hints` explains hints.

Every worker gets every hint, but only one can start the job. So each ranks the workers that have the handler by a
digest of the hint and the worker, which gives the same order everywhere. The first looks for the job at once. The
second looks a moment later, in case the first has died or has no free thread. The others look after a second, for which
their next poll normally suffices.

The workers know each other from their presence reports. If their lists differ, two may look at once, or none.
"""

from collections import Counter
from collections.abc import Iterable
from functools import partial

from leaselib._engine.core.io.outbox import Query
from leaselib._engine.core.io.timers import TimerQueue
from leaselib._engine.core.jobs.prompt_starts import end_jitter
from leaselib._engine.core.shared_state import CoreState
from leaselib._jobs.one_offs import generated_names
from leaselib._leases.formats.decoding import skip_invalid
from leaselib._leases.formats.entries import Entry, EntryKind, short_digest
from leaselib._leases.formats.hints import Hint
from leaselib._leases.formats.presence import HANDLER_PREFIX, InstanceInfo
from leaselib._leases.requests import FindJobs, FoundJobs, ListEntries
from leaselib._leases.rules import MAX_TIME_MS, MIN_TIME_MS

DELAYS_MS = (0, 100, 1_000)
"""When the first worker looks, the second, and all others."""
MAX_WAITING_HINTS = 500
"""Further hints are dropped, because any program can send them. The polls find their jobs."""
REFRESH_MS = 5_000
"""While hints arrive, the reports are read this often. After twice that time, no worker counts as later than second."""


def _names_job_of_its_handler(hint: Hint) -> bool:
    """Return whether `enqueue` can have given the hint's name to a job of that handler. Any program can send a hint."""
    parts = generated_names.split(hint.job)
    return parts is not None and hint.job == generated_names.join(hint.handler, parts[1])


class HintedJobs:
    """The hints that one instance has received."""

    def __init__(self, core: CoreState) -> None:
        self._core = core
        self.timers: TimerQueue[Hint] = TimerQueue()
        self._own_key = ""
        self._rivals: dict[str, set[str]] = {}  # By `InstanceInfo.key`, the handlers of each other worker.
        self._rivals_until_ms = self._refresh_due_ms = 0

    def add(self, hints: Iterable[Hint], now_ms: int) -> bool:
        """Plan to look for the jobs that fall to this instance. Return whether that has given the core any work."""
        core = self._core
        own_hints = [hint for hint in hints if hint.handler in core.handlers]
        if not own_hints or core.stopping:
            return False
        has_work = False
        for hint in own_hints[: MAX_WAITING_HINTS - len(self.timers)]:
            delay_ms = DELAYS_MS[self._rank(hint, now_ms)]
            if delay_ms >= core.timing.stored_poll_interval_ms:
                continue  # The next poll comes as soon.
            has_work = True
            self.timers.push(hint, now_ms + delay_ms)
            if hint.job:
                end_jitter(core, hint.job, hint.slot_ms, now_ms)
            if delay_ms == 0 and _names_job_of_its_handler(hint):
                core.poll_stored_jobs({hint.handler: hint.job})  # The job is then loaded in the scan's round trip.
        if now_ms >= self._refresh_due_ms and core.health.main.is_healthy:
            has_work, self._refresh_due_ms = True, now_ms + REFRESH_MS
            since_ms = core.store_ms(now_ms) - core.presence_interval_ms * 3 // 2  # Older reports are overdue.
            core.outbox.send(Query(ListEntries(EntryKind.INSTANCES, since_ms), self._on_reports))
        return has_work

    def tick(self, now_ms: int) -> None:
        """Have the handlers of the hints that are due scanned. Call this before the poll's own `tick`."""
        core = self._core
        hints = Counter(self.timers.pop_due(now_ms))
        if not hints or core.stopping or core.health.main.is_down:
            return
        for hint, count in hints.items():
            if not hint.job and MIN_TIME_MS <= hint.slot_ms <= MAX_TIME_MS:
                request = FindJobs("due", hint.handler, min_ms=hint.slot_ms, max_ms=hint.slot_ms, limit=count + 1)
                core.outbox.send(Query(request, partial(self._on_unnamed_jobs, count)))
        core.poll_stored_jobs({hint.handler: "" for hint in hints})

    def _rank(self, hint: Hint, now_ms: int) -> int:
        """Return this worker's place in `DELAYS_MS`. It is first if only it may start the handler's jobs."""
        limiter = self._core.limiters.get(hint.handler)
        if limiter is not None and limiter.may_have_turn():
            return 0
        text = f"{hint.handler} {hint.job} {hint.slot_ms} "
        own_digest = short_digest(text + self._own_key)
        rank, last_rank = 0, len(DELAYS_MS) - 1 if now_ms < self._rivals_until_ms else 1
        for key, handlers in self._rivals.items():
            if rank < last_rank and hint.handler in handlers and short_digest(text + key) < own_digest:
                rank += 1
        return rank

    def _on_reports(self, entries: list[Entry], now_ms: int) -> None:
        self._own_key = self._own_key or self._core.report().key
        self._rivals_until_ms = now_ms + 2 * REFRESH_MS
        self._rivals = {}
        for report in skip_invalid(InstanceInfo.decode, entries):
            if report.takes_hints and not report.stopped and report.key != self._own_key:
                hung = {key.removeprefix(HANDLER_PREFIX) for key in report.blocked}
                self._rivals[report.key] = set(report.handlers) - hung

    def _on_unnamed_jobs(self, hint_count: int, found: FoundJobs, now_ms: int) -> None:
        """End their jitter, unless there are more jobs than hints. Some then belong to requests that may be open."""
        if len(found.jobs) <= hint_count:
            for slot_ms, name in found.jobs:
                end_jitter(self._core, name, slot_ms, now_ms)
