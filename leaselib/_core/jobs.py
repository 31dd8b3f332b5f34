"""Jobs, how their slots begin, and the runs that an instance wants of them."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from leaselib._config.options import JobOptions
from leaselib._core.contact import STEP_MS, Ask
from leaselib._model import rules
from leaselib._model.enums import Reason, StoreErrorReason
from leaselib._model.records import ClaimResponse, JobMetadata, JobState, Record
from leaselib._model.requests import GetJobStates, Release, Request
from leaselib._model.rules import MIN_TIME_MS
from leaselib.errors import ConfigurationError, StoreError
from leaselib.schedules import Schedule, schedule_of

if TYPE_CHECKING:
    from leaselib._core.slots import Core

PUT_OFF_MS = 1_000
"""A claim that was put off for two heartbeats at most leaves so much later at most."""
MALFORMED_PAUSE_MS = 30_000
"""A job whose records can't be read is asked about again after this long."""


@dataclass(slots=True, eq=False)
class Job:
    """A registered job and its place in its schedule."""

    name: str
    schedule: Schedule
    options: JobOptions
    func: Any = None
    begun: bool = False  # its unfinished runs are known
    want: Want | None = None  # its next slot, until the store has answered; None: no slot comes any more
    following_ms: int | None = None  # the slot after that
    watched: dict[int, Want] = field(default_factory=dict)
    """By slot: the runs of others that are to be taken over. See `backups`."""
    removed: bool = False
    idle_ms: int = 0  # when the store last said that nobody is at work on the job
    manual_ms: int = 0  # the latest slot that was claimed by hand
    brief: bool = False  # whether its last run took a millisecond at most
    trouble: set[str] = field(default_factory=set)
    """Where its records alone can't be used: `claims`, `checks`, `questions`, or the attempt of a token. `place`: it
    tells for all jobs that their place is away."""
    core: Core = field(init=False)
    own: Schedule = field(init=False)  # what the program says; people may have set another one
    text: str = field(init=False)  # what stores know `schedule` by
    card: dict[str, Any] = field(init=False)  # what people are told of it

    def __post_init__(self) -> None:
        self.own, self.text = self.schedule, self.schedule.describe()
        self.card = {"schedule": self.text, **self.options.unusual()}

    def heed(self, notes: JobMetadata, now: int) -> int:
        """Goes by what people have set for the job. Returns up to when no slot is to be caught up because of that."""
        text, changed_ms, by, _ = notes.get("schedule", (None, MIN_TIME_MS, "", ""))
        until_ms, *_ = notes.get("paused", (MIN_TIME_MS,))
        store_ms = self.core.contact.clock.store_ms(now) or 0
        if text != self.text and (text is not None or self.schedule is not self.own):
            why = f"{by} changed that" if by else "what was set is gone from the store"
            said = f"it runs {text or self.own.describe()} since {why}"
            try:
                self.schedule = self.own if text is None else schedule_of(text)
            except ConfigurationError as error:
                said = f"{by} has set a schedule that this version can't read, so it doesn't run here: {error}"
            self.text = text or self.own.describe()
            self.core.port.tell("rescheduled", job=self.name, error=f"{said}; the program says {self.own.describe()}")
            if self.begun:
                latest_ms = self.schedule.latest_ms(store_ms) or MIN_TIME_MS
                came = MIN_TIME_MS < changed_ms < latest_ms  # after the change, before this instance heard of it
                self.core.await_slot(self, latest_ms if came else self.schedule.next_ms(store_ms))
        return max(changed_ms, store_ms if until_ms is None else until_ms) - 1

    def in_trouble(self, where: str, error: StoreError, slot_ms: int | None = None) -> None:
        """Its records alone can't be used there."""
        if not self.trouble:
            reason: StoreErrorReason = "unreachable" if error.transient else "malformed"
            self.core.port.tell("store_error", job=self.name, slot_ms=slot_ms, reason=reason, error=str(error))
        self.trouble.add(where)

    def untroubled(self, where: str) -> None:
        """They can be used there."""
        if self.trouble:
            self.trouble.discard(where)
            if not self.trouble:
                self.core.port.tell("store_ok", job=self.name)


