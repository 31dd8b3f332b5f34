"""Attempt: one execution of a run on this instance, from the won claim to the last word.

The own deadline: a runner that can't reach the store must stop before anybody can take over. Trust in the lease ends
lease - min(heartbeat, lease / 4) after the last successful claim or heartbeat was *sent*.
"""

from __future__ import annotations

import json
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Literal

from leaselib._core.contact import LONG_MS, Ask
from leaselib._core.steering import Progress
from leaselib._model.enums import AbortReason, EventReason
from leaselib._model.records import Record, truncate_error
from leaselib._model.requests import Finish, Heartbeat, Release, Request
from leaselib.errors import ConfigurationError, StoreError

if TYPE_CHECKING:
    from leaselib._core.jobs import Job
    from leaselib._core.slots import Core

NEVER_MS = 10 * LONG_MS
NOT_COMMITTED = (
    "the transaction that ctx.finish(connection) was called in was not committed, so nothing of it was recorded; "
    "commit it before the handler returns"
)
GOES_ON = "no heartbeat got through in time; on_store_loss='continue' lets the handler go on"


@dataclass(slots=True, eq=False)
class Attempt(Ask):
    """See the module's text. As an Ask it is its last word, which is sent until it is answered, also after the lease
    ended, since it is fenced.
    """

    job: Job
    record: Record
    state: Literal["won", "running", "ending", "over"] = "won"  # ending: its last word is on the way
    abort_reason: AbortReason | None = None  # why the handler should stop
    lost: bool = False
    silent: bool = False  # nobody may run it, and what is told of that was told: see `Core.won`
    deadline_ms: int = 0
    look_ms: int = NEVER_MS  # when that has to be acted on; while the handler runs, and once for each time of silence
    beat_ms: int = 0
    end_ms: int = NEVER_MS  # when max_runtime is over; then, when the lease that followed it is
    overdue: bool = False  # max_runtime is over
    hung: bool = False  # so is a lease more: the run is left to others, whatever the handler does
    started_ms: int = 0
    duration_ms: int = 0
    word: Literal["success", "failed", "release"] = "release"  # what the store is told at the end
    again: bool = False  # the word was sent before, and its fate isn't known
    error: str | None = None
    trace: str | None = None
    checkpoint: str | None = None
    serial: int = 0  # of the latest checkpoint
    saved: int = 0  # of the latest that was stored
    flush: bool = False  # somebody waits for that
    progress: list[Any] | None = None  # how far the handler is: done, total, text
    told: list[Any] | None = None  # of that, what the store was told last
    result: str | None = None  # JSON, what the handler returned
    cancelled: str | None = None  # by whom, and why
    inside: Literal["", "finish", "written", "gone"] = ""
    """The handler's own transaction records the success: `finish` was called; `written`: it has returned, so that a
    heartbeat which is accepted now tells of a rollback; `gone`: a heartbeat was refused: committed, or the run is lost.
    """
    finishes: int = 0  # how often `finish` was called
    signal: Any = None  # this and what follows are the port's
    thread: Any = None

    def renewed(self, sent: int) -> None:
        """The store took a claim or a heartbeat that was sent then."""
        options = self.job.options
        self.deadline_ms = max(self.deadline_ms, sent + self.record.lease_ms - options.margin_ms)
        self.beat_ms = sent + options.heartbeat_ms
        if self.state == "running" and not self.hung:
            self.look_ms = self.deadline_ms

    def expired(self, now: int) -> bool:
        """Whether the handler must stop because its own deadline has passed. Reads only; needs no lock."""
        return now >= self.deadline_ms and self.job.options.on_store_loss == "abort" and self.inside != "gone"

    def due(self) -> int:
        """When it has to be looked at next."""
        return min(self.beat_ms, self.end_ms, self.look_ms)

    def hurry(self, now: int) -> None:
        """A heartbeat leaves now; if one is under way, another follows it at once."""
        self.flush = True
        if self.beat_ms < now + LONG_MS // 2:
            self.beat_ms = now

    def unsaved(self) -> str | None:
        """The checkpoint that the store hasn't got yet, or None."""
        return self.checkpoint if self.serial > self.saved else None

    def remember(self, text: str, now: int, *, flush: bool) -> int:
        """Keeps a checkpoint for the next heartbeat, which `flush` makes now. Returns its serial number.

        Raises:
            ConfigurationError: ctx.finish was called before.
        """
        if self.inside:
            raise ConfigurationError("ctx.finish has ended this run: call ctx.checkpoint before it")
        self.checkpoint = text
        self.serial += 1
        if flush:
            self.hurry(now)
        return self.serial

    # ---- ctx.finish --------------------------------------------------------------------------------------------------

    def finishing(self) -> None:
        """The handler's own transaction is about to record the run's success. Until it ends nobody can take the run
        over, and heartbeats would wait for it. So the next one is sent only when a quarter of the lease, or an
        interval, is left of the trust in it.
        """
        self.inside = "finish"
        self.finishes += 1
        last_ms = self.deadline_ms - max(self.job.options.heartbeat_ms, self.record.lease_ms // 4)
        self.beat_ms = max(self.beat_ms, last_ms)

    def finish_written(self) -> None:
        """ctx.finish has returned."""
        self.inside = "written"

    def finish_undone(self, now: int) -> None:
        """ctx.finish failed, or was rolled back: nothing was recorded, and the lease counts as before."""
        self.inside = ""
        self.hurry(now)

    # ---- the last word -----------------------------------------------------------------------------------------------

    def call(self, core: Core, now: int) -> Request | None:  # noqa: ARG002
        record = self.record
        if self.state == "over":  # given up by stop()
            return None
        if self.word == "release":
            return Release(record.job, record.slot_ms, record.token, self.unsaved())
        error = self.error if self.word == "failed" else None
        return Finish(record.job, record.slot_ms, record.token, self.word, error, self._words())

    def _words(self) -> str | None:
        """What stays with the run once it has ended."""
        progress = None if self.progress is None else json.dumps(self.progress)
        said = [f'"{name}":{text}' for name, text in (("progress", progress), ("result", self.result)) if text]
        return f"{{{','.join(said)}}}" if said else None

    def patience_ms(self) -> int:
        return self.job.options.call_timeout_ms

    def answered(self, core: Core, answer: bool, sent: int, now: int) -> None:  # noqa: ARG002
        if self.state == "over":
            return
        if not answer and self.inside and self.word != "success":
            # Refused after ctx.finish: was the handler's transaction committed before?
            self.inside, self.word = "", "success"
            if self.error == NOT_COMMITTED:
                self.error = None
            core.contact.runs.waiting.append(self)
        elif self.word == "release" and (answer or self.again):
            # Refused after an answer was lost: an earlier send was accepted, and a backup has taken over since.
            core.attempts.tell("interrupted", self, reason=self.abort_reason, handed_over=True)
            core.attempts.over(self, now)
        elif answer:
            reason: EventReason | None = "cancelled" if self.cancelled is not None and self.word == "failed" else None
            core.attempts.tell(self.word, self, reason=reason, error=self.error, trace=self.trace)
            core.attempts.over(self, now, recorded=True)
        else:
            core.attempts.lose(self, "refused")
            core.attempts.over(self, now)

    def failed(self, core: Core, error: StoreError, now: int) -> None:
        self.again = True
        if error.job is not None:
            self.job.in_trouble(self.record.token, error, self.record.slot_ms)
        Ask.failed(self, core, error, now)


class Attempts(dict[str, Attempt]):
    """The attempts of one core, by token, until their last word is answered."""

    def __init__(self, core: Core) -> None:
        super().__init__()
        self._core = core

    def look_after(self, now: int) -> None:
        """Heartbeats that are due, own deadlines and max_runtime. There are hardly more attempts than workers."""
        for attempt in self.values():
            options = attempt.job.options
            if now >= attempt.look_ms:
                attempt.look_ms = NEVER_MS  # until a heartbeat gets through
                if options.on_store_loss == "abort":
                    self.lose(attempt, "unreachable")
                else:
                    self.tell("store_error", attempt, reason="unreachable", error=GOES_ON)
            if now >= attempt.end_ms:
                self._time_is_over(attempt, now)
            # One that is due soon goes along: heartbeats travel together.
            if now >= attempt.beat_ms - options.heartbeat_ms // 8:
                attempt.beat_ms = now + LONG_MS  # until this one is answered
                self._core.contact.beats.waiting.append(Beat(attempt))
                if attempt.told is not attempt.progress:
                    attempt.told = attempt.progress
                    self._core.contact.beats.waiting.append(Progress(attempt))

    def _time_is_over(self, attempt: Attempt, now: int) -> None:
        """A handler that runs longer than max_runtime has one lease to heed its signal. Then nothing renews its run:
        otherwise one that hangs would keep its job from running anywhere for ever.
        """
        if attempt.overdue:
            attempt.hung, attempt.end_ms, attempt.look_ms = True, NEVER_MS, NEVER_MS
            self.lose(attempt, "timeout")
        else:
            attempt.overdue, attempt.end_ms = True, now + attempt.record.lease_ms
            self.abort(attempt, "timeout")

    def lose(self, attempt: Attempt, reason: AbortReason) -> None:
        """Another attempt holds the run, or may do so soon."""
        self.abort(attempt, reason)
        if not attempt.lost:
            attempt.lost, attempt.look_ms = True, NEVER_MS
            self.tell("lost", attempt, reason=reason, error=attempt.error)

    def abort(self, attempt: Attempt, reason: AbortReason) -> None:
        """The handler should stop."""
        if attempt.abort_reason is None:
            attempt.abort_reason = reason
            self._core.port.abort(attempt)

    def started(self, attempt: Attempt, now: int) -> bool:
        """Once more between the won claim and the handler: whether the attempt may begin."""
        if now >= attempt.deadline_ms:  # this instance slept, or the answer took long
            attempt.abort_reason = attempt.abort_reason or "unreachable"
        if attempt.abort_reason is not None:
            return False
        attempt.state, attempt.started_ms, attempt.look_ms = "running", now, attempt.deadline_ms
        if attempt.job.options.max_runtime_ms is not None:
            attempt.end_ms = now + attempt.job.options.max_runtime_ms
        self.tell("start", attempt, reason=attempt.record.reason)
        return True

    def ended(self, attempt: Attempt, error: str | None, trace: str | None, now: int) -> None:
        """The handler returned, raised, or never started. Its worker is free: the trip that carries this end carries
        the next claim.
        """
        self._core.crew.free += 1
        ran = attempt.state == "running"
        attempt.state, attempt.trace = "ending", trace
        attempt.look_ms = attempt.end_ms = NEVER_MS
        attempt.duration_ms = now - attempt.started_ms if ran else 0
        attempt.job.brief = ran and attempt.duration_ms <= 1
        attempt.error = None if error is None else truncate_error(error)
        if attempt.abort_reason == "refused" and attempt.lost:
            self.over(attempt, now)
            return
        if ran and error is None:
            attempt.word = "success"
            if attempt.inside:  # refused if the handler's own transaction was committed
                attempt.word, attempt.error = "failed", NOT_COMMITTED
        elif error is not None and attempt.abort_reason not in ("stopping", "unreachable"):
            attempt.word = "failed"
        if ran and attempt.cancelled is not None:
            attempt.word, attempt.error = "failed", attempt.cancelled
        if attempt.told is not None:
            self._core.contact.runs.waiting.append(Progress(attempt))
        self._core.contact.runs.waiting.append(attempt)

    def over(self, attempt: Attempt, now: int, *, recorded: bool = False) -> None:
        """Nothing is left to be said of it. Without a success or failure of its own somebody has to watch the run."""
        attempt.state = "over"
        record, job = attempt.record, attempt.job
        self.pop(record.token, None)
        job.untroubled(record.token)
        if not recorded:  # the job may have been removed and added again since
            job = self._core.jobs.get(job.name, job)
            self._core.backups.watch(job, record, now, now + self._core.pause_ms(job))

    def tell(self, name: str, attempt: Attempt, *, reason: EventReason | None = None, **about: Any) -> None:
        """Tells of an event about an attempt."""
        if not attempt.silent:
            duration_ms = attempt.duration_ms if attempt.state == "ending" else None
            self._core.port.tell(name, attempt.record, reason=reason, duration_ms=duration_ms, **about)


class Beat(Ask):
    """An attempt's heartbeat."""

    def __init__(self, attempt: Attempt) -> None:
        self.attempt, self.serial, self.written = attempt, 0, 0

    def call(self, core: Core, now: int) -> Request | None:  # noqa: ARG002
        attempt, record = self.attempt, self.attempt.record
        if attempt.state == "over" or attempt.hung or core.abandoned:
            return None
        self.serial, self.written = attempt.serial, attempt.finishes if attempt.inside == "written" else 0
        attempt.flush = False
        return Heartbeat(record.job, record.slot_ms, record.token, record.lease_ms, attempt.unsaved())

    def patience_ms(self) -> int:
        return self.attempt.job.options.beat_timeout_ms

    def answered(self, core: Core, answer: bool | str, sent: int, now: int) -> None:
        attempt = self.attempt
        if isinstance(answer, str) and attempt.cancelled is None:
            attempt.cancelled = answer
            core.attempts.abort(attempt, "cancelled")
        if attempt.state != "ending":  # else its last word shows it, which asks for more
            attempt.job.untroubled(attempt.record.token)
        if answer:
            attempt.renewed(sent)
            attempt.saved = max(attempt.saved, self.serial)
            if attempt.flush:
                attempt.beat_ms = now
            if self.written and self.written == attempt.finishes:
                attempt.inside = ""  # rolled back, and not begun again since
        elif attempt.inside:
            # Nobody could take the run over before the deadline, so then it was committed. Later nobody can tell: the
            # handler is stopped, and the last word decides.
            attempt.inside, attempt.look_ms = "gone", NEVER_MS
            if now >= attempt.deadline_ms:
                core.attempts.abort(attempt, "refused")
        elif attempt.state in ("won", "running"):
            core.attempts.lose(attempt, "refused")

    def failed(self, core: Core, error: StoreError, now: int) -> None:  # noqa: ARG002
        attempt = self.attempt
        if error.job is not None:  # only this run can't be renewed now: its record is locked, or can't be read
            attempt.job.in_trouble(attempt.record.token, error, attempt.record.slot_ms)
            attempt.beat_ms = now + max(50, attempt.job.options.heartbeat_ms // 4)
        else:
            attempt.beat_ms = now  # with the lane's next trip
