"""The network between the instances and their store: what becomes of each trip, in how many copies. One thread.

What chance decides is drawn from the sender's own generator, always as many draws, whatever faults are on.
"""

from __future__ import annotations

import random
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any

from tests.support.harness import START_MS, Fate, Trip, away

if TYPE_CHECKING:
    from tests.simulation.cluster import Cluster
    from tests.simulation.member import Member
    from tests.simulation.split import OldPrimary

LATENCY_MS = 12
"""A message travels for up to so long when nothing is wrong."""


class Sent:
    """A trip that was sent: what comes first, answers, a failure or the time-out, is what its sender hears of it."""

    def __init__(self, member: Member, trip: Trip, back: Callable[[list[Any]], None]) -> None:
        self._member, self._cluster, self._trip, self._back = member, member.world, trip, back
        self._open = True

    def go(self, way: Way) -> None:
        """On its way, in as many copies as the network makes of it."""
        cluster = self._cluster
        for number, (out_ms, back_ms) in enumerate(way.copies):
            arrive = partial(self._arrive, number, back_ms)
            cluster.at(cluster.now_ms + out_ms, None, arrive)
        if way.refused_ms is not None:
            self._fail(0, way.refused_ms, "connection reset")
        late = self._failed("timed out")
        cluster.at(cluster.now_ms + self._trip.timeout_ms, self._member, lambda: self._settle(late))

    def _failed(self, text: str) -> list[Any]:
        fate = Fate(error=away(text), place=bool(self._cluster.plan.place))
        return [fate.error_of(call) or fate.error for call in self._trip.calls]

    def _fail(self, copy: int, back_ms: int | None, text: str) -> None:
        self._reply(copy, back_ms, self._failed(text))

    def _reply(self, copy: int, back_ms: int | None, answers: list[Any]) -> None:
        if back_ms is not None:
            self._cluster.at(self._cluster.now_ms + back_ms, self._member, lambda: self._settle(answers, copy))

    def _settle(self, answers: list[Any], copy: int = 0) -> None:
        if self._open:
            self._open = False
            self._cluster.counts["a copy's answer"] += copy
            self._back(answers)

    def _arrive(self, copy: int, back_ms: int | None) -> None:
        cluster = self._cluster
        frozen = cluster.faces("freeze-store")
        if cluster.old is not None and self._member.place in cluster.old.places:
            self._arrive_at(cluster.old, copy, back_ms)
        elif frozen is not None:
            thawed_ms = START_MS + frozen.at_ms + frozen.for_ms + 1
            cluster.at(thawed_ms + (back_ms or 0), None, lambda: self._arrive(copy, back_ms))
        elif cluster.faces("outage") is not None:
            self._fail(copy, back_ms, "connection refused")
        elif self._trip.writes and cluster.faces("refuse-writes") is not None:
            self._fail(copy, back_ms, "out of memory")
        else:
            self._reply(copy, back_ms, cluster.store.execute([call.body for call in self._trip.calls], 1))

    def _arrive_at(self, old: OldPrimary, copy: int, back_ms: int | None) -> None:
        if self._trip.writes and self._cluster.now_ms >= old.refuses_ms:
            self._cluster.counts["refused by the old primary"] += 1
            self._fail(copy, back_ms, "not enough good replicas to write")
        else:
            answers, waited_ms = old.answer(self._trip)
            self._reply(copy, None if back_ms is None else back_ms + waited_ms, answers)


class Way:
    """What the network does with one trip.

    copies: for each copy of the request when it arrives, and how long its answer travels; None: it is lost.
    refused_ms: when the sender is told that its connection broke, or None.
    """

    def __init__(self, chance: random.Random, cluster: Cluster, place: str) -> None:
        draw = chance.random  # five draws, whatever is on
        out_ms, back_ms = 1 + int(draw() * LATENCY_MS), 1 + int(draw() * LATENCY_MS)
        draws = (draw(), draw(), draw())
        self.copies: list[tuple[int, int | None]] = [(out_ms, back_ms)]
        self.refused_ms: int | None = None
        if not cluster.active:
            return
        if cluster.faces("cut", place):
            self.copies = []
            self.refused_ms = 1 + int(draws[0] * 20) if draws[1] < 0.5 else None
            return
        delay, hold = cluster.faces("delay", place), cluster.faces("hold", place)
        if delay is not None:
            out_ms, back_ms = out_ms + int(draws[0] * delay.amount), back_ms + int(draws[1] * delay.amount)
        if hold is not None and draws[0] < 0.5:
            out_ms += hold.amount
        answer_ms: int | None = back_ms
        if cluster.faces("drop-answers", place):
            answer_ms = None
            self.refused_ms = out_ms + 5 if draws[1] < 0.5 else None
        self.copies = [(out_ms, answer_ms)]
        duplicate = cluster.faces("duplicate", place)
        if duplicate is not None:
            later_ms = duplicate.amount or int(draws[2] * 2_000)
            if draws[0] < 0.3 and not duplicate.amount:  # for others to have taken over, and over in the calm time
                later_ms = max(later_ms, min(10 * later_ms, START_MS + cluster.plan.calm_ms - cluster.now_ms))
            self.copies.append((out_ms + 1 + later_ms, answer_ms))
            if draws[1] < 0.4 and answer_ms is not None:  # the copy's answer comes first, or none but that
                self.copies[0] = (out_ms, answer_ms + later_ms + LATENCY_MS if draws[1] < 0.2 else None)
