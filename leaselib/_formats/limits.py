"""What the store has about a handler's `concurrency` and `rate`. `_core.limits` enforces them."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any, NamedTuple

from leaselib._formats.decoding import optional, required
from leaselib._formats.entries import short_digest

GROWING_SAMPLES = 3
"""A backlog *only grows* once this many samples have found it larger, and none in between has found it smaller."""


class HandlerLimits(NamedTuple):
    """A handler's limits, as an instance reports them.

    Attributes:
        holds_back: Whether its jobs have recently had to wait for these limits.
        falls_behind: Whether their backlog only grows.
    """

    concurrency: int | None
    rate: str | None
    holds_back: bool = False
    falls_behind: bool = False

    @property
    def explains_waiting(self) -> bool:
        """Whether the handler's due jobs are only waiting for their turn, and so are not overdue."""
        return self.holds_back and not self.falls_behind

    def describe(self) -> str:
        """Return a text such as `2 at a time and 14/s`."""
        at_a_time = f"{self.concurrency} at a time" if self.concurrency else None
        return " and ".join(text for text in (at_a_time, self.rate) if text)

    @classmethod
    def decode(cls, fields: list[Any]) -> HandlerLimits:
        """Parse the stored list, or raise one of `DECODE_ERRORS`."""
        return cls(optional(fields[0], int), optional(fields[1], str), bool(fields[2]), bool(fields[3]))


class Backlog(NamedTuple):
    """The latest sample of a handler's due jobs. `growth` counts the larger samples since the last smaller one."""

    at_ms: int = 0
    size: int = 0
    growth: int = 0

    @property
    def only_grows(self) -> bool:
        """Whether jobs keep arriving faster than they start."""
        return self.growth >= GROWING_SAMPLES

    def with_sample(self, at_ms: int, size: int, max_age_ms: float) -> Backlog:
        """Return the next state. A previous sample that is older than `max_age_ms` belongs to an earlier backlog."""
        if size < self.size or abs(at_ms - self.at_ms) > max_age_ms:
            return Backlog(at_ms, size)
        return Backlog(at_ms, size, self.growth + (size > self.size))


class TurnRecord(NamedTuple):
    """Says which instance may start a handler's jobs. All times are on the store's clock.

    Attributes:
        holder: The token of the instance that last had the turn.
        serial: Differs in each of that instance's writes, so that a conditional update notices every change.
        end_ms: When the turn ends, or 0 if it has been returned.
        next_start_ms: The earliest time at which the rate lets the next holder start a job.
        jobs: The jobs whose runs were unfinished when the turn was returned, or None if they are unknown.
    """

    holder: str = ""
    serial: int = 0
    end_ms: int = 0
    next_start_ms: int = 0
    jobs: tuple[str, ...] | None = None
    backlog: Backlog = Backlog()

    def encode(self) -> str:
        """Return the value of the metadata key `turn`."""
        return json.dumps(self)

    @classmethod
    def decode(cls, metadata: Mapping[str, Any]) -> TurnRecord:
        """Parse the metadata of the turn's record, or raise one of `DECODE_ERRORS`."""
        holder, serial, end_ms, next_start_ms, jobs, backlog, *_ = json.loads(metadata["turn"])
        return cls(
            holder=required(holder, str),
            serial=required(serial, int),
            end_ms=required(end_ms, int),
            next_start_ms=required(next_start_ms, int),
            jobs=None if jobs is None else tuple(required(name, str) for name in jobs),
            backlog=Backlog(*(required(value, int) for value in backlog)),
        )


def turn_record_name(handler: str) -> str:
    """Return the name of the unlisted record that has a handler's turn. No job's name can have its first character."""
    return f"\x7fturn:{short_digest(handler)}"
