"""Core: which slots are due, which claims are made of them, and what their answers mean. See the package's text.

A job has one slot at a time, `job.want`: its claim, which is sent when the slot is due. For each run that is to be
taken over `job.watched` has another; see `backups`.
"""

from __future__ import annotations

import heapq
import itertools
from collections import deque
from typing import Any

from leaselib._core.attempts import Attempt, Attempts
from leaselib._core.backups import Backups
from leaselib._core.contact import LEAST_QUIET_MS, LONG_MS, LONGEST_PAUSE_MS, STEP_MS, Ask, Contact, Lane, Port, Probe
from leaselib._core.jobs import Crew, Job, Load, Orphan, Unclaimed, Want
from leaselib._core.steering import News, Presence, Recurring
from leaselib._model import rules
from leaselib._model.enums import Reason, SkipReason
from leaselib._model.records import ClaimRequest, ClaimResponse, Record
from leaselib._model.requests import Request
from leaselib._util.clock import from_ms
from leaselib._util.randomness import RandomSource
from leaselib.errors import StoreError

MISSED_LIMIT = 1000
"""Missed slots are counted up to this, so that a clock set forward by years costs no more than one by minutes."""
MANUAL_AHEAD_MS = 500
"""Claims by hand run ahead of the clock by so much at most; further ahead, the clock was set back."""
LOAD_BATCH = 500
"""So many jobs are asked about at once."""
ROUND_MS, ROUND_OF_A_PLACE_MS = 600_000, 60_000
"""About so often every job is asked about again. In a cluster nobody else tells of a run that was started by hand."""
SOON_MS = 1_000
"""A missed slot gives way to the next one that is due so soon: its run would keep that from starting."""
LOOK_MS = 1_000
"""Claims that wait for a worker are looked at so often, and a step of the machine's clock is noticed within it."""
OLDER_THAN_DATA = "not run: its slot is older than the store's data, so it may have run before those were lost"

ZONES_DIFFER = (
    "the job has run at this local time, at another instant: the time zone data of two instances differ. Update them, "
    "or the package tzdata, on all machines; `leaselib check` tells which version is in use"
)
GAVE_WAY = "not caught up: the next slot is due"


