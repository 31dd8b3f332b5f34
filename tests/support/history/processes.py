"""Judges what processes journaled, and what the store kept of it. Pure, linear but for sorting; any thread may use it.

A process may be frozen between the moment in which its handler starts and the fact that says so, hence the order of
attempts is never taken from `start` alone where `decided` or a passed check tells better. A check that passed means
that the run was held when it began. What the invariants say stands in `base.INVARIANTS`.
"""

from __future__ import annotations

import itertools
import json
import math
from collections import Counter
from collections.abc import Hashable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

from leaselib import Run
from leaselib._util.clock import to_ms
from tests.support.history.base import Fact, History, JobProfile, Violation

Slot = tuple[str, int]
LAST = ("success", "failed", "lost", "interrupted")


@dataclass
class Attempt:
    """What the facts say of one token.

    starts: when its handlers began; empty if only an event told of it, or none did.
    told: when a listener was told that it starts.
    decided: when the store started it, where that is known.
    skip: whether its claim said so; None if only the job's profile tells.
    checks: when the first and the last of its checks began that passed, in each quiet time.
    """

    token: str
    job: str
    slot_ms: int
    number: int
    pid: Hashable = 0
    fence: int | None = None
    resume: Any = None
    starts: list[float] = field(default_factory=list)
    told: list[float] = field(default_factory=list)
    decided: float | None = None
    skip: bool | None = None
    checks: dict[int, tuple[float, float]] = field(default_factory=dict)
    words: list[Fact] = field(default_factory=list)

    def __str__(self) -> str:
        return f"attempt {self.number} of {self.job} {self.slot_ms} (token {self.token}, pid {self.pid})"

    @property
    def began(self) -> bool:
        """Whether a handler of it has started."""
        return bool(self.starts or self.told)

    def passed(self, at: float, quiet: int) -> None:
        """A check that began then, in that quiet time, has passed."""
        first, last = self.checks.get(quiet, (at, at))
        self.checks[quiet] = min(first, at), max(last, at)

    def last(self, quiet: int) -> float:
        """When the last check of that quiet time began that passed; before all times if none did."""
        return self.checks[quiet][1] if quiet in self.checks else -math.inf

    def begun(self) -> float:
        """When it had begun, at the latest."""
        return min((*self.starts, *self.told)) if self.decided is None else self.decided


def collect(history: History) -> tuple[dict[str, Attempt], list[Violation]]:
    """The attempts that began in processes, or that are known to have been decided, by token; and S16, S2."""
    attempts: dict[str, Attempt] = {}
    found: list[Violation] = []
    for fact in history.facts:
        token, kind = fact.get("token"), fact["fact"]
        if token is None:
            continue
        known = attempts.get(token)
        undone = known is not None and not known.starts and known.number != fact.get("attempt")  # by a loss of data
        if kind == "decided" and (known is None or undone):
            known = attempts[token] = _attempt(fact)
            known.decided, known.skip = fact["t"], fact["overlap"] == "skip"
        elif kind == "start":
            known = attempts.setdefault(token, known or _attempt(fact))
            found += _started(known, fact)
        elif kind == "effect":
            if known is None or not known.began:
                found.append(Violation("S16", f"an effect of a handler that never started: {dict(fact)}"))
            elif fact["pid"] != known.pid:
                found.append(Violation("S26", f"{known} has an effect in another process: {dict(fact)}"))
            elif (quiet := history.quiet_time(fact["at"])) is not None:
                known.passed(fact["at"], quiet)
        elif kind == "event":
            _told(attempts, known, fact, found)
    return attempts, found


def _attempt(fact: Fact) -> Attempt:
    return Attempt(fact["token"], fact["job"], fact["slot"], fact["attempt"], fact["pid"])


def _started(known: Attempt, fact: Fact) -> Iterator[Violation]:
    if known.starts:
        yield Violation("S16", f"{known} started again: {dict(fact)}")
    if (known.job, known.slot_ms, known.number) != (fact["job"], fact["slot"], fact["attempt"]):
        yield Violation("S2", f"the token of {known} has another attempt: {dict(fact)}")
    known.starts.append(fact["t"])
    known.fence, known.resume = fact["fence"], fact["resume"]


