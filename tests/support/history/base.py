"""What a history is made of, and the list of the invariants. Pure; any thread may use it.

A `History` holds what is known of some instances and their store: the store's decisions in its own order, the facts
that processes journaled, the runs that are left, and how the jobs were configured. Any of them may be missing; what
can't be judged without it then isn't.

Facts are those of `instance_program`, as dictionaries. `t` is a time line that all processes share (CLOCK_MONOTONIC, or
a simulation's), `pid` says whose fact it is:

- `decided` the store started an attempt just then (known in a simulation only); `overlap` is what its claim said
- `start` a handler begins: job, slot, attempt, token, fence, resume
- `effect` a check of a handler's has passed; `at` is when that check began
- `local` a first attempt tells the local time that its slot stands for, after a check that began `at`
- `saving`, `saved` a checkpoint is sent; it is known to be stored
- `event` a listener got that event
- `stopping` a process was told to stop; `within_s` says how long that may take, if anybody knows
- `asked` a claim left a process after that (known in a simulation only)
- `main-end` a process has come to its own end; `killed` it was killed all the same
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal

from leaselib import Run
from leaselib._config.options import JobOptions
from leaselib._model.enums import Overlap
from leaselib._model.records import ClaimRequest, ClaimResponse, Record

Fact = Mapping[str, Any]

INVARIANTS = {
    "S1": "At most one run of a job is live after every decision, if all claims of the job say `skip`. A `skip` claim "
    "never starts an attempt while another run of the job is live, whoever started that one. In such a job no check of "
    "an attempt passes once an attempt of another run has begun.",
    "S2": "Attempts of a run are 1, 2, 3 and on; each has a token that no other attempt anywhere has. Those that start "
    "in processes are those that the store knows.",
    "S3": "The next attempt starts only once the lease in force is over, or was released.",
    "S4": "A heartbeat, finish or release is true only with the current token, while running and not released; or it "
    "repeats a finish or release that was accepted, and then changes nothing. A refused one changes nothing.",
    "S5": "A released run stays released until its next attempt: nothing renews it, its claim isn't won again.",
    "S6": "An ended run never changes. `success` and `failed` come from a finish only, of an attempt whose handler had "
    "started; `interrupted` comes from a claim only. (One that was cancelled is `failed` as soon as the store sees "
    "that nobody is at work on it.)",
    "S7": "A new run never starts after one of a later slot that isn't in the store's future (`skip` jobs).",
    "S8": "An attempt after the first never starts once such a later run has started (`skip` jobs). Of the runs that "
    "it removed a store remembers the highest slot only: while that lies in its future, the other removed ones don't "
    "count.",
    "S9": "A slot is started as attempt 1 once, through trimming, purging and steps of the clock.",
    "S10": "Starts of a run that no hand-over preceded are at most the largest max_attempts of its claims.",
    "S11": "A new run starts at most its allowed lateness + 10 s late.",
    "S12": "A new run starts at most a second early.",
    "S13": "A run becomes `interrupted` only if it isn't live, and has no attempts left or a newer run has started. "
    "(Or one of the two lies in the store's future, whose clock was set back, and a `skip` claim started the other one "
    "in the same step: the dead one's runner must not renew beside it.)",
    "S14": "One token yields one attempt: every `won` for it names the same run, attempt and fence, and so does the "
    "handler that is started.",
    "S15": "A handler starts only with a token that the store made an attempt of.",
    "S16": "A token's handler starts once, over all processes; nothing else has effects.",
    "S17": "No check of an attempt passes once a later attempt of the run has begun, unless the job goes on without "
    "its store (on_store_loss).",
    "S18": "Once a heartbeat of a token was refused, the store takes nothing more from that token.",
    "S19": "An attempt whose process lived to its own end has exactly one of success, failed, lost and interrupted as "
    "its last event (`lost` may be followed by what the store told in the end). Success and failed are what the store "
    "accepted, and what its record says, where that is still there.",
    "S20": "The fence of each start of a job is greater than all before; it never changes otherwise, and handlers get "
    "it. (After a loss of data whose fences a clock that was set back can't make up for, only than those that are "
    "left.)",
    "S21": "A run's checkpoint is the last one that was accepted for it, and its next attempt resumes from that. With "
    "the run's end it goes.",
    "S22": "A claim removes only ended runs that are outside the newest history_size and older than any claim may ask "
    "for; a purge removes running ones only by force; nothing else removes any.",
    "S23": "A handler starts at most 100 ms after the store said that its instance holds the run, or after its process "
    "woke: never behind another handler.",
    "S24": "An operation on one job changes no other job and no other namespace.",
    "S25": "Once an instance is told to stop no claim leaves it, and once it says that it has stopped no check passes.",
    "S26": "A runner's name is of one process, and so is whatever a token's handler does: also after a fork.",
    "S27": "Every record that is written has an allowed shape: what goes together is there, and nothing else.",
    "S28": "A claim's answer names the token of the claim.",
    "S29": "Trouble with the store, or with the records of one job, is told once when it begins and once when it ends; "
    "that it has ended isn't told while it goes on.",
    "S30": "One run starts for each local time that a schedule names, also where instances have different time zone "
    "data (`skip` jobs). A store remembers the latest local time only: while that one's slot lies in its future, none "
    "counts.",
    "S31": "A slot that was refused as an overlap isn't caught up: the run that was in its way goes on, also after a "
    "restart. (Of the slots that it refused a store remembers the latest only.)",
    "S32": "While a job is paused no slot of it starts anew, nor does one afterwards that was due before the pause "
    "ended. What people do to a job changes none of its runs, but for a cancellation the one that it names.",
    "S33": "No slot starts anew that was due before the job's schedule was changed, and none of another schedule than "
    "the one that was set.",
    "S34": "Once the store has taken a run's cancellation no further attempt of it starts, and no handler.",
    "S35": "A request for a run starts one run at most, however many instances hear of it.",
    "L1": "Every slot that was due in peace was dealt with, and in time: it has a run, or an answer or an event that "
    "says why not. The reason in an answer is true when it is decided (so that no dead run is ever in the way: L4).",
    "L2": "No run is left alone in peace: once its lease is over (L2, L5) or released (L3), an instance that watches "
    "it decides on it within two heartbeats and the time of a request. If none watches it, one finds it within 75 "
    "seconds more.",
    "L6": "A handler whose instance can't reach the store is told so 250 ms after trust in its lease ended, or after "
    "its process woke, at the latest.",
    "L7": "A process that was told to stop says that it has stopped within the time that it has for that.",
    "L8": "When an instance starts, the latest slot, if nobody has dealt with it and it may be caught up (L15), is "
    "dealt with within its jitter and the time of a request.",
    "L9": "Nobody watches a run for long after its end.",
    "L10": "When a store is back after an outage, no instance asks more than three times in the first second for each "
    "run, watch and slot, beside its heartbeats.",
    "L11": "An instance whose own clock was stepped asks the store for the time within a second. (What a step of the "
    "store's clock may do to slots is L1.)",
    "L12": "Nothing is left over: a process that rests holds what it held when it rested before.",
    "L13": "Whoever waits for the lock of a SQLite file that nobody holds for long gets it: 99 in 100 within half a "
    "second, and everybody before the time-out.",
    "L14": "A handler whose time is over (max_runtime) keeps its run from others for a lease more; nothing "
    "renews it then.",
    "L15": "A missed slot is caught up only while the next one is further away than a second, or than itself: it would "
    "keep that from starting.",
    "L16": "A job goes on in peace, also once a store's clock that ran ahead for long is set right: not all its slots "
    "are refused as too late.",
    "L17": "The handler of a run that was cancelled is told so within two heartbeats.",
}
"""What `check` and `liveness` report, by id. All hold also when the store's clock is stepped, but for S1 and S17 of
processes. A store that loses data is excused from S2 and S9 for what it lost, if the loss is recorded as an entry."""


@dataclass(frozen=True)
class Violation:
    """What breaks an invariant. index: the entry of the decisions, if it is one of them."""

    id: str
    text: str
    index: int | None = None

    def __str__(self) -> str:
        where = "" if self.index is None else f" at entry {self.index}"
        return f"{self.id}{where}: {self.text}"


@dataclass(slots=True)  # not frozen, which would make the making of one three times as slow; nobody changes one
class Entry:
    """One decision of a store.

    job: which job it was about; of a `loss`: which job's data was lost, or "" for all of the namespace.
    now_ms: the store's clock when it decided.
    answer: a claim's answer; whether a heartbeat, finish or release was accepted; how many runs a purge removed; None
        if nobody knows, since only what changed was seen.
    puts: every record that it wrote, as it is stored afterwards.
    drops: job and slot of every record that it removed.
    request: what a claim asked.
    status, error, checkpoint: what a finish, heartbeat, release or cancellation brought; a finish's checkpoint is its
        last words.
    force: whether a purge may remove running runs.
    notes: what people set of a job with a `steer`; of a `loss`: what the job still has of that.
    elsewhere: other namespaces in which something changed with it.
    floor_ms: of a `loss`: the floor that the job still has; `puts` are the records that it still has.
    """

    op: Literal["claim", "heartbeat", "finish", "release", "purge", "loss", "cancel", "steer"]
    job: str
    now_ms: int
    answer: ClaimResponse | bool | int | None = 0
    puts: tuple[Record, ...] = ()
    drops: tuple[tuple[str, int], ...] = ()
    slot_ms: int = 0
    token: str = ""
    request: ClaimRequest | None = None
    status: str | None = None
    error: str | None = None
    checkpoint: str | None = None
    force: bool = False
    namespace: str = "default"
    elsewhere: tuple[str, ...] = ()
    floor_ms: int | None = None
    notes: Mapping[str, Any] = field(default_factory=dict)


@dataclass(frozen=True)
class JobProfile:
    """How a job is configured, over all instances that have it.

    overlap: `skip` and `allow` if all agree; `mixed` if they don't.
    max_attempts, fewest_attempts: the largest and the smallest that one of them allows.
    trusts_store: whether handlers are told when the store is lost, on every instance.
    late_ms: the largest lateness that one of them allows a slot that is caught up; `max_late_ms`, one that is claimed
        in time.
    history_size: the smallest.
    """

    overlap: Literal["skip", "allow", "mixed"] = "skip"
    max_attempts: int = 3
    fewest_attempts: int = 3
    trusts_store: bool = True
    late_ms: int = 300_000
    max_late_ms: int = 60_000
    keep_ms: int = 60_000
    history_size: int = 100

    @staticmethod
    def of(options: Iterable[JobOptions]) -> JobProfile:
        """The profile of a job that instances have with these options, at least one."""
        them = list(options)
        overlaps: set[Overlap] = {it.overlap for it in them}
        return JobProfile(
            overlap=overlaps.pop() if len(overlaps) == 1 else "mixed",
            max_attempts=max(it.max_attempts for it in them),
            fewest_attempts=min(it.max_attempts for it in them),
            trusts_store=all(it.on_store_loss == "abort" for it in them),
            late_ms=max(it.keep_ms for it in them),
            max_late_ms=max(it.max_late_ms + 2 * it.heartbeat_ms for it in them),  # put off after an outage
            keep_ms=min(it.keep_ms for it in them),
            history_size=min(it.history_size for it in them),
        )


@dataclass(frozen=True)
class History:
    """See the module's text.

    decisions: what the store decided, in its order; empty if it isn't known.
    facts: what was journaled, in the order in which it was.
    records: every run that the store still has.
    jobs: by name; a job that isn't there is known by its decisions only.
    unquiet: from when to when leases can't be relied on, as the store's clock was stepped or data was lost: for as long
        as leases last from then on. In order, on the time line of the facts.
    kept: whether the store has kept all that it was told.
    """

    decisions: Sequence[Entry] = ()
    facts: Sequence[Fact] = ()
    records: Sequence[Run] = ()
    jobs: Mapping[str, JobProfile] = field(default_factory=dict)
    unquiet: Sequence[tuple[float, float]] = ()
    kept: bool = True

    def quiet_time(self, at: float) -> int | None:
        """Which of the times between the unquiet ones that is, counted from 0; None if it is in none."""
        begun = [until for since, until in self.unquiet if since <= at]
        return None if any(until >= at for until in begun) else len(begun)
