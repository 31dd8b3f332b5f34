"""Recognize that a store has gone back in time, which is called a *rewind*. These functions do no I/O.

An instance that writes to the store also raises a counter in the entry table, its *mark*. A restored backup, a snapshot
or a replica that was behind has lower marks than an instance has seen, or lacks some.
"""

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from leaselib._leases.formats.entries import Entry
from leaselib._leases.rules.limits import MIN_ENTRY_AGE_MS

KEPT_MARKS = 20
"""The store keeps this many marks, and any others that are recent."""
BRIEF_LOSS_MS = 10_000
"""A loss of at most this much time is *brief*, as in a failover."""


class Mark(NamedTuple):
    """An instance's counter, and when the store wrote it."""

    number: int
    at_ms: int


type Marks = Mapping[str, Mark]


class Rewind(NamedTuple):
    """What an instance knows about a rewind that it has noticed.

    Attributes:
        intact_ms: The last time at which the store is known to have had all its data.
        is_brief: Whether the store has lost no mark that was older than `BRIEF_LOSS_MS` at that time.
        successes: The job and the slot of each run that this instance has recently reported as a success. After
            a long loss, that includes the last one of each loaded job, such as a job in code.
        own_tokens: The tokens of this instance's unfinished attempts.
        epoch: The ID of the store's data before the rewind.
        kept_ms: The time of the newest mark that has survived, or 0 if none has.
    """

    intact_ms: int
    is_brief: bool
    successes: frozenset[tuple[str, int]]
    own_tokens: frozenset[str]
    epoch: str | None
    kept_ms: int = 0


def read_marks(entries: Iterable[Entry]) -> dict[str, Mark]:
    """Return the marks by instance, without malformed ones."""
    valid = (entry for entry in entries if entry.text.isascii() and entry.text.isdigit() and len(entry.text) < 20)
    return {entry.name: Mark(int(entry.text), entry.at_ms) for entry in valid}


def lost_marks(seen: Marks, found: Marks) -> list[Mark]:
    """Return the marks that the store once had, and has lost.

    A mark that is lower but newer is not lost, because the late duplicate of an earlier write has lowered it. So this
    misses a rewind to just before a setback of the store's clock.
    """
    newest_ms = max((mark.at_ms for mark in found.values()), default=0)
    lost = []
    for name, mark in seen.items():
        if name not in found:
            newer_count = sum(other.at_ms >= mark.at_ms for other in found.values())
            may_be_evicted = newer_count >= KEPT_MARKS and mark.at_ms < newest_ms - MIN_ENTRY_AGE_MS // 2
            if not may_be_evicted:
                lost.append(mark)
        elif found[name].number < mark.number and found[name].at_ms <= mark.at_ms:
            lost.append(mark)
    return lost