@dataclass(slots=True, eq=False)
class Want(Ask):
    """A run that this instance wants to start, or (`takeover_of` is set) to take over if its runner dies."""

    job: Job
    slot_ms: int
    reason: Reason
    takeover_of: int | None = None  # the attempt that was seen last; None for a new run
    token: str = ""
    """Drawn before the first send and kept for each further one, so that a claim whose answer was lost wins again. One
    token is for one attempt."""
    unknown: bool = False  # a send's fate isn't known
    due_ms: int = 0  # when its timer ends, if it has one
    held: bool = False  # it has been put off once for runners that may not have renewed yet
    over: bool = False  # nobody wants it any more
    until_ms: int = 0  # for so long whoever asked for it waits; 0: it is this instance's own
    outcome: str | StoreError | None = None  # the port's, of a claim by hand

    @property
    def max_late_ms(self) -> int:
        """How long after its slot it may be claimed. One that came in time isn't late for having been put off."""
        options = self.job.options
        if self.until_ms:
            return max(options.max_late_ms, self.until_ms - self.slot_ms)
        put_off_ms = 2 * options.heartbeat_ms + PUT_OFF_MS if self.held else 0
        return (options.catch_up_ms if self.reason == "catch-up" else options.max_late_ms) + put_off_ms

    def call(self, core: Core, now: int) -> Request | None:
        return core.claim(self, now)

    def patience_ms(self) -> int:
        return self.job.options.call_timeout_ms

    def answered(self, core: Core, answer: ClaimResponse, sent: int, now: int) -> None:
        core.claimed(self, answer, sent, now)

    def failed(self, core: Core, error: StoreError, now: int) -> None:
        core.claim_failed(self, error, now)


class Orphan(Ask):
    """A claim that was given up, though it may have won: released until that is answered, or its lease must be over."""

    def __init__(self, want: Want, now: int) -> None:
        options = want.job.options
        self.want, self.until_ms = want, now + options.lease_ms + options.call_timeout_ms

    def call(self, core: Core, now: int) -> Request | None:  # noqa: ARG002
        want = self.want
        return Release(want.job.name, want.slot_ms, want.token) if now < self.until_ms else None

    def failed(self, core: Core, error: StoreError, now: int) -> None:
        if not core.stopping:  # else it was tried once more; whoever stops waits no longer for it
            super().failed(core, error, now)


class Unclaimed(Ask):
    """Slots for which no worker was free in time. Where another instance has run one, nothing was skipped."""

    def __init__(self, wants: list[Want]) -> None:
        self.wants = wants

    def call(self, core: Core, now: int) -> Request | None:  # noqa: ARG002
        return GetJobStates(tuple(want.job.name for want in self.wants), 1)

    def answered(self, core: Core, answer: list[JobState | StoreError], sent: int, now: int) -> None:  # noqa: ARG002
        horizon_ms = rules.horizon_ms(core.contact.clock.store_ms(now) or 0)  # later runs: the clock was set back
        for want, state in zip(self.wants, answer, strict=True):
            runs = [] if isinstance(state, StoreError) else [state.newest, *state.unfinished]
            slots = [run.slot_ms for run in runs if run is not None and run.reason != "manual"]
            if not any(want.slot_ms <= slot_ms <= horizon_ms for slot_ms in slots):
                core.skip(want, "busy")


