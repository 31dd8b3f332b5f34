"""An instance in a simulated cluster: its calls meet the network's faults, its clocks drift, and it is judged at once.

Judged here is what only a look into the core tells: S15, S17, S23, S25, L6, L11, L14 and L15 of `history.INVARIANTS`.
One thread, on the cluster's virtual time.
"""

from __future__ import annotations

import json
import random
from collections.abc import Callable, Iterator
from itertools import pairwise
from typing import TYPE_CHECKING, Any

from leaselib._core import Attempt, Crew
from leaselib._model.records import Record
from leaselib._model.requests import Finish
from leaselib._runtime.engine import NEWS_MS
from leaselib.errors import StoreError
from tests.simulation.network import LATENCY_MS, Sent, Way
from tests.simulation.plan import JobPlan, spec_of
from tests.support.harness import START_MS, Call, Instance, JobSpec, Trip
from tests.support.history import Fact, liveness

if TYPE_CHECKING:
    from tests.simulation.cluster import Cluster

THAW_MS = 20
"""What became due while a process was paused happens within this, in any order."""


class Member(Instance):
    """An instance whose calls meet the faults of the cluster's network, and whose clocks drift.

    Attributes:
        place: the name of its place in the plan; after a restart another member has it.
        version: of the program, 0 or 1: see `spec_of`.
        trusted: token: the boot time just before the last successful claim or heartbeat was sent.
        stopped_ms: when it was told to stop, in the world's time.
        gone_ms: when its process ended, in the world's time.
        busy: since when it has had a free worker and a store, or not, as (the world's time, whether it has both); the
            first is its start.
        yes_ms: token: when the store's last yes to its claim or heartbeat was heard, in the world's time.
        pinged_ms: whenever it asked the store for the time, in the world's.
        pauses_until_ms: it is paused as soon as a claim of its is won, until then in the world's time.
    """

    world: Cluster

    def __init__(self, cluster: Cluster, place: str, number: int, version: int) -> None:
        plan = self.plan = cluster.plan
        self.ppm = plan.drift_ppm[place]
        crew = Crew(plan.workers)
        if plan.peopled:
            crew = Crew(plan.workers, card={"version": "1", "workers": plan.workers, "since": 0}, news_ms=NEWS_MS)
        super().__init__(cluster, f"{place}.{number}" if number else place, crew, None, plan.place)
        self.place, self.number, self.version = place, number, version
        self.wall_offset_ms = plan.wall_offset_ms[place]
        self.trusted: dict[str, int] = {}
        self.stopped_ms: int | None = None
        self.gone_ms: int | None = None
        self.busy: list[tuple[int, bool]] = [(cluster.now_ms, True)]
        self.pauses_until_ms = 0
        self.yes_ms: dict[str, int] = {}
        self.pinged_ms: list[int] = []
        self._caught_up: set[str | None] = set()  # the tokens of claims of missed slots
        self._net = random.Random(f"{plan.seed}-net-{self.name}")

    @property
    def boot_ms(self) -> int:
        """This machine's boot clock, which drifts."""
        passed_ms = self.world.now_ms - START_MS
        return START_MS + self.boot_offset_ms + passed_ms + passed_ms * self.ppm // 1_000_000

    def true_ms(self, boot_ms: int) -> int:
        """See Instance; rounded up, so that what is due then is due."""
        passed_ms = boot_ms - self.boot_offset_ms - START_MS
        return START_MS + -(-passed_ms * 1_000_000 // (1_000_000 + self.ppm))

    def spec(self, job: JobPlan) -> JobSpec:
        """The job as this process has it."""
        return spec_of(job, self.version, self.plan.behind[self.place])

    def stop(self) -> None:
        """The decision to stop."""
        self.stopped_ms = self.world.now_ms
        self.world.facts.append({"t": self.stopped_ms, "fact": "stopping", "pid": self.name})
        super().stop()
        self.world.at(self.stopped_ms + self.plan.stop_ms, self, self._stop_waiting)

    def _stop_waiting(self) -> None:
        """stop() gives up on handlers that go on, and returns."""
        self.world.counts["abandoned"] += len(self.core.attempts)
        self.abandon()
        self.tell("stopped")

    def do_without(self, job: JobPlan, for_ms: int) -> None:
        """The program removes a job, and adds it again after that time."""
        if job.name not in self.core.jobs or self.core.stopping or self.core.jobs[job.name].trouble:
            return  # what a job has told of its trouble is forgotten with it
        self.remove(job.name)
        self.world.counts["removed"] += 1
        self.world.at(self.world.now_ms + for_ms, self, lambda: self.add(self.spec(job)))

    def finish_inside(self, attempt: Attempt, how: str) -> None:
        """The handler calls ctx.finish in a transaction on the store's own database, which ends at once."""
        record, world = attempt.record, self.world
        if attempt.state != "running" or attempt.abort_reason is not None or attempt.expired(self.boot_ms):
            return  # ctx.check() raises
        self.decide(lambda _: attempt.finishing())
        if how == "fail" or world.active:  # whatever is wrong with the store or the way to it
            self.decide(attempt.finish_undone)
            return
        run = world.run(record.slot_ms, record.job)
        if run is None or (run.token, run.status, run.released) != (record.token, "running", False):
            self.decide(lambda _: self.core.attempts.lose(attempt, "refused"))
            return
        if how == "commit":
            world.store.execute([Finish(record.job, record.slot_ms, record.token, "success")], 1)
        world.counts[f"ctx.finish, {how}"] += 1
        self.decide(lambda _: attempt.finish_written())

    def step_wall(self, ms: int) -> None:
        """The machine's time of day is set; L11, if nothing else happens in that second."""
        self.wall_offset_ms += ms
        stepped_ms, world, contact = self.world.now_ms, self.world, self.core.contact
        until_ms = stepped_ms + liveness.NOTICE_MS + THAW_MS
        calm = world.plan.calm_from(stepped_ms - START_MS, until_ms - START_MS, besides=("wall-step", ms))

        def judge() -> None:
            if contact.since_ms is None and not self.dead and not self.core.stopping:
                asked_ms = next((at_ms for at_ms in self.pinged_ms if at_ms >= stepped_ms), until_ms)
                what = f"{self.name} asked for the time after its clock was stepped by {ms} ms, if at all,"
                world.blame(liveness.soon("L11", what, stepped_ms, asked_ms, liveness.NOTICE_MS))

        if calm and contact.since_ms is None and contact.clock.offset_ms is not None:
            world.at(until_ms, None, judge)

    def remember(self, attempt: Attempt, value: str, *, flush: bool) -> None:
        """The handler calls ctx.checkpoint, and where people look ctx.progress."""
        if attempt.state == "running" and not attempt.inside:
            self.world.note("saving", self.name, attempt.record, value=json.loads(value))
            if self.plan.peopled:
                attempt.progress = [attempt.serial, None, value, 0]
            self.decide(lambda now_ms: attempt.remember(value, now_ms, flush=flush))

    def _note_saved(self, call: Call) -> None:
        """The store is known to have the checkpoint that went along."""
        attempt = self.core.attempts.get(call.token or "")
        if attempt is not None and call.body.checkpoint is not None and call.token not in self.world.misled:
            self.world.note("saved", self.name, attempt.record, value=json.loads(call.body.checkpoint))

    def manual_if_it_can(self, job: str) -> None:
        """run_now."""
        if job in self.core.jobs and not self.core.stopping:
            self.world.asked[job] += 1
            self.manual(job)

    # ---- trips ---------------------------------------------------------------------------------------------------

    def _send(self, trip: Trip, back: Callable[[list[Any]], None]) -> None:
        """Sends a trip into the network; its time-out counts from here."""
        cluster, sent_ms = self.world, self.boot_ms
        for call in trip.calls:
            if call.kind in ("ping", "probe"):
                self.pinged_ms.append(cluster.now_ms)
            elif call.kind == "heartbeat":
                self._judge_renewal(self.core.attempts[call.token or ""])
            elif call.kind == "finish" and call.body.words:
                cluster.counts["last progress"] += 1
            elif call.kind == "claim" and call.body.reason == "catch-up":
                self._judge_catch_up(call)
            watched = self.core.jobs[call.job].watched if call.job in self.core.jobs else {}
            if call.kind == "claim" and call.body.takeover_of and watched[call.body.slot_ms].held:
                cluster.counts["held back"] += 1
            if call.kind == "claim" and self.stopped_ms is not None:
                cluster.facts.append({"t": cluster.now_ms, "fact": "asked", "pid": self.name, "token": call.token})

        def take(answers: list[Any]) -> None:
            won = False
            for call, answer in zip(trip.calls, answers, strict=True):
                if not isinstance(answer, StoreError):
                    won |= self._heard(call, answer, sent_ms)
            back(answers)
            if won and self.pauses_until_ms > cluster.now_ms:
                self.freeze(self.pauses_until_ms - cluster.now_ms)

        Sent(self, trip, take).go(Way(self._net, cluster, self.place))

    def _heard(self, call: Call, answer: Any, sent_ms: int) -> bool:
        """The store answered a call. Returns whether a claim was won."""
        won = call.kind == "claim" and answer.outcome == "won"
        if won or (call.kind == "heartbeat" and answer):
            assert call.token is not None
            self.trusted[call.token] = max(sent_ms, self.trusted.get(call.token, sent_ms))
            self.yes_ms[call.token] = self.world.now_ms
        if answer is True and call.kind == "release" and call.token not in self.core.attempts:
            self.world.counts["orphan release"] += 1
        elif answer is True and call.kind in ("heartbeat", "release"):
            self._note_saved(call)
        return won

    def _judge_renewal(self, attempt: Attempt) -> None:
        """L14, of a handler that goes on."""
        longest_ms = attempt.job.options.max_runtime_ms
        if attempt.state == "running" and longest_ms is not None:
            over_ms, lease_ms = self.true_ms(attempt.started_ms + longest_ms), attempt.record.lease_ms
            what, now_ms = f"the time of {attempt.record.token} was over, and it was renewed", self.world.now_ms
            allowed_ms = lease_ms + liveness.TELL_MS
            self.world.blame(liveness.soon("L14", what, over_ms, now_ms, allowed_ms, self.frozen_until_ms))

    def _judge_catch_up(self, call: Call) -> None:
        """L15, of a claim's first send, while the store's clock is that of the world, and known well."""
        if self.plan.peopled:
            return  # who may have given the job another interval
        now_ms = self.world.now_ms
        slow = self.plan.slow(now_ms - START_MS, now_ms - START_MS)
        if call.token not in self._caught_up and not self.world.unquiet and not slow:
            job = next(job for job in self.plan.jobs if job.name == call.job)
            what, slot_ms = f"{self.name} claimed a missed slot", call.body.slot_ms
            self.world.blame(liveness.soon("L15", what, slot_ms, now_ms, job.catch_up_until_ms + LATENCY_MS))
        self._caught_up.add(call.token)

    # ---- handlers ------------------------------------------------------------------------------------------------

    def tell(self, name: str, record: Record | None = None, **about: Any) -> None:
        """See Port."""
        if name == "start" and record is not None:
            self._judge_start(record)
        if name == "store_ok" and about.get("job") is None:
            self._judge_store_ok()
        super().tell(name, record, **about)

    def _judge_start(self, record: Record) -> None:
        """S15, S23, S34: a handler starts while the lease is to be trusted, at once, and for no cancelled run."""
        token, cluster = record.token, self.world
        attempt = self.core.attempts[token]
        options, last_ms = attempt.job.options, self.trusted.get(token)
        trust_ends_ms = None if last_ms is None else last_ms + record.lease_ms - options.margin_ms
        if trust_ends_ms is None or self.boot_ms >= trust_ends_ms:
            cluster.problems.append(("S15", f"{token} starts on {self.name} with trust until {trust_ends_ms}"))
        else:
            what = f"the handler of {token} started"
            allowed_ms, said_ms = liveness.START_MS, self.yes_ms[token]
            cluster.blame(liveness.soon("S23", what, said_ms, cluster.now_ms, allowed_ms, self.frozen_until_ms))
        if record.error is not None:
            cluster.problems.append(("S34", f"{token} starts on {self.name}, and the store had said: {record.error}"))
        cluster.handlers.add(token)
        resume = None if record.checkpoint is None else json.loads(record.checkpoint)
        cluster.note("start", self.name, record, fence=record.fence, resume=resume)
        if last_ms is not None and self.boot_ms - last_ms >= options.heartbeat_ms:
            cluster.counts["slow start"] += 1

    def _start(self, attempt: Attempt) -> None:
        if self.boot_ms >= attempt.deadline_ms:
            self.world.counts["slept between win and start"] += 1
        super()._start(attempt)

    def abort(self, attempt: Attempt) -> None:
        """See Port."""
        if attempt.abort_reason == "unreachable":
            self._judge_own_deadline(attempt)
        super().abort(attempt)

    def handler_ended(self, attempt: Attempt, error: str | None) -> None:
        """See Instance."""
        trusted = attempt.abort_reason is None and not attempt.inside
        if trusted and attempt.job.options.on_store_loss == "abort":
            self._judge_own_deadline(attempt)
        super().handler_ended(attempt, error)

    def _judge_own_deadline(self, attempt: Attempt) -> None:
        """L6, of a handler that is told now that the store can't be reached, or ends untold."""
        token = attempt.record.token
        until_ms = self.trusted[token] + attempt.record.lease_ms - attempt.job.options.margin_ms
        what, now_ms = f"trust in {token} ended, and its handler was told", self.world.now_ms
        found = liveness.soon("L6", what, self.true_ms(until_ms), now_ms, liveness.TELL_MS, self.frozen_until_ms)
        self.world.blame(found)

    def _judge_store_ok(self) -> None:
        """S29: nothing is over while the store takes no writes, if nothing else was wrong with it."""
        fault = self.world.faces("refuse-writes")
        if fault is None or not self.world.plan.calm_from(
            fault.at_ms - 10_000, self.world.now_ms - START_MS, besides=("refuse-writes", 0)
        ):
            return
        self.world.problems.append(("S29", f"{self.name} told that the store is back, which takes no writes"))

    def decide(self, decision: Callable[[int], object]) -> None:
        """See Instance."""
        if self.dead:
            return
        super().decide(decision)
        core, runs = self.core, self.core.contact.runs
        if core.crew.free < 0:
            self.world.problems.append(("S23", f"{self.name} has more claims and handlers than workers"))
        able = core.crew.free > 0 and not runs.pause_ms
        if able != self.busy[-1][1]:
            self.busy.append((self.world.now_ms, able))
        for attempt in core.attempts.values():
            self._judge_deadline(attempt)

    def _judge_deadline(self, attempt: Attempt) -> None:
        """S17: trust ends with the margin, counted from just before the last accepted heartbeat or claim was sent."""
        sent_ms = self.trusted.get(attempt.record.token)
        if sent_ms is not None:
            latest_ms = sent_ms + attempt.record.lease_ms - attempt.job.options.margin_ms
            if attempt.deadline_ms > latest_ms:
                late = f"{attempt.record.token} is trusted {attempt.deadline_ms - latest_ms} ms too long"
                self.world.problems.append(("S17", late))

    def kill(self) -> None:
        """The process ends at once."""
        self.gone_ms = self.world.now_ms
        super().kill()

    def had_a_worker(self, since_ms: int, until_ms: int, within_ms: int) -> bool:
        """Whether between these, in the world's time, it was there, not told to stop, and had a free worker and a store
        for longer than that at a stretch.
        """
        until_ms = min(ms for ms in (until_ms, self.gone_ms, self.stopped_ms) if ms is not None)
        return any(
            free and min(end_ms, until_ms) - max(at_ms, since_ms) > within_ms
            for (at_ms, free), (end_ms, _) in pairwise([*self.busy, (until_ms, False)])
        )

    def told_facts(self) -> Iterator[Fact]:
        """Its events, as facts, but for those that slots alone are about."""
        for at, event in self.told:
            if event.token is not None or event.name in ("store_error", "store_ok", "stopped"):
                yield {
                    "t": at,
                    "fact": "event",
                    "pid": self.name,
                    "event": event.name,
                    "reason": event.reason,
                    "job": event.job,
                    "slot": event.slot_ms,
                    "attempt": event.attempt,
                    "token": event.token,
                }
