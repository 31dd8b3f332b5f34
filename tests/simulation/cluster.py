"""A cluster that carries a plan out: instances, a network with faults, one simulated store. See the package's text.

Everything that chance decides is drawn from generators that the seed and a name give, one for each instance's network,
so that leaving a fault out of a plan changes no draw that doesn't depend on it.
"""

from __future__ import annotations

import hashlib
import itertools
import json
import math
import random
from collections import Counter, defaultdict
from collections.abc import Hashable, Iterable
from functools import partial
from typing import Any

from leaselib._core import Attempt
from leaselib._model.records import ClaimResponse, Record
from leaselib._util.clock import from_ms
from leaselib.schedules import Every
from leaselib.stores import _admin
from tests.simulation.member import THAW_MS, Member
from tests.simulation.plan import PEOPLE, RUNNER, SPLIT, WINDOWS, Fault, JobPlan, Plan, spec_of
from tests.simulation.split import OldPrimary
from tests.simulation.store import SimulatedStore
from tests.support.harness import START_MS, Instance, StoreClock, Work, World
from tests.support.history import Entry, Fact, History, JobProfile, Violation, liveness
from tests.support.values import replace


class Cluster(World):
    """See the module's text.

    Attributes:
        plan: what is carried out.
        entries: the store's decisions, in its order.
        problems: what was seen to be wrong while it ran, as (invariant, text).
        facts: what the instances would journal if they were processes, but for their events; see `history`.
        unquiet: from when to when leases can't be relied on; see `history.History`.
        counts: how often each branch was reached, of those that are seen only while it runs.
        settled_index: how many decisions there were when the bounds of liveness began to hold.
        old: the primary before `store`, while some instances still reach that one.
        misled: the tokens whose heartbeat or release an old primary took. No replica is asked to confirm those, so such
            a handler may go on beside its successor, and its checkpoint is lost: it is excused from S1, S17 and S21.
    """

    def __init__(self, plan: Plan) -> None:
        super().__init__(plan.seed)
        self.plan = plan
        self.entries: list[Entry] = []
        self.problems: list[tuple[str, str]] = []
        self.counts: Counter[str] = Counter()
        self.facts: list[Fact] = []
        self.unquiet: list[tuple[int, int]] = []
        self.settled_index = 0
        self.active: list[Fault] = []
        self.handlers: set[str] = set()  # tokens
        self.asked: Counter[str] = Counter()  # by job: how many runs were asked for
        self.everyone: list[Member] = []  # also those that are gone
        self.old: OldPrimary | None = None
        self.misled: set[str] = set()
        self._stores = 0
        self._thaw = random.Random(f"{plan.seed}-thaw")
        self.store = self._new_store()
        self.work = self._draw_work

    # ---- the whole -----------------------------------------------------------------------------------------------

    def carry_out(self) -> Cluster:
        """The whole plan, then an orderly end; returns itself."""
        plan = self.plan
        for fault in plan.faults:
            self.at(START_MS + fault.at_ms, None, lambda fault=fault: self._strike(fault))
        for number, name in enumerate(plan.instances):
            self.at(START_MS + 37 * (number % 40), None, lambda name=name: self._join(name, 0, version=0))
        if plan.peopled:
            lost_ms = max((fault.at_ms + fault.amount for fault in plan.faults if fault.kind == "failover"), default=0)
            self.at(START_MS + max(plan.calm_ms, lost_ms + 1), None, self._tidy_up)
        self.advance(plan.settled_ms)
        self.settled_index = len(self.entries)
        self.advance(plan.end_ms - plan.settled_ms)
        return self

    def shut_down(self) -> Cluster:
        """Every instance is stopped, and everything that is under way ends."""
        longest_ms = max(job.longest_ms for job in self.plan.jobs)
        for member in self.living():
            member.stop()
        self.advance(longest_ms + 15_000)
        return self

    def living(self) -> list[Member]:
        """The instances whose processes are there."""
        return [member for member in self.everyone if not member.dead]

    def digest(self) -> str:
        """A history in a few letters: equal only if every decision and every event is, to the byte."""
        told = [(at, member.name, emit) for member in self.everyone for at, emit in member.told]
        return hashlib.sha256(repr((self.entries, told)).encode()).hexdigest()

    def thawed_ms(self, owner: Instance) -> int:
        """See World; in any order."""
        return owner.frozen_until_ms + self._thaw.randrange(THAW_MS)

    # ---- the store -----------------------------------------------------------------------------------------------

    def _new_store(self) -> SimulatedStore:
        self._stores += 1
        return SimulatedStore(StoreClock(self), f"{self.store_ms}-{self._stores:032x}", self._decided, self.plan.place)

    def _decided(self, entry: Entry) -> None:
        self.entries.append(entry)
        answer, request = entry.answer, entry.request
        if isinstance(answer, ClaimResponse) and answer.outcome == "won" and request is not None:
            started = answer.record
            if started is not None and started.started_ms == entry.now_ms:
                self.note("decided", member_of(entry.token), started, overlap=request.overlap)
                self._note_who_trusts(started)

    def note(self, kind: str, pid: str, record: Record, **fields: Any) -> None:
        """A fact about an attempt."""
        self.facts.append(
            {
                "t": self.now_ms,
                "fact": kind,
                "pid": pid,
                "job": record.job,
                "slot": record.slot_ms,
                "attempt": record.attempt,
                "token": record.token,
                **fields,
            }
        )

    def _note_who_trusts(self, started: Record) -> None:
        """A passed check of every handler of the job that would still pass `ctx.check()` now: S1, S17."""
        if self.unquiet and self.unquiet[-1][1] >= self.now_ms:
            return
        for member in self.living():
            for attempt in member.core.attempts.values():
                mine = attempt.record
                if attempt.state != "running" or mine.job != started.job or mine.token == started.token:
                    continue
                if attempt.inside:  # it may have ended its run itself
                    continue
                if mine.token in self.misled:
                    continue
                if mine.token not in member.signals and not attempt.expired(member.boot_ms):
                    self.note("effect", member.name, mine, at=self.now_ms)

    def history(self) -> History:
        """All that happened, in the terms in which real processes are judged as well."""
        facts = list(self.facts)
        for member in self.everyone:
            facts += member.told_facts()
            if not member.dead:
                facts.append({"t": self.now_ms, "fact": "main-end", "pid": member.name})
        versions = {job.name: [spec_of(job, version).options for version in (0, 1)] for job in self.plan.jobs}
        return History(
            self.entries,
            facts,
            [record.to_run() for record in self.store.all_records()],
            {name: JobProfile.of(options) for name, options in versions.items()},
            self.unquiet,
            kept=all(entry.op != "loss" for entry in self.entries),
        )

    # ---- members -------------------------------------------------------------------------------------------------

    def _join(self, name: str, number: int, version: int) -> None:
        member = Member(self, name, number, version)
        self.counts["other options"] += version
        self.everyone.append(member)
        self.instances[name] = member
        for job in self.plan.jobs:
            member.add(member.spec(job))
        member.start()

    def _draw_work(self, instance: Instance, attempt: Attempt) -> Work:
        job = next(job for job in self.plan.jobs if job.name == attempt.record.job)
        chance = random.Random(f"{self.seed}-work-{attempt.record.token}")
        member = self.instances.get(instance.name.partition(".")[0])
        duration_ms = chance.randrange(1, job.longest_ms + 1)
        if isinstance(member, Member) and chance.random() < job.checkpoints:
            value, flush = json.dumps([instance.name, attempt.record.attempt]), chance.random() < 0.5
            at_ms = self.now_ms + chance.randrange(duration_ms)
            self.at(at_ms, instance, lambda: member.remember(attempt, value, flush=flush))
        if isinstance(member, Member) and chance.random() < job.inside:
            self._end_inside(member, attempt, duration_ms, chance)
        return Work(
            duration_ms,
            error="it failed" if chance.random() < job.fails else None,
            heeds_ms=chance.randrange(100) if chance.random() < job.heeds else None,
        )

    def _end_inside(self, member: Member, attempt: Attempt, duration_ms: int, chance: random.Random) -> None:
        """The handler calls ctx.finish near its end, in a transaction that is committed, rolled back, or broken."""
        how = chance.choice(("commit", "commit", "roll back", "fail"))
        at_ms = self.now_ms + max(0, duration_ms - chance.choice((1, 20, 2_000)))
        self.at(at_ms, member, lambda: member.finish_inside(attempt, how))

    # ---- faults --------------------------------------------------------------------------------------------------

    def _strike(self, fault: Fault) -> None:
        if fault.who == RUNNER:
            runners = [member.place for member in self.living() if member.core.attempts]
            fault = replace(fault, who=runners[0] if runners else self.plan.instances[0])
        kind, who = fault.kind, self.instances.get(fault.who or "")
        if fault.for_ms and kind in WINDOWS:
            self.active.append(fault)
            if kind == SPLIT:
                self.old = OldPrimary(self, fault)
            self.at(self.now_ms + fault.for_ms, None, lambda: self._over(fault))
        elif kind == "failover":
            self._fail_over(fault)
        elif kind == "reset":
            self._lost_all()
        elif kind == "purge":
            self.store.purge(self.plan.jobs[fault.at_ms % len(self.plan.jobs)].name)
        elif kind == "store-step":
            self._disquiet()
            self.store_offset_ms += fault.amount
        elif kind in PEOPLE:
            self._steer(fault, self.plan.jobs[fault.at_ms % len(self.plan.jobs)])
        elif isinstance(who, Member) and not who.dead:
            self._strike_member(fault, who)

    # ---- people --------------------------------------------------------------------------------------------------

    def _steer(self, fault: Fault, job: JobPlan) -> None:
        """Somebody beside the store does that; what is wrong with the network doesn't matter."""
        kind, name, store = fault.kind, job.name, self.store
        if name not in store.jobs():
            return
        self.counts[f"people {kind}"] += 1
        if kind == "hold-up":  # until a time that is known, or until somebody resumes it
            store.pause(name, by="ann", until=from_ms(self.store_ms + fault.for_ms) if fault.amount else None)
            if not fault.amount:
                self.at(self.now_ms + fault.for_ms, None, lambda: self.store.resume(name, by="ann"))
        elif kind == "resume":
            store.resume(name, by="bob")
        elif kind == "reschedule":
            store.reschedule(name, Every(fault.amount / 1_000) if fault.amount else None, by="ann")
        elif kind == "ask":
            self.asked[name] += 1
            _admin._tell(store, name, _admin._act("run", "ann", "", slot_ms=self.store_ms), 1)
        else:
            for run in store.cancel(name, by="ann"):
                self.at(self.now_ms, None, partial(self._judge_cancelled, run.token, self.now_ms))

    def _judge_cancelled(self, token: str, since_ms: int) -> None:
        """L17, of a handler that runs while nothing is wrong."""
        member = next((member for member in self.living() if token in member.core.attempts), None)
        if member is None:
            return
        attempt = member.core.attempts[token]
        within_ms = 2 * attempt.job.options.heartbeat_ms
        if attempt.state != "running" or token in member.signals or attempt.inside:
            return
        if self.now_ms - since_ms <= within_ms:
            self.at(since_ms + within_ms + 1, None, partial(self._judge_cancelled, token, since_ms))
        elif self.plan.calm_from(since_ms - START_MS - 10_000, self.now_ms - START_MS):
            self.blame(liveness.soon("L17", f"the handler of {token} was told", since_ms, self.now_ms, within_ms))

    def _tidy_up(self) -> None:
        """From here on all jobs run by the program's own schedules, until somebody pauses one."""
        for job in self.store.jobs():
            self.store.reschedule(job, None, by="ann")
            self.store.resume(job, by="ann")

    # ---- the end of what lasts -----------------------------------------------------------------------------------

    def _over(self, fault: Fault) -> None:
        """The end of what lasted for a time."""
        self.active.remove(fault)
        if fault.kind == SPLIT:
            self.old = None
        since_ms = self.now_ms - START_MS + 1
        if fault.kind == "outage" and self.plan.calm_from(since_ms, since_ms + 1_000):
            first = len(self.calls)
            self.at(self.now_ms + 1_000, None, lambda: self._judge_storm(first))

    def _judge_storm(self, first: int) -> None:
        """L10, of the calls from there on."""
        asked: defaultdict[str, Counter[Hashable]] = defaultdict(Counter)
        beats: dict[Hashable, int] = {}
        often = {job.name: math.ceil(2 / job.options["heartbeat"]) for job in self.plan.jobs}  # of either version
        for call in itertools.islice(self.calls, first, None):
            thing = (call.job, call.body.slot_ms) if call.kind == "claim" else call.token or call.kind
            asked[call.instance][thing] += 1
            if call.job is not None and call.kind == "heartbeat":
                beats[thing] = often[call.job]
        for name, things in asked.items():
            self.blame(liveness.storm(name, things, beats))

    def blame(self, found: Iterable[Violation]) -> None:
        """Takes down what was seen to be wrong."""
        self.problems += [(violation.id, violation.text) for violation in found]

    def _strike_member(self, fault: Fault, who: Member) -> None:
        if fault.kind == "pause-after-win":  # right before a handler starts, which chance rarely hits
            who.pauses_until_ms = self.now_ms + fault.for_ms
        elif fault.kind == "pause":
            who.freeze(fault.for_ms)
        elif fault.kind == "crash":
            who.kill()
            self._return(fault, who)
        elif fault.kind == "stop" and not who.core.stopping:
            self.at(self.now_ms, who, who.stop)
            self._return(fault, who)
        elif fault.kind == "die":
            who.kill()
        elif fault.kind == "leave":
            self.at(self.now_ms, who, who.stop)
        elif fault.kind == "wall-step":
            who.step_wall(fault.amount)
        elif fault.kind == "remove":
            who.do_without(self.plan.jobs[fault.at_ms % len(self.plan.jobs)], fault.for_ms)
        elif fault.kind == "manual":
            job = self.plan.jobs[fault.at_ms % len(self.plan.jobs)]
            self.at(self.now_ms, who, lambda: who.manual_if_it_can(job.name))

    def _return(self, fault: Fault, who: Member) -> None:
        """The program is started again, perhaps in another version; nobody else has taken its place meanwhile."""

        def back() -> None:
            if self.instances[who.place] is who:
                self._join(who.place, who.number + 1, fault.amount)

        self.at(self.now_ms + max(1, fault.for_ms), None, back)

    def _fail_over(self, fault: Fault) -> None:
        """The replica heard nothing of the last `amount` ms; it was copied when those began, that is now."""
        snapshot, store = self.store.snapshot(), self.store

        def lose() -> None:
            if self.store is store:
                self._disquiet()
                self.counts["failover"] += self.store.restore(snapshot)

        self.at(self.now_ms + fault.amount, None, lose)

    def _disquiet(self) -> None:
        """Leases that were relied on until now may be over; in the longest lease from now everybody knows."""
        lease_ms = round(1_000 * max(job.options["lease"] for job in self.plan.jobs))
        self.unquiet.append((self.now_ms, self.now_ms + lease_ms))

    def _lost_all(self) -> None:
        self._disquiet()
        self.entries.append(Entry("loss", "", self.store_ms))
        self.store = self._new_store()

    def faces(self, kind: str, who: str | None = None) -> Fault | None:
        """The fault of that kind that is on, for that instance or (None) for the store."""
        for fault in self.active:
            if fault.kind == kind and fault.who == who:
                return fault
        return None


def member_of(token: str) -> str:
    """The name of the instance that made up a token."""
    return token.split("-")[1]


def slots(job: JobPlan, first_ms: int, last_ms: int) -> range:
    """The slots of a job in [first_ms, last_ms]."""
    return range(-(-first_ms // job.every_ms) * job.every_ms, last_ms + 1, job.every_ms)


__all__ = ["Cluster", "Member", "member_of", "slots"]
