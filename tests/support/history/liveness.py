"""Whether things go on, and soon: S23, S35 and L1 to L17 of `base.INVARIANTS`, but for L7. Pure; any thread may use it.

When there was peace, and how long anything may take, only those know who made the history.
"""

from __future__ import annotations

import math
from collections.abc import Container, Hashable, Iterable, Iterator, Mapping

from leaselib import Run
from leaselib._util.clock import to_ms
from tests.support.history.base import Violation

Slot = tuple[str, int]
TELL_MS = 250
"""So much later than the end of trust a handler may be told (L6)."""
START_MS = 100
"""So much later than the store's answer a handler may start (S23)."""
NOTICE_MS = 1_000
"""So long may a step of an instance's clock go unnoticed (L11)."""
FOUND_MS = 75_000
"""So long may nobody know of a run whose instance is gone (L2)."""
TRIES = 3
"""So often may an instance ask for each thing in the first second after an outage, beside its heartbeats (L10)."""


def coverage(due: Iterable[Slot], dealt: Container[Slot]) -> Iterator[Violation]:
    """L1: of the slots that were due, those that nobody has dealt with."""
    for job, slot_ms in due:
        if (job, slot_ms) not in dealt:
            yield Violation("L1", f"slot {slot_ms} of {job} was lost: no run, no answer, no event")


def in_time(last_ms: Mapping[Slot, int], dealt: Mapping[Slot, int]) -> Iterator[Violation]:
    """L1: of the slots that could be dealt with until then, those for which it took longer; `dealt` says until when."""
    for (job, slot_ms), latest_ms in last_ms.items():
        dealt_ms = dealt.get((job, slot_ms), latest_ms)
        if dealt_ms > latest_ms:
            yield Violation("L1", f"slot {slot_ms} of {job} was dealt with {dealt_ms - latest_ms} ms too late")


def dead_runs(records: Iterable[Run], now_ms: int, allowed_ms: int) -> list[Violation]:
    """L2, of runs that the store had at `now_ms` on its own clock."""
    return [
        Violation("L2", f"{run.job} {to_ms(run.slot)}, attempt {run.attempt}, is running {over_ms} ms after its lease")
        for run in records
        if run.status == "running" and (over_ms := now_ms - to_ms(run.lease_end)) > allowed_ms
    ]


def soon(identifier: str, what: str, since_ms: int, at_ms: int, allowed_ms: int, woke_ms: int = 0) -> list[Violation]:
    """S23, L6, L8, L11, L14, L15, L17: what was to come within `allowed_ms` of `since_ms` and came at `at_ms`.

    All are on one clock.

    woke_ms: when the process that had to do it last went on after a pause.
    """
    took_ms = at_ms - max(since_ms, woke_ms)
    if took_ms <= allowed_ms:
        return []
    return [Violation(identifier, f"{what} after {took_ms} ms; {allowed_ms} are allowed")]


def storm(who: str, asked: Mapping[Hashable, int], beats: Mapping[Hashable, int]) -> list[Violation]:
    """L10: how often an instance asked for each thing in the first second after an outage.

    beats: how many heartbeats of each are due in a second, of those that have any.
    """
    allowed = sum(TRIES + beats.get(thing, 0) for thing in asked)
    total = sum(asked.values())
    if total <= allowed:
        return []
    return [Violation("L10", f"{who} asked {total} times for {len(asked)} things when the store was back")]


def going_on(job: str, answers: Mapping[str, int]) -> list[Violation]:
    """L16: what claims of a job's slots were answered in peace, and how often."""
    refused = answers.get("superseded", 0) + answers.get("late", 0)
    if refused < 2 or refused < sum(answers.values()):
        return []
    return [Violation("L16", f"{job} stands still: all {refused} claims of its slots were refused as too late")]


def requests(job: str, asked: int, started: int) -> list[Violation]:
    """S35: how many runs of a job people and programs asked for, and how many started by hand."""
    if started <= asked:
        return []
    return [Violation("S35", f"{started} runs of {job} started by hand, and {asked} were asked for")]


def waits(waited_ms: Iterable[int], most_ms: int, usual_ms: int) -> list[Violation]:
    """L13: how long each of many operations waited for a lock that nobody holds for long."""
    found = sorted(waited_ms)
    usual, longest = found[math.ceil(len(found) * 0.99) - 1], found[-1]
    if usual <= usual_ms and longest <= most_ms:
        return []
    return [Violation("L13", f"of {len(found)}, 99 in 100 waited for up to {usual} ms, and one for {longest} ms")]


def watches(ended: Iterable[tuple[str, Slot, int]], allowed_ms: int) -> Iterator[Violation]:
    """L9: of what is watched, by whom, and has ended that many milliseconds ago, what should not be any more."""
    for who, (job, slot_ms), ago_ms in ended:
        if ago_ms > allowed_ms:
            yield Violation("L9", f"{who} still watches slot {slot_ms} of {job}, which ended {ago_ms} ms ago")


def left_over(
    who: str, before: Mapping[str, int], after: Mapping[str, int], more: Mapping[str, int] | None = None
) -> Iterator[Violation]:
    """L12: of what a process held at rest before and holds at rest again, what isn't the same.

    more: of what there may be more than before, by how much; less of it is fine too.
    """
    for name, count in before.items():
        spare = (more or {}).get(name)
        if after[name] != count if spare is None else after[name] > count + spare:
            yield Violation("L12", f"{who} held {count} {name}, and holds {after[name]} now")