def _told(attempts: dict[str, Attempt], known: Attempt | None, fact: Fact, found: list[Violation]) -> None:
    """An event of the attempt's own process; others tell of it too, once it is interrupted."""
    if fact["event"] == "start":
        known = attempts.setdefault(fact["token"], known or _attempt(fact))
        if known.told:
            found.append(Violation("S16", f"{known} was told to start again: {dict(fact)}"))
        known.told.append(fact["t"])
    elif known is not None and fact["event"] in LAST and fact["pid"] == known.pid:
        known.words.append(fact)


def check(history: History, attempts: dict[str, Attempt]) -> Iterator[Violation]:
    """S1, S2, S6, S10, S17, S19, S20, S21, S25, S26, S29, S30, S31 and L7 of these attempts and their processes."""
    runs: dict[Slot, list[Attempt]] = {}
    jobs: dict[str, list[Attempt]] = {}
    for attempt in attempts.values():
        runs.setdefault((attempt.job, attempt.slot_ms), []).append(attempt)
        jobs.setdefault(attempt.job, []).append(attempt)
    for mine in runs.values():
        yield from _one_run(history, sorted(mine, key=lambda a: a.number))
    for job, mine in jobs.items():
        if _told_of_losses(history, job):
            yield from _one_at_a_time([a for a in mine if _skips(history, a)], history)
    lived = {fact["pid"] for fact in history.facts if fact["fact"] == "main-end"}
    lived -= {fact["pid"] for fact in history.facts if fact["fact"] == "killed"}
    for attempt in attempts.values():
        yield from _last_word(attempt, attempt.pid in lived)
    yield from _after_stop(history)
    yield from _stopped_in_time(history)
    yield from _own_names(history)
    yield from _told_of_trouble(history)
    yield from _resumed(history)
    yield from _once_a_local_time(history)
    yield from _refused(history)
    if history.kept:
        yield from _recorded(attempts, runs, history)


def _told_of_losses(history: History, job: str) -> bool:
    return job not in history.jobs or history.jobs[job].trusts_store


def _skips(history: History, attempt: Attempt) -> bool:
    """Whether it belongs to a job or a claim that leaves no other run beside it."""
    if attempt.skip is not None:
        return attempt.skip
    return attempt.job in history.jobs and history.jobs[attempt.job].overlap == "skip"


# ---- the facts ------------------------------------------------------------------------------------------------------


def _one_run(history: History, attempts: Sequence[Attempt]) -> Iterator[Violation]:
    """The attempts of one run, by number: S2, S17, S20. A store that lost some counts anew."""
    for before, after in itertools.pairwise(attempts) if history.kept else ():
        if before.number == after.number:
            yield Violation("S2", f"two tokens for one attempt: {before} and {after}")
        elif before.fence is not None and after.fence is not None and before.fence >= after.fence:
            yield Violation("S20", f"fence {after.fence} of {after} isn't above {before.fence} of {before}")
    if not _told_of_losses(history, attempts[0].job):
        return
    for quiet in _quiet_times(attempts):
        latest: Attempt | None = None
        for attempt in attempts:
            begun = attempt.begun()
            later = latest is not None and latest.number < attempt.number and history.quiet_time(begun) == quiet
            if latest is not None and later and latest.last(quiet) >= begun:
                passed = f"a check of {latest} that began at {latest.last(quiet):.4f} passed"
                yield Violation("S17", f"{passed}, and {attempt} began at {begun:.4f}")
            if latest is None or attempt.last(quiet) > latest.last(quiet):
                latest = attempt


def _quiet_times(attempts: Sequence[Attempt]) -> list[int]:
    """Those in which a check of theirs has passed."""
    return sorted({quiet for attempt in attempts for quiet in attempt.checks})


def _one_at_a_time(attempts: Sequence[Attempt], history: History) -> Iterator[Violation]:
    """The attempts of one job that leave no other beside them, by when they began: S1, S20."""
    for quiet in _quiet_times(attempts):
        furthest: Attempt | None = None
        highest: Attempt | None = None
        for at, attempt in sorted(_begun(attempts, history, quiet), key=lambda pair: pair[0]):
            if furthest is not None and at <= furthest.last(quiet):
                passed = f"a check of {furthest} at {furthest.last(quiet):.4f} passed"
                yield Violation("S1", f"{attempt} began by {at:.4f}, and {passed}")
            if attempt.fence is not None and at > -math.inf:
                if highest is not None and highest.fence is not None and attempt.fence <= highest.fence:
                    lower = f"fence {attempt.fence} of {attempt}"
                    yield Violation("S20", f"{lower} isn't above {highest.fence} of {highest}")
                else:
                    highest = attempt
            if furthest is None or attempt.last(quiet) > furthest.last(quiet):
                furthest = attempt