class Load(Ask):
    """Asks for the unfinished runs of these jobs. Their slots begin with the answer, if they haven't yet."""

    def __init__(self, names: list[str]) -> None:
        self.names = names

    def call(self, core: Core, now: int) -> Request | None:  # noqa: ARG002
        self.names = [name for name in self.names if name in core.jobs]
        return GetJobStates(tuple(self.names)) if self.names and not core.stopping else None

    def answered(self, core: Core, answer: list[JobState | StoreError], sent: int, now: int) -> None:  # noqa: ARG002
        away: list[str] = []
        for name, state in zip(self.names, answer, strict=True):
            job = core.jobs.get(name)
            if job is None or core.stopping:
                continue
            if isinstance(state, StoreError) and state.transient and core.contact.runs.retry_ms:
                away.append(name)  # with the others of its place
                continue
            if isinstance(state, StoreError):  # this job's records can't be read
                job.in_trouble("questions", state)
                core.later(Load([name]), now + (core.pause_ms(job) if state.transient else MALFORMED_PAUSE_MS))
                continue
            job.untroubled("questions")
            others = [record for record in state.unfinished if record.token not in core.attempts]
            slot_ms, reason, _ = state.notes.get("skipped", (0, "", 0))
            ahead = slot_ms > rules.horizon_ms(core.contact.clock.store_ms(now) or 0)  # the clock was set back since
            refused_ms = slot_ms if reason == "overlap" and not ahead else 0  # it isn't due any more, and wasn't missed
            refused_ms = max(refused_ms, job.heed(state.notes, now))
            if others:
                self._watch(core, job, others, refused_ms, now)
            if not job.begun:
                self._begin(core, job, others, refused_ms, now)
            want = job.want
            if all(r.released or (want is not None and r.token == want.token) for r in state.unfinished):
                job.idle_ms = now
                if want is not None and want.due_ms > now:  # held after an outage: nobody is at work on the job
                    core.set_timer(want, now)

        if away:
            core.contact.runs.waiting.append(Load(away))

    def _watch(self, core: Core, job: Job, runs: list[Record], refused_ms: int, now: int) -> None:
        """Of these runs the newest dead one is taken over, unless a newer slot replaces it. A live one is claimed when
        its lease is over, or soon if the clock was set back since: that brings its end down.
        """
        store_ms, options = core.contact.clock.store_ms(now) or 0, job.options
        latest_ms = job.schedule.latest_ms(store_ms)
        horizon_ms = rules.horizon_ms(store_ms)
        newest = max((r for r in runs if r.slot_ms <= horizon_ms), key=lambda r: r.slot_ms, default=None)
        in_doubt = core.contact.in_doubt(options.lease_ms, options.heartbeat_ms, now)
        for record in runs:
            if record.slot_ms in job.watched or (job.want is not None and job.want.slot_ms == record.slot_ms):
                continue  # whoever asks for it is told
            if record.live(store_ms):
                left_ms = record.lease_end_ms - store_ms
                left_ms = 0 if left_ms > record.lease_ms + STEP_MS else left_ms
                core.backups.watch(job, record, now, now + left_ms + core.pause_ms(job) - options.heartbeat_ms)
            elif record is newest and (latest_ms is None or max(record.slot_ms, refused_ms) >= latest_ms):
                soon = now + round(core.chance.uniform(0, options.jitter(10_000)))
                core.backups.watch(job, record, now, None if in_doubt else soon)

    def _begin(self, core: Core, job: Job, runs: list[Record], refused_ms: int, now: int) -> None:
        """The job's slots begin: with the latest one, if it was missed and is young enough, else with the next."""
        job.begun = True
        store_ms, options, schedule = core.contact.clock.store_ms(now) or 0, job.options, job.schedule
        latest_ms = schedule.latest_ms(store_ms)
        missed = latest_ms is not None and store_ms - latest_ms < options.catch_up_ms and latest_ms > refused_ms
        if missed and all(r.slot_ms != latest_ms for r in runs):
            core.await_slot(job, latest_ms, store_ms, "catch-up")
        else:
            core.await_slot(job, schedule.next_ms(store_ms))


@dataclass(slots=True)
class Crew:
    """The workers of an instance. All its cores draw from them; there is one for each place of its store."""

    free: int
    cores: list[Core] = field(default_factory=list)
    card: dict[str, Any] | None = None  # what the instance tells of itself; without one it doesn't
    news_ms: int = 0  # after about that time it asks again what people did; with 0 never
    last_late_s: float | None = None  # between the slot that was claimed last and the answer
    zones_differ: bool = False  # another instance has other time zone data, which was told
