"""Frozen values that the rules, the stores and the instances pass to one another. No I/O, no clock, no threads.

Two shapes of a run live here. `Record` is what stores keep and rules judge: whole milliseconds since the epoch and the
checkpoint as JSON text. `Run` is what users see: aware UTC datetimes, seconds, the checkpoint as a value.
"""

from __future__ import annotations

import functools
import json
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Literal, NamedTuple, TypedDict

from leaselib._model.enums import (
    Outcome,
    Overlap,
    Reason,
    Status,
)
from leaselib._model.views import Attempt, JobStatus, Override, Run, Skip
from leaselib._util.clock import from_ms
from leaselib.errors import StoreError

MAX_ERROR_BYTES = 4096
"""Error texts are cut to this many bytes of UTF-8."""
_EPOCH = re.compile(r"[0-9]{1,15}-[^\s]{1,80}")


class PastAttempt(NamedTuple):
    """An attempt of a run that is over: it was taken over (`expired`) or released (`handed-over`)."""

    number: int
    runner: str
    started_ms: int
    ended_ms: int
    outcome: Literal["expired", "handed-over"]


class Record(NamedTuple):
    """A run as stores keep it, with the fields of `Run`. Times are milliseconds on the store's clock."""

    job: str
    slot_ms: int
    status: Status
    attempt: int
    handovers: int  # accepted releases
    token: str
    runner: str
    fence: int
    lease_ms: int
    lease_end_ms: int  # when it was released, if it was
    released: bool
    reason: Reason
    started_ms: int
    ended_ms: int | None = None
    error: str | None = None  # while it runs: who cancelled it, and why
    checkpoint: str | None = None  # once it has ended: what its handler told last as `progress`, and the `result`
    past: tuple[PastAttempt, ...] = ()  # those before the latest

    def live(self, now_ms: int) -> bool:
        """Whether the runner is known to be alive: running, not released, and the lease end is still to come."""
        return self.status == "running" and not self.released and self.lease_end_ms > now_ms

    def to_run(self) -> Run:
        """This record as users see it."""
        ended_at = None if self.ended_ms is None else from_ms(self.ended_ms)
        outcome = None if self.status == "running" else self.status
        latest = Attempt(self.attempt, self.runner, from_ms(self.started_ms), ended_at, outcome)
        kept = None if self.checkpoint is None else json.loads(self.checkpoint)
        words = kept if ended_at and isinstance(kept, dict) else {}
        past = (Attempt(a.number, a.runner, from_ms(a.started_ms), from_ms(a.ended_ms), a.outcome) for a in self.past)
        return Run(
            self.job,
            from_ms(self.slot_ms),
            self.status,
            self.attempt,
            self.handovers,
            self.token,
            self.runner,
            self.fence,
            self.lease_ms / 1000,
            from_ms(self.lease_end_ms),
            self.released,
            self.reason,
            latest.started_at,
            ended_at,
            self.error,
            None if ended_at else kept,
            (*past, latest),
            words.get("progress"),
            words.get("result"),
        )


class JobMetadata(TypedDict, total=False):
    """What else a store remembers of a job: one JSON object, in which keys of later versions stay as they are."""

    ran: list[int]
    """The first and the last slot of each of one or two ranges: all that was ever trimmed or purged lies in them."""
    skipped: list[Any]
    """The latest slot that a claim was refused for good, why, and how many were one after the other."""
    local: list[Any]
    """The latest slot that stands for a local time, and that time with its zone."""
    keep: int
    """The largest lateness that a claim of the job may have had, in milliseconds."""
    paused: list[Any]
    """Slots before that instant don't start, and with None none at all; since when, by whom, and why."""
    schedule: list[Any]
    """As `Schedule.describe` has it: what holds instead of the programs' own, if it isn't None; then as above. No slot
    before the change starts because of it."""


class JobRecord(NamedTuple):
    """What a store remembers of a job beside its runs. Nobody changes its notes: they are replaced."""

    fence: int = 0  # the last one handed out
    floor_ms: int | None = None  # the highest slot ever trimmed or purged
    ended: int = 0  # how many ended runs are kept
    notes: JobMetadata = {}  # noqa: RUF012


