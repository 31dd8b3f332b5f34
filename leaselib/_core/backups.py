"""Backups: how an instance finds runs that nobody is at work on any more, and takes them over.

Whoever has a job is a backup of all its runs. After a random time between one and two heartbeats it asks once for all
of them which have a lease that ran out, or were handed over. Each of those it claims the next attempt of: see
`job.watched`. So a run that goes on costs its backups nothing, however many there are.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from leaselib._core.contact import LONG_MS, Ask
from leaselib._core.jobs import Job, Want
from leaselib._model.records import Record
from leaselib._model.requests import ExpiredRuns, Request, ScanExpired

if TYPE_CHECKING:
    from leaselib._core.slots import Core

AGAIN_MS = 30_000
"""A run is named again for so long: the first time this instance may not have been able to do anything about it, and a
transaction that gave it back may have ended later than it says.
"""
MOST_KNOWN = 100
"""Of one job so many runs of others are remembered."""


class Backups(Ask):
    """See the module's text. As an Ask it is that question.

    Attributes:
        due_ms: when it comes next.
        heartbeat_ms: the shortest of all jobs.
        timeout_ms: how long a call may take that is about none of them.
        others: by job, the slots of runs that others were at work on when this instance heard of them last.
    """

    def __init__(self, core: Core) -> None:
        self._core = core
        self.others: dict[str, set[int]] = {}
        self.due_ms = 0
        self.heartbeat_ms = LONG_MS
        self.timeout_ms = 10_000
        self._since_ms = 0
        self._running = 0
        self._late = False

    def add(self, job: Job) -> None:
        """A job whose runs are looked after."""
        self.timeout_ms = min(self.timeout_ms, job.options.call_timeout_ms)
        if job.options.heartbeat_ms < self.heartbeat_ms:
            self.heartbeat_ms, self.due_ms = job.options.heartbeat_ms, 0

    def held(self) -> int:
        """Of how many runs this instance is a backup, as far as it knows."""
        core = self._core
        own = sum(not core.place or attempt.job.name in self.others for attempt in core.attempts.values())
        return min(sum(map(len, self.others.values())), max(0, self._running - own))

    # ---- the question ------------------------------------------------------------------------------------------------

    def tick(self, now: int) -> None:
        """Asks, if it is time to."""
        if not self._core.jobs:
            return
        if not self.due_ms:
            self._again(now)  # whoever starts asks about each job by itself
        elif now >= self.due_ms:
            self._late = self.due_ms < now - self.heartbeat_ms  # this instance slept
            self.due_ms = now + LONG_MS  # until this one is answered
            self._core.contact.runs.waiting.append(self)

    def _again(self, now: int) -> None:
        self.due_ms = now + max(1, round(self._core.chance.uniform(self.heartbeat_ms, 2 * self.heartbeat_ms)))

    def call(self, core: Core, now: int) -> Request | None:
        if core.stopping or (core.place and not self.others):
            self._again(now)
            return None
        store_ms = core.contact.clock.store_ms(now) or 0
        return ScanExpired(min(self._since_ms or store_ms, store_ms) - AGAIN_MS, tuple(self.others))

    def patience_ms(self) -> int:
        return self.timeout_ms

    def answered(self, core: Core, answer: ExpiredRuns, sent: int, now: int) -> None:
        core.heard(answer.now_ms, answer.epoch, None, sent, now)
        self._since_ms, self._running = answer.now_ms, answer.running
        # Not by how many are this instance's own: a store that is told where to look hasn't counted those.
        for name in answer.idle if answer.idle or answer.running else list(self.others):
            self.others.pop(name, None)
        self._again(now)
        slept = self._late or now - sent > self.heartbeat_ms
        for record in answer.expired:
            job = core.jobs.get(record.job)
            if job is not None:
                self.watch(job, record, now, now + core.pause_ms(job) if slept else now)

    # ---- runs of others ----------------------------------------------------------------------------------------------

    def watch(self, job: Job, record: Record, now: int, due: int | None = None, want: Want | None = None) -> None:
        """Sees to a run that isn't this instance's own: at `due`, or in a heartbeat or two if nobody is at work on it.
        `want` is the claim that told of it.
        """
        core, slot_ms = self._core, record.slot_ms
        if record.token in core.attempts or job.removed or core.stopping:
            return
        known = job.watched.get(slot_ms)
        if record.live(core.contact.clock.store_ms(now) or 0):
            self._remember(job, slot_ms)
            if due is None:  # the question tells when it isn't any more
                if known is not None and not known.unknown:
                    self.drop(job, slot_ms)
                return
        if known is None:
            known = Want(job, slot_ms, "takeover", record.attempt)
        elif record.released if known.token == record.token else known.takeover_of != record.attempt:
            known.takeover_of, known.token, known.unknown, known.held = record.attempt, "", False, False
        # Else an earlier claim of that attempt may win yet, or won it unbeknown, and has to win again. So may the
        # slot's own claim: its token is that of the first attempt, and one of the next attempt needs another.
        due = now + core.pause_ms(job) if due is None else due
        if known is want or slot_ms not in job.watched or due < known.due_ms:  # 0: it is sent as soon as can be
            job.watched[slot_ms] = known
            core.set_timer(known, due)

    def _remember(self, job: Job, slot_ms: int) -> None:
        slots = self.others.setdefault(job.name, set())
        if job.options.overlap == "skip":
            slots.clear()
        self.settled(job, slot_ms)
        slots.add(slot_ms)
        if len(slots) > MOST_KNOWN:
            slots.remove(min(slots))

    def settled(self, job: Job, slot_ms: int) -> None:
        """That slot's run was started. Of a job that never overlaps no older one is left to be taken over."""
        if job.options.overlap == "skip":
            for older in [slot for slot, want in job.watched.items() if slot < slot_ms and not want.unknown]:
                self.drop(job, older)

    def drop(self, job: Job, slot_ms: int) -> None:
        """There is nothing to be done about that run."""
        want = job.watched.pop(slot_ms, None)
        if want is not None:
            want.over = True
            if not job.watched:
                job.untroubled("checks")

    def ended(self, job: Job, slot_ms: int) -> None:
        """That run is over, or this instance's own."""
        self.drop(job, slot_ms)
        slots = self.others.get(job.name)
        if slots is not None:
            slots.discard(slot_ms)
            if not slots:
                del self.others[job.name]
