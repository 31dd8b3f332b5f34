"""Build sequences of store decisions for the tests of the checkers."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from leaselib._model.records import ClaimRequest, ClaimResponse, PastAttempt, Record
from tests.support.history.base import Entry
from tests.support.values import replace

JOB = "job"
T0 = 1_000_000


def request(slot_ms: int = T0, token: str = "a", **options: Any) -> ClaimRequest:
    defaults: dict[str, Any] = {
        "job": JOB,
        "slot_ms": slot_ms,
        "token": token,
        "runner": "r",
        "lease_ms": 10_000,
        "max_attempts": 2,
        "overlap": "skip",
        "max_late_ms": 60_000,
        "keep_ms": 60_000,
        "history_size": 100,
        "reason": "scheduled",
        "takeover_of": None,
    }
    return ClaimRequest(**{**defaults, **options})


def record(slot_ms: int = T0, token: str = "a", now_ms: int = T0, **fields: Any) -> Record:
    """Return a run that has just started."""
    defaults: dict[str, Any] = {
        "job": JOB,
        "slot_ms": slot_ms,
        "status": "running",
        "attempt": 1,
        "handovers": 0,
        "token": token,
        "runner": "r",
        "fence": now_ms,
        "lease_ms": 10_000,
        "lease_end_ms": now_ms + 10_000,
        "released": False,
        "reason": "scheduled",
        "started_ms": now_ms,
    }
    run = Record(**{**defaults, **fields})
    past = tuple(
        PastAttempt(number=n, runner="r", started_ms=slot_ms, ended_ms=now_ms, outcome="expired")
        for n in range(1, run.attempt)
    )
    return run if "past" in fields else replace(run, past=past)


@dataclass
class Decisions:
    """Build a list of decisions."""

    entries: list[Entry]

    def claim(
        self,
        run: Record,
        now_ms: int = T0,
        *more: Record,
        outcome: str = "won",
        drops: tuple[int, ...] = (),
        put: bool = True,
        **options: Any,
    ) -> Record:
        """Add a claim for `run`, which also writes the records in `more`."""
        claim_request = request(run.slot_ms, run.token, **options)
        response = ClaimResponse(outcome=outcome, token=run.token, now_ms=now_ms, epoch="1-0", record=run)
        puts = (run, *more) if put else more
        dropped = tuple((JOB, slot) for slot in drops)
        self.entries.append(
            Entry(
                "claim",
                JOB,
                now_ms,
                response=response,
                puts=puts,
                drops=dropped,
                slot_ms=run.slot_ms,
                token=run.token,
                request=claim_request,
            )
        )
        return run

    def op(self, op: str, run: Record, now_ms: int, response: bool = True, **changes: Any) -> Record:
        """Add a heartbeat, finish or release.

        `by` overrides the token, `sent_*` arguments are request fields, and other arguments change the run.
        """
        token = changes.pop("by", run.token)
        sent = {key: changes.pop(f"sent_{key}") for key in ("status", "checkpoint") if f"sent_{key}" in changes}
        changed = replace(run, **changes)
        puts = (changed,) if changes else ()
        self.entries.append(
            Entry(op, JOB, now_ms, response=response, puts=puts, drops=(), slot_ms=run.slot_ms, token=token, **sent)
        )
        return changed

    def won(self, slot_ms: int = T0, token: str = "a", now_ms: int | None = None, **fields: Any) -> Record:
        """Add a claim that starts a new run."""
        now_ms = slot_ms if now_ms is None else now_ms
        return self.claim(record(slot_ms, token, now_ms, **fields), now_ms)

    def ended(self, slot_ms: int = T0, token: str = "a") -> Record:
        """Add a run that finishes after one second."""
        run = self.won(slot_ms, token)
        return self.op("finish", run, slot_ms + 1000, sent_status="success", status="success", ended_ms=slot_ms + 1000)

    def released(self) -> Record:
        """Add a run that is released after one second."""
        return self.op("release", self.won(), T0 + 1000, released=True, handovers=1, lease_end_ms=T0 + 1000)