class Core:
    """See the package's text.

    Attributes:
        unloaded: names of jobs whose unfinished runs are to be asked for.
        ready: claims that are due, and wait for a worker.
        attempts: those whose last word isn't answered.
        bell, alarm_ms: the port's: how it wakes the thread that waits for what is due, and until when that sleeps.
    """

    def __init__(self, runner: str, crew: Crew, port: Port, chance: RandomSource, place: str = "") -> None:
        self.runner, self.crew, self.place, self.port, self.chance = runner, crew, place, port, chance
        self.contact = Contact(port, chance)
        self.jobs: dict[str, Job] = {}
        self.unloaded: dict[str, None] = {}
        self.attempts, self.backups = Attempts(self), Backups(self)
        self.ready: deque[Want] = deque()
        self.stopping = self.abandoned = False
        self.bell: Any = None
        self.alarm_ms = 0
        self._slots: list[tuple[int, int, Want]] = []  # on the store's clock
        self._timers: list[tuple[int, int, Ask]] = []
        self._tie = itertools.count()  # among what is due at once, the first comes first
        self._looked_ms = 0  # when claims were last looked at that wait for a worker
        self._round_ms = 0  # when every job is asked about again
        self._held_ms = 0  # until when a slot's claim is put off after an outage: it is yet to show whether claims work
        crew.cores.append(self)
        first = crew.cores[0] is self
        self.steering: list[Recurring] = [News(self)] if crew.news_ms and first else []
        if crew.card is not None and first:
            self.steering.append(Presence(self))

    # ---- jobs --------------------------------------------------------------------------------------------------------

    def add(self, job: Job) -> None:
        """A job to run. Its slots begin once its unfinished runs are known."""
        self.jobs[job.name], job.core = job, self
        for attempt in self.attempts.values():
            if attempt.job.name == job.name:  # it was removed, and a run of it goes on: they tell of trouble together
                job.trouble = attempt.job.trouble
        contact = self.contact
        contact.quiet_ms = min(contact.quiet_ms, max(LEAST_QUIET_MS, job.options.lease_ms // 2))
        self.unloaded[job.name] = None
        self.backups.add(job)
        self._tell_of_jobs()

    def remove(self, name: str, now: int) -> None:
        """No more claims of that job. A run under way goes on."""
        job = self.jobs.pop(name)
        self.unloaded.pop(name, None)
        self.backups.others.pop(name, None)
        self._tell_of_jobs()
        job.removed = True
        job.trouble.intersection_update(self.attempts)
        self._leave(job, now)
        if len(self._slots) > 2 * len(self.jobs):  # each would keep its job, and its handler, until it is due
            self._slots = sorted(entry for entry in self._slots if not entry[2].over)

    def _tell_of_jobs(self) -> None:
        for each in self.crew.cores[0].steering:
            if isinstance(each, Presence):
                each.changed = True

    def _leave(self, job: Job, now: int) -> None:
        for want in [*job.watched.values(), *([job.want] if job.want else [])]:
            self._give_up(want, now)
        job.want = None
        job.watched.clear()

    # ---- a lane's trips ----------------------------------------------------------------------------------------------

    def trip(self, lane: Lane, now: int, wall: int) -> list[tuple[Ask, Request]]:
        """What that lane is to send now: nothing while a trip is under way. `due` says when to ask again."""
        contact = self.contact
        if lane is contact.beats:
            self.attempts.look_after(now)
        elif not lane.travelling:
            self.tick(now, wall)
        if lane.travelling or now < lane.retry_ms:
            return []
        sending: list[tuple[Ask, Request]] = []
        if lane.retry_ms:  # the next try in an outage: claims wait until it gets through
            probe = Probe(write=True)
            sending.append((probe, probe.call(self, now)))  # type: ignore[arg-type]
        if lane.waiting:
            waiting, lane.waiting = lane.waiting, []
            sending += [(ask, call) for ask in waiting if (call := ask.call(self, now)) is not None]
        if lane is contact.runs and not lane.retry_ms:
            self._add_claims(lane, sending, now)
        if sending:
            lane.travelling = True
            lane.timeout_ms = min([10_000, *(ask.patience_ms() for ask, _ in sending)])
        return sending

    def _add_claims(self, lane: Lane, sending: list[tuple[Ask, Request]], now: int) -> None:
        """A claim for each free worker. After an outage the first goes alone: a full disk takes all but claims."""
        crew, ready = self.crew, self.ready
        if self.contact.clock.offset_ms is None or (lane.pause_ms and sending):
            return
        while ready and crew.free:
            want = ready.popleft()
            call = None if want.over else self.claim(want, now)
            if call is not None:
                crew.free -= 1
                sending.append((want, call))
                if lane.pause_ms:
                    return
        if lane.pause_ms and not sending and now >= self._held_ms:
            self.contact.well(lane)

    def due(self, now: int, look_ms: int = LOOK_MS) -> int:
        """When the lane `runs` has something to send, or time to look at: after `look_ms` at the latest."""
        runs, offset_ms, due = self.contact.runs, self.contact.clock.offset_ms, now + look_ms
        if runs.waiting or offset_ms is None:
            return max(now, runs.retry_ms)
        if runs.pause_ms and not runs.retry_ms:
            due = min(due, max(now, self._held_ms))
        if (self.ready and self.crew.free > 0) or self.unloaded:
            return max(now, runs.retry_ms)
        if not runs.pause_ms and self.jobs:
            recurring = min([self.backups.due_ms, *(each.due_ms for each in self.steering)])
            due = min(due, max(now, self.contact.clock.heard_ms + self.contact.quiet_ms), max(now, recurring))
        if self._slots:
            due = min(due, self._slots[0][0] - offset_ms)
        if self._timers:
            due = min(due, self._timers[0][0])
        return min(due, runs.retry_ms) if runs.retry_ms > now else due

    def beats_due(self, now: int) -> int:
        """When the lane `beats` has something to send, or a handler's time is over."""
        beats = self.contact.beats
        due = [attempt.due() for attempt in self.attempts.values()]
        if (beats.waiting or beats.pause_ms) and not beats.travelling:
            due.append(beats.retry_ms)
        return min(due, default=now + LONG_MS)

    def answered(self, lane: Lane, sent: list[tuple[Ask, Request]], answers: list[Any], sent_ms: int, now: int) -> None:
        """The answers to a trip that left at `sent_ms`."""
        lane.travelling = False
        error = self._away(sent, answers)
        if error is None:
            self.contact.reached(lane, now)
        else:  # whoever runs something is back before others may claim that: see `_hold`
            heartbeats = (attempt.job.options.heartbeat_ms for attempt in self.attempts.values())
            self.contact.lost(lane, error, now, min([LONGEST_PAUSE_MS, *heartbeats]))
        for (ask, _), answer in zip(sent, answers, strict=True):
            if isinstance(answer, StoreError):
                ask.failed(self, answer, now)
            else:
                ask.answered(self, answer, sent_ms, now)
        if error is not None:
            self._tell_by_hand(error)
            for want in (want for want in self.ready if error.job and not want.over):  # else its job may be removed
                want.job.in_trouble("claims" if want.takeover_of is None else "checks", error, want.slot_ms)
        elif lane.pause_ms and (lane is self.contact.beats or any(isinstance(ask, Want) for ask, _ in sent)):
            self.contact.well(lane)

    def _away(self, sent: list[tuple[Ask, Request]], answers: list[Any]) -> StoreError | None:
        """The error which says that the store can't be reached, or this place of it; None if it can."""
        if self.place:
            pairs = [pair for pair in zip(sent, answers, strict=True) if not pair[0][0].about_board]
            sent, answers = [pair[0] for pair in pairs], [pair[1] for pair in pairs]
        # Of a question about several jobs each may have failed by itself.
        found = (a[0] if type(a) is list and a and all(isinstance(e, StoreError) for e in a) else a for a in answers)
        errors = [(ask, a) for (ask, _), a in zip(sent, found, strict=True) if isinstance(a, StoreError)]
        for ask, error in errors:  # a probe of a job asks whether its place can be reached at all
            if error.job is None or (error.transient and isinstance(ask, Probe)):
                return error
        passing = [error for _, error in errors if error.transient and not error.unreplicated]
        return passing[0] if self.place and passing and len(passing) == len(sent) else None

    # ---- what time brings: slots and checks --------------------------------------------------------------------------

    def tick(self, now: int, wall: int) -> None:
        """Slots and checks that are due are `ready` from here on; jobs are asked about, new ones at once."""
        self.contact.look_at_clocks(now, wall)
        store_ms = self.contact.clock.store_ms(now)
        if store_ms is None:
            return
        slots, timers = self._slots, self._timers
        while slots and slots[0][0] <= store_ms:
            _, _, want = heapq.heappop(slots)
            if not want.over and (store_ms - want.slot_ms <= want.max_late_ms or self._catches_up(want, store_ms)):
                self.ready.append(want)
        while timers and timers[0][0] <= now:
            due, _, ask = heapq.heappop(timers)
            if not isinstance(ask, Want):
                self.contact.runs.waiting.append(ask)
            elif ask.due_ms == due and not ask.over:
                self._due(ask, now)
        self.backups.tick(now)
        for each in self.steering:
            each.tick(now)
        if now >= self._round_ms:
            round_ms = ROUND_OF_A_PLACE_MS if self.place else ROUND_MS
            self._round_ms = now + round(self.chance.uniform(0.75, 1.25) * round_ms)
            self.unloaded |= {name: None for name, job in self.jobs.items() if "questions" not in job.trouble}
        if self.unloaded:
            names = list(self.unloaded)
            self.contact.runs.waiting.append(Load(names[:LOAD_BATCH]))
            self.unloaded = dict.fromkeys(names[LOAD_BATCH:])
        if self.ready and not self.crew.free and now - self._looked_ms >= LOOK_MS:
            self._looked_ms = now
            late = {want: None for want in self.ready if self._too_late(want, store_ms)}
            self.ready = deque(want for want in self.ready if not want.over and want not in late)
            if late:
                self.contact.runs.waiting.append(Unclaimed(list(late)))

    def _due(self, want: Want, now: int) -> None:
        slept = want.takeover_of is not None and now - want.due_ms > want.job.options.heartbeat_ms
        if slept and not want.held:
            want.held = True  # this instance slept: runners that slept too renew first
            self.set_timer(want, now + self.pause_ms(want.job))
        else:
            want.due_ms = 0
            self.ready.append(want)

    def _too_late(self, want: Want, store_ms: int) -> bool:
        """Whether no worker became free for a slot within max_late, so that it is skipped."""
        if want is not want.job.want or want.unknown or store_ms - want.slot_ms <= want.max_late_ms:
            return False
        self._advance(want, store_ms)
        return True

    def pause_ms(self, job: Job) -> int:
        """How long to leave a job's runs to their runners: a random time between one and two heartbeats."""
        heartbeat_ms = job.options.heartbeat_ms
        return max(1, round(self.chance.uniform(heartbeat_ms, 2 * heartbeat_ms)))

    def later(self, ask: Ask, due: int) -> None:
        """Sends something with the first trip after that time."""
        heapq.heappush(self._timers, (due, next(self._tie), ask))

    def set_timer(self, want: Want, due: int) -> None:
        """It is ready at that time, unless it gets another one."""
        self.later(want, due)
        want.due_ms = due

    def await_slot(self, job: Job, slot_ms: int | None, earliest_ms: int = 0, reason: Reason = "scheduled") -> None:
        """That slot is the job's next, if there is one; its claim comes after a random delay of up to its jitter."""
        if job.want is not None:
            job.want.over, job.want = True, None
        if slot_ms is not None and not (job.removed or self.stopping):
            job.want, job.following_ms = Want(job, slot_ms, reason), job.schedule.next_ms(slot_ms)
            gap_ms = 10_000 if job.following_ms is None else job.following_ms - slot_ms
            jitter_ms = job.options.jitter(gap_ms)
            delay_ms = round(self.chance.uniform(0, jitter_ms)) if jitter_ms else 0
            heapq.heappush(self._slots, (max(slot_ms, earliest_ms) + delay_ms, next(self._tie), job.want))

    def _catches_up(self, want: Want, store_ms: int) -> bool:
        """Whether a slot is still claimed though it is later than its claim may be, after a pause, an outage or a step
        of the clock. Of those missed the latest is caught up if it is young enough; the others are one `skip`.
        """
        job, schedule, options = want.job, want.job.schedule, want.job.options
        latest_ms = max(schedule.latest_ms(store_ms) or want.slot_ms, want.slot_ms)
        timely = store_ms - latest_ms <= options.max_late_ms
        caught = timely or store_ms - latest_ms < options.catch_up_ms
        count = schedule.count_ms(want.slot_ms, latest_ms, MISSED_LIMIT) - caught
        if count:
            self.skip(want, "missed", count=count)
        reason: Reason = "catch-up" if caught and not timely else "scheduled"
        if caught and latest_ms == want.slot_ms:
            want.reason = reason
            return True
        self.await_slot(job, latest_ms if caught else schedule.next_ms(latest_ms), store_ms, reason)
        return False

    def skip(self, want: Want, reason: SkipReason, error: str | None = None, count: int = 1) -> None:
        """Tells that a slot won't run here."""
        self.port.tell("skip", job=want.job.name, slot_ms=want.slot_ms, reason=reason, error=error, count=count)

    # ---- claims ------------------------------------------------------------------------------------------------------

    def claim(self, want: Want, now: int) -> ClaimRequest | None:
        """The claim as it is sent now; None if it is put off, or there is no need for it any more."""
        job, options = want.job, want.job.options
        store_ms = self.contact.clock.store_ms(now) or 0
        if want is job.want:
            if store_ms - want.slot_ms > want.max_late_ms:
                if want.unknown:  # it may have won; if it has, the run is handed over
                    self._give_up(want, now)
                    job.want = Want(job, want.slot_ms, want.reason)
                    self.ready.appendleft(job.want)
                    return None
                if not self._catches_up(want, store_ms):
                    return None
            older = self.contact.may_have_run(job.name, want.slot_ms)
            if not want.unknown and (older or self._gives_way(want, store_ms)):
                self.skip(want, "missed", OLDER_THAN_DATA if older else GAVE_WAY)
                self._advance(want, store_ms)
                return None
        elif want.until_ms and store_ms > want.until_ms:
            return None
        elif want.reason == "manual" and not want.slot_ms:
            ahead_ms = job.manual_ms - store_ms  # two in a millisecond, or the clock's estimate has just receded
            want.slot_ms = job.manual_ms = job.manual_ms + 1 if 0 <= ahead_ms < MANUAL_AHEAD_MS else store_ms
        if self._hold(want, now):
            return None
        want.token = want.token or self.chance.token()
        return ClaimRequest(
            job.name,
            want.slot_ms,
            want.token,
            self.runner,
            options.lease_ms,
            options.max_attempts,
            options.overlap,
            want.max_late_ms,
            options.keep_ms,
            options.history_size,
            want.reason,
            want.takeover_of,
            job.schedule.local(want.slot_ms) if want is job.want else None,
            job.text,
        )

    def _gives_way(self, want: Want, store_ms: int) -> bool:
        """Whether it is too late to catch that slot up: the job's next one is due, or as good as."""
        following_ms = want.job.following_ms
        if want.reason != "catch-up" or following_ms is None:
            return False
        return following_ms - store_ms < min(SOON_MS, (following_ms - want.slot_ms) // 2)

    def _hold(self, want: Want, now: int) -> bool:
        """After an outage in which leases may have ended, runners renew before anybody claims their runs, or newer ones
        that would end them: claims wait for a heartbeat or two. A slot doesn't if the store has said meanwhile that
        nobody is at work on the job.
        """
        job, options, back_ms = want.job, want.job.options, self.contact.back_ms
        if not self.contact.in_doubt(options.lease_ms, options.heartbeat_ms, now):
            return False
        if want.takeover_of is None:
            if job.idle_ms >= back_ms:
                return False
            if want.reason == "manual":
                self.port.outcome(want, "busy")
                return True
            self.unloaded[job.name] = None
        due = back_ms + self.pause_ms(job)
        if due <= now:
            return False
        if want.takeover_of is None:
            self._held_ms = max(self._held_ms, due)
        want.held = True
        self.set_timer(want, due)
        return True

    def claimed(self, want: Want, answer: ClaimResponse, sent: int, now: int) -> None:
        """The store answered a claim."""
        job, outcome = want.job, answer.outcome
        want.unknown = False
        self.heard(answer.now_ms, answer.job_epoch or answer.epoch, answer.job_epoch and job.name, sent, now)
        job.untroubled("claims" if want.takeover_of is None else "checks")
        if want.reason == "manual":
            self.port.outcome(want, outcome)
        for slot_ms in answer.interrupted:
            self.backups.ended(job, slot_ms)
            self.port.tell("interrupted", job=job.name, slot_ms=slot_ms, reason="superseded")
        if outcome == "won" and answer.record is not None:
            self.won(want, answer.record, sent, now)
        else:
            self.crew.free += 1
            if not (want.over or self.stopping):
                self._refused(want, answer, now)
        if job.want is want:
            if want.reason != "catch-up":
                self.crew.last_late_s = (answer.now_ms - want.slot_ms) / 1000
            self._advance(want, answer.now_ms)

    def won(self, want: Want, record: Record, sent: int, now: int) -> None:
        """The run is this instance's: a worker begins it at once, unless nobody may run it any more."""
        job, unwanted = want.job, want.over or self.stopping
        self.backups.ended(job, want.slot_ms)
        attempt = self.attempts[record.token] = Attempt(job, record)
        attempt.renewed(sent)
        new = record.attempt == 1 and record.reason != "manual"
        if new and self.contact.may_have_run(job.name, record.slot_ms):
            self.skip(want, "missed", OLDER_THAN_DATA)
            attempt.silent = True  # it ends as failed: handed over, it would be started by whoever takes it
            self.attempts.ended(attempt, OLDER_THAN_DATA, None, now)
        elif unwanted:
            attempt.abort_reason = "stopping"
            self.attempts.ended(attempt, None, None, now)
        elif record.error is not None:  # it was cancelled while an earlier answer was lost
            attempt.cancelled = record.error
            self.attempts.ended(attempt, record.error, None, now)
        else:
            self.port.begin(attempt)

    def _refused(self, want: Want, answer: ClaimResponse, now: int) -> None:
        job, record, outcome = want.job, answer.record, answer.outcome
        if outcome in ("running", "gone") and record is not None:
            self.backups.watch(job, record, now, want=want)
        elif outcome == "overlap" and record is not None and record.live(answer.now_ms):
            self.backups.watch(job, record, now)
            if want.takeover_of is None:
                at = from_ms(record.slot_ms).isoformat()
                self.skip(want, "overlap", f"the run of {at} is alive: attempt {record.attempt} on {record.runner}")
            else:
                self.set_timer(want, now + self.pause_ms(job))
        elif outcome != "early":  # finished, interrupted, superseded, late, gone; or the slot isn't due any more
            self.backups.ended(job, want.slot_ms)
            if outcome == "finished":
                self.backups.settled(job, want.slot_ms)
            if outcome in ("overlap", "repeated") and record is not None:  # the run in hand goes on
                self.backups.watch(job, record, now, now)
            if outcome == "interrupted" and record is not None and record.status == "failed":
                self.port.tell("failed", record, reason="cancelled", error=record.error)
            elif outcome == "interrupted" and record is not None:
                self.port.tell(
                    "interrupted",
                    job=job.name,
                    slot_ms=want.slot_ms,
                    attempt=record.attempt,
                    reason="max_attempts" if record.error == "max_attempts" else "superseded",
                )
            elif outcome == "repeated":
                self.skip(want, outcome, None if self.crew.zones_differ else ZONES_DIFFER)
                self.crew.zones_differ = True
            elif outcome in ("superseded", "late", "paused") and want.takeover_of is None:
                self.skip(want, outcome)
            elif outcome == "rescheduled":
                self.unloaded[job.name] = None  # which tells the schedule that holds

    def _advance(self, want: Want, store_ms: int) -> None:
        """The job's slot is dealt with; on to the next one."""
        job, early = want.job, want.slot_ms > rules.horizon_ms(store_ms)  # the store's clock was set back
        self.await_slot(job, job.schedule.next_ms(store_ms) if early else job.following_ms)

    def claim_failed(self, want: Want, error: StoreError, now: int) -> None:
        """A claim's fate is unknown. It is sent again with the same token: a slot's soon, a check's when it is due."""
        self.crew.free += 1
        want.unknown = True
        job = want.job
        if want.reason == "manual":
            self.port.outcome(want, error)
            self._give_up(want, now)
        elif want.over or self.stopping:
            self._give_up(want, now)
        elif error.job is not None:  # this job's records alone are at fault, or away
            checks = want.takeover_of is not None and error.transient  # else no check is left to tell that it is over
            job.in_trouble("checks" if checks else "claims", error, want.slot_ms)
            if error.transient:
                self.set_timer(want, now + self.pause_ms(job) // 4)
            elif want.takeover_of is not None:
                self.backups.drop(job, want.slot_ms)
            else:
                self.skip(want, "missed", str(error))
                self._give_up(want, now)
                self._advance(want, self.contact.clock.store_ms(now) or want.slot_ms)
        elif want.takeover_of is not None:
            self.set_timer(want, now + self.pause_ms(job))
        else:
            self.ready.append(want)

    def _give_up(self, want: Want, now: int) -> None:
        want.over = True
        if want.unknown:
            want.unknown = False
            self.contact.runs.waiting.append(Orphan(want, now))

    # ---- by hand -----------------------------------------------------------------------------------------------------

    def run_now(self, name: str, now: int) -> Want:
        """A claim by hand of a run whose slot is now. Its outcome is `busy` if every worker is."""
        want, runs = Want(self.jobs[name], 0, "manual"), self.contact.runs
        if runs.retry_ms:
            self.port.outcome(want, StoreError(f"{self.contact.error}", transient=True))
        elif not self.crew.free or self.stopping:
            want.slot_ms = self.contact.clock.store_ms(now) or 0
            self.skip(want, "busy")
            self.port.outcome(want, "busy")
        else:
            self.ready.appendleft(want)
        return want

    def _tell_by_hand(self, error: StoreError) -> None:
        """Whoever waits for a claim that hasn't left learns why it doesn't."""
        waiting = [want for want in self.ready if want.reason == "manual"]
        for want in waiting:
            self.ready.remove(want)
            self.port.outcome(want, error)

    # ---- what the store tells of itself ------------------------------------------------------------------------------

    def heard(self, store_ms: int, epoch: str, job: str | None, sent: int, now: int) -> None:
        """An answer told the store's clock and an epoch: the store's or, in a cluster, that job's."""
        contact = self.contact
        if (not self.place or job) and contact.reset(epoch, job, store_ms):
            self.unloaded |= dict.fromkeys([job] if job else self.jobs)  # what people had set is lost too
        if contact.clock.heard_ms == now and abs(store_ms - (contact.clock.store_ms(now) or 0)) <= STEP_MS:
            return  # one sample a trip
        if contact.clock.add(sent, now, store_ms) < 0:
            for known in self.jobs.values():  # set back: slots that seemed over come again; the store knows which ran
                self.unloaded[known.name] = None  # and leases end too late: see `Load`
                if known.begun and (known.want is None or not known.want.token):
                    slot_ms = known.schedule.next_ms(contact.clock.store_ms(now) or 0)
                    if slot_ms is not None and (known.want is None or slot_ms < known.want.slot_ms):
                        self.await_slot(known, slot_ms)

    # ---- stop --------------------------------------------------------------------------------------------------------

    def stop(self, now: int) -> None:
        """No more claims; every handler should end. What is left to be said is tried at once."""
        self.stopping = True
        self.contact.runs.retry_ms = min(self.contact.runs.retry_ms, now)
        for job in self.jobs.values():
            self._leave(job, now)
        self._tell_by_hand(StoreError("the scheduler was stopped before the run was claimed"))
        self.ready.clear()
        self._slots.clear()
        self.contact.runs.waiting += [ask for _, _, ask in self._timers if not isinstance(ask, Want)]
        self._timers.clear()
        self.contact.runs.waiting += [each for each in self.steering if isinstance(each, Presence)]
        for attempt in list(self.attempts.values()):
            self.attempts.abort(attempt, "stopping")

    def abandon(self) -> None:
        """stop() waits no longer: nothing is renewed from here on. A handler that ends later still sends its word. What
        became of runs whose end the store was told in vain isn't known.
        """
        self.abandoned = True
        for attempt in [attempt for attempt in self.attempts.values() if attempt.state == "ending"]:
            self.attempts.lose(attempt, "unreachable")
            attempt.state = "over"
            del self.attempts[attempt.record.token]

    def quiet(self, lane: Lane) -> bool:
        """Whether that lane of a stopped instance has nothing left to say."""
        return self.stopping and not self.attempts and not (lane.waiting and not (self.abandoned and lane.pause_ms))