class JobState(NamedTuple):
    """A job at a glance, for instances and for people."""

    job: str
    unfinished: tuple[Record, ...] = ()  # oldest slot first
    notes: JobMetadata = {}  # noqa: RUF012  nobody changes them
    newest: Record | None = None  # without its past attempts, if the store saves work by that
    counts: Mapping[str, int] = {}  # of the newest runs, how many have each status

    def to_status(self, now_ms: int) -> JobStatus:
        """This state as users see it, at that time."""
        until_ms, paused_ms, paused_by, paused_why = self.notes.get("paused", (0, 0, "", ""))
        text, changed_ms, changed_by, changed_why = self.notes.get("schedule", (None, 0, "", ""))
        until = None if until_ms is None else from_ms(until_ms)
        slot_ms, reason, count = self.notes.get("skipped", (None, "", 0))
        return JobStatus(
            self.job,
            self.newest and self.newest.to_run(),
            tuple(record.to_run() for record in self.unfinished),
            self.counts,
            None if slot_ms is None else Skip(from_ms(slot_ms), reason, count),
            None,
            Override(from_ms(paused_ms), paused_by, paused_why, until) if until is None or until_ms > now_ms else None,
            None if text is None else Override(from_ms(changed_ms), changed_by, changed_why, None, text),
        )


class ClaimRequest(NamedTuple):
    """What an instance asks of the store."""

    job: str
    slot_ms: int
    token: str
    runner: str
    lease_ms: int
    max_attempts: int
    overlap: Overlap
    max_late_ms: int  # how late this claim may be: max_late, or catch_up
    keep_ms: int  # how late any claim of this job may be; younger runs are not trimmed
    history_size: int
    reason: Reason
    takeover_of: int | None  # the attempt that a backup saw; None asks for a new run
    local: str | None = None  # the local time that the slot stands for, `2026-01-31T06:00:00 Europe/Paris`, if any
    schedule: str | None = None  # by which it is due, as `Schedule.describe` has it


def first_attempt(request: ClaimRequest, now_ms: int, fence: int) -> Record:
    """What a won claim of a new run makes. Stores that answer with the fence alone leave the rest to this."""
    return Record(
        request.job,
        request.slot_ms,
        "running",
        1,
        0,
        request.token,
        request.runner,
        fence,
        request.lease_ms,
        now_ms + request.lease_ms,
        False,
        request.reason,
        now_ms,
    )


@dataclass(frozen=True, slots=True)
class ClaimResponse:
    """The store's answer to a claim."""

    outcome: Outcome  # README.md beside this file has a table of them
    token: str  # of the claim that this answers
    now_ms: int  # the store's clock when it decided
    epoch: str  # the store's identity: with another one the store was replaced or emptied
    record: Record | None = None  # what `run` is made of
    wait_ms: int = 0  # for `early`: how long until the slot
    interrupted: tuple[int, ...] = ()  # slots of dead runs of the job that this claim marked so
    replicated: bool = field(default=True, compare=False)  # with too few replicas the store raises instead
    job_epoch: str | None = field(default=None, compare=False)  # in a cluster, whose nodes lose data by themselves

    def __post_init__(self) -> None:
        check_epoch(self.epoch)
        if self.job_epoch:
            check_epoch(self.job_epoch)

    @property
    def run(self) -> Run | None:
        """The run that was claimed; for `overlap` the run in the way; None if there is none."""
        return None if self.record is None else self.record.to_run()

    @property
    def now(self) -> datetime:
        """The store's clock when it decided."""
        return from_ms(self.now_ms)

    @property
    def wait(self) -> float:
        """For `early`: seconds until the slot."""
        return self.wait_ms / 1000


@dataclass(frozen=True, slots=True)
class Pong:
    """A store's sign of life: its clock and its epoch, which is empty if it only looks at a namespace without one."""

    now: datetime
    epoch: str

    def __post_init__(self) -> None:
        if self.epoch:
            check_epoch(self.epoch)


@functools.lru_cache(maxsize=64)  # each answer tells one, mostly the same
def check_epoch(epoch: str) -> str:
    """A store's epoch itself, or StoreError. What a store keeps isn't trusted, and each answer comes by here."""
    if _EPOCH.fullmatch(epoch) is None:
        raise StoreError(
            f"the store's epoch can't be one: {epoch!r:.40}. It is milliseconds, a dash and random hex digits; see who "
            f"wrote it, and remove it"
        )
    return epoch


def epoch_ms(epoch: str) -> int:
    """When a store's epoch began, in milliseconds on its clock. An epoch is `<milliseconds>-<random hex>`."""
    return int(epoch.partition("-")[0])


def truncate_error(error: str) -> str:
    """An error text as stores keep it: no NUL, no lone surrogate, at most ERROR_BYTES bytes of UTF-8."""
    raw = error[:MAX_ERROR_BYTES].replace("\0", "\\x00").encode("utf-8", "backslashreplace")
    return raw[:MAX_ERROR_BYTES].decode("utf-8", "ignore")