def _begun(attempts: Sequence[Attempt], history: History, quiet: int) -> Iterator[tuple[float, Attempt]]:
    """Those that held their run in that quiet time, and since when, at the latest; if since before it, before all."""
    for attempt in attempts:
        if attempt.decided is not None and history.quiet_time(attempt.decided) == quiet:
            yield attempt.decided, attempt
        elif quiet in attempt.checks:
            first = attempt.checks[quiet][0]
            yield first if history.quiet_time(min(first, attempt.begun())) == quiet else -math.inf, attempt


def _last_word(attempt: Attempt, lived: bool) -> Iterator[Violation]:
    """S19, of one attempt. `lost` may be followed by what the store told in the end, when it was back."""
    names = [fact["event"] for fact in attempt.words]
    counts = Counter(names)
    if names and (max(counts.values()) > 1 or len(set(names) - {"lost"}) > 1 or "lost" in names[1:]):
        yield Violation("S19", f"{attempt} was told to be {names}")
    if lived and attempt.began and not names:
        yield Violation("S19", f"{attempt} has no last event, though its process lived to its own end")


def _after_stop(history: History) -> Iterator[Violation]:
    """S25. A process may have several schedulers, one after the other, each with a runner of its own."""
    told: dict[Hashable, float] = {}
    stopped: dict[Hashable, float] = {}
    for fact in history.facts:
        who = fact["pid"], fact.get("runner")
        if fact["fact"] == "stopping":
            told.setdefault(who, fact["t"])
        elif fact["fact"] == "event" and fact["event"] == "stopped":
            stopped.setdefault(who, fact["t"])
        elif fact["fact"] == "asked" and who in told:
            yield Violation("S25", f"a claim was sent after {who[0]} was told to stop at {told[who]:.4f}: {dict(fact)}")
        elif fact["fact"] == "effect" and fact["at"] > stopped.get(who, math.inf):
            yield Violation("S25", f"a check passed after {who[0]} had stopped at {stopped[who]:.4f}: {dict(fact)}")


def _stopped_in_time(history: History) -> Iterator[Violation]:
    """L7, of the processes of which it is known how long they had."""
    until: dict[Hashable, float] = {}
    ended: dict[Hashable, float] = {}
    for fact in history.facts:
        if fact["fact"] == "stopping" and "within_s" in fact:
            until.setdefault(fact["pid"], fact["t"] + fact["within_s"])
        elif fact["fact"] == "main-end" or fact.get("event") == "stopped":
            ended.setdefault(fact["pid"], fact["t"])
    for pid, last in until.items():
        if ended.get(pid, -math.inf) > last:
            yield Violation("L7", f"process {pid} stopped {ended[pid] - last:.2f} s later than it had to")


def _own_names(history: History) -> Iterator[Violation]:
    """S26, of the names of runners."""
    owners: dict[str, set[Hashable]] = {}
    for fact in history.facts:
        if fact.get("runner") is not None and fact["fact"] in ("start", "effect", "event"):
            owners.setdefault(fact["runner"], set()).add(fact["pid"])
    for runner, processes in owners.items():
        if len(processes) > 1:
            yield Violation("S26", f"processes {sorted(map(str, processes))} are all the runner {runner}")


def _told_of_trouble(history: History) -> Iterator[Violation]:
    """S29, but for what goes on after a `store_ok`. What an attempt tells of its own trouble has its token."""
    troubles: set[tuple[Hashable, str | None]] = set()
    for fact in history.facts:
        if fact["fact"] != "event" or fact["event"] not in ("store_error", "store_ok"):
            continue
        if fact.get("token") is not None or fact["reason"] == "reset":
            continue
        whose, began = (fact.get("runner", fact["pid"]), fact.get("job")), fact["event"] == "store_error"
        if began == (whose in troubles):
            yield Violation("S29", f"{whose[0]} told {fact['event']} twice in a row at {fact['t']:.4f} ({whose[1]})")
        troubles ^= {whose}


def _resumed(history: History) -> Iterator[Violation]:
    """S21: what an attempt resumes from was sent for that run, not before the last value that the store has."""
    sent: dict[Slot, dict[str, int]] = {}  # each value, and which one it was, counted from 1; the latest if repeated
    stored: dict[Slot, int] = {}
    numbers: Counter[Slot] = Counter()
    for fact in history.facts:
        if fact["fact"] not in ("start", "saving", "saved"):
            continue
        slot = (fact["job"], fact["slot"])
        values = sent.setdefault(slot, {})
        if fact["fact"] == "saving":
            numbers[slot] += 1
            values[json.dumps(fact["value"])] = numbers[slot]
        elif fact["fact"] == "saved":
            stored[slot] = max(stored.get(slot, 0), values.get(json.dumps(fact["value"]), 0))
        else:
            sure = history.kept or history.quiet_time(fact["t"]) == 0
            resume, least = fact["resume"], stored.get(slot, 0) if sure else 0
            found = 0 if resume is None else values.get(json.dumps(resume), 0)
            if resume is not None and not found:
                yield Violation("S21", f"{dict(fact)} resumes from what nobody sent; sent were {list(values)[-5:]}")
            elif found < least:
                yield Violation("S21", f"{dict(fact)} resumes from {resume}, but a later value was stored")


def _once_a_local_time(history: History) -> Iterator[Violation]:
    """S30, within each quiet time."""
    slots: dict[tuple[str, str, int], int] = {}
    for fact in history.facts:
        if fact["fact"] == "local" and (quiet := history.quiet_time(fact["at"])) is not None:
            first_ms = slots.setdefault((fact["job"], fact["local"], quiet), fact["slot"])
            if first_ms != fact["slot"]:
                yield Violation("S30", f"slots {first_ms} and {fact['slot']} both ran for {fact['local']}")


def _refused(history: History) -> Iterator[Violation]:
    """S31, if the store has lost nothing."""
    refused: set[tuple[str, int]] = set()
    for fact in history.facts if history.kept else ():
        if fact["fact"] == "event" and (fact["event"], fact.get("reason")) == ("skip", "overlap"):
            refused.add((fact["job"], fact["slot"]))
        elif fact["fact"] == "start" and fact.get("reason") == "catch-up" and (fact["job"], fact["slot"]) in refused:
            yield Violation("S31", f"{dict(fact)} was caught up, though it had been refused as an overlap")


# ---- the store's records --------------------------------------------------------------------------------------------


def _recorded(attempts: dict[str, Attempt], runs: dict[Slot, list[Attempt]], history: History) -> Iterator[Violation]:
    def began(token: str) -> bool:
        return token in attempts and attempts[token].began

    cancelled = {(entry.job, entry.slot_ms, entry.error) for entry in history.decisions if entry.op == "cancel"}
    for record in history.records:
        slot = (record.job, to_ms(record.slot))
        where = f"the store's run {slot[0]} {slot[1]} ({record.status}, attempt {record.attempt})"
        ended = record.status in ("success", "failed") and (*slot, record.error) not in cancelled
        if ended and not began(record.token):
            yield Violation("S6", f"{where} has a token whose handler never started")
        numbers = [past.number for past in record.attempts]
        if numbers != list(range(record.attempt - len(numbers) + 1, record.attempt + 1)):
            yield Violation("S2", f"{where} has a log of attempts {numbers}")
        yield from _counted(record, where, history.jobs.get(record.job))
        for attempt in runs.get(slot, ()):
            yield from _as_recorded(attempt, record, where)


def _counted(record: Run, where: str, job: JobProfile | None) -> Iterator[Violation]:
    counted = record.attempt - record.handovers + record.released
    if job is not None and counted > job.max_attempts:
        allowed = job.max_attempts
        yield Violation("S10", f"{where} was started {counted} times without a hand-over, {allowed} are allowed")


def _as_recorded(attempt: Attempt, record: Run, where: str) -> Iterator[Violation]:
    """One attempt against its run's record: S2 and S19."""
    if attempt.number > record.attempt:
        yield Violation("S2", f"{attempt} started, but {where} never had it")
    elif attempt.number == record.attempt and attempt.token != record.token:
        yield Violation("S2", f"{attempt} started, but {where} has token {record.token}")
    for fact in attempt.words:
        if fact["event"] in ("success", "failed") and (record.status, record.token) != (fact["event"], attempt.token):
            yield Violation("S19", f"{attempt} was told to be a {fact['event']}, but {where} has token {record.token}")
