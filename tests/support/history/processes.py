"""Check the facts that processes logged, and compare them with the runs left in the store.

A process can freeze between starting a handler and logging that. The order of attempts is therefore taken from
`decided` facts and passed checks where possible. A passed check proves that the run was held when the check began.
"""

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
from tests.support.history.job_model import counted_starts

Slot = tuple[str, int]
LAST = ("success", "failed", "lost", "interrupted")


@dataclass
class Attempt:
    """The facts about one token.

    Attributes:
        starts: When its handler started.
        start_events: When a listener received its `start` event.
        decided: When the store started it, if known.
        skip: Whether its claim used `overlap="skip"`, if known.
        checks: For each stable period, when its first and last passed checks began.
    """

    token: str
    job: str
    slot_ms: int
    number: int
    pid: Hashable = 0
    fence: int | None = None
    resume: Any = None
    starts: list[float] = field(default_factory=list)
    start_events: list[float] = field(default_factory=list)
    decided: float | None = None
    skip: bool | None = None
    checks: dict[int, tuple[float, float]] = field(default_factory=dict)
    final_events: list[Fact] = field(default_factory=list)

    def __str__(self) -> str:
        return f"attempt {self.number} of {self.job} {self.slot_ms} (token {self.token}, pid {self.pid})"

    @property
    def began(self) -> bool:
        return bool(self.starts or self.start_events)

    def record_check(self, at: float, period: int) -> None:
        first, latest = self.checks.get(period, (at, at))
        self.checks[period] = min(first, at), max(latest, at)

    def last_check(self, period: int) -> float:
        return self.checks[period][1] if period in self.checks else -math.inf

    def begun_by(self) -> float:
        """Return the time by which the attempt had certainly begun."""
        return min((*self.starts, *self.start_events)) if self.decided is None else self.decided


def collect(history: History) -> tuple[dict[str, Attempt], list[Violation]]:
    """Group the facts by token. Return the attempts and any contradictions between their facts."""
    attempts: dict[str, Attempt] = {}
    violations: list[Violation] = []
    for fact in history.facts:
        token = fact.get("token")
        kind = fact["fact"]
        if token is None:
            continue
        known = attempts.get(token)
        renumbered_by_data_loss = known is not None and not known.starts and known.number != fact.get("attempt")
        if kind == "decided" and (known is None or renumbered_by_data_loss):
            known = attempts[token] = _new_attempt(fact)
            known.decided = fact["t"]
            known.skip = fact["overlap"] == "skip"
        elif kind == "start":
            known = attempts.setdefault(token, known or _new_attempt(fact))
            violations += _record_start(known, fact)
        elif kind == "effect":
            if known is None or not known.began:
                violations.append(Violation("S16", f"an effect of a handler that never started: {dict(fact)}"))
            elif fact["pid"] != known.pid:
                violations.append(Violation("S26", f"{known} has an effect in another process: {dict(fact)}"))
            elif (period := history.stable_period(fact["at"])) is not None:
                known.record_check(fact["at"], period)
        elif kind == "event":
            _record_event(attempts, known, fact, violations)
    return attempts, violations


def _new_attempt(fact: Fact) -> Attempt:
    return Attempt(token=fact["token"], job=fact["job"], slot_ms=fact["slot"], number=fact["attempt"], pid=fact["pid"])


def _record_start(known: Attempt, fact: Fact) -> Iterator[Violation]:
    if known.starts:
        yield Violation("S16", f"{known} started again: {dict(fact)}")
    if (known.job, known.slot_ms, known.number) != (fact["job"], fact["slot"], fact["attempt"]):
        yield Violation("S2", f"the token of {known} has another attempt: {dict(fact)}")
    known.starts.append(fact["t"])
    known.fence = fact["fence"]
    known.resume = fact["resume"]


def _record_event(attempts: dict[str, Attempt], known: Attempt | None, fact: Fact, violations: list[Violation]) -> None:
    """Record an event. Ignore final events from other processes, which also report interruptions."""
    if fact["event"] == "start":
        known = attempts.setdefault(fact["token"], known or _new_attempt(fact))
        if known.start_events:
            violations.append(Violation("S16", f"{known} emitted `start` again: {dict(fact)}"))
        known.start_events.append(fact["t"])
    elif known is not None and fact["event"] in LAST and fact["pid"] == known.pid:
        known.final_events.append(fact)


def check(history: History, attempts: dict[str, Attempt]) -> Iterator[Violation]:
    """Check the attempts and the processes that ran them."""
    runs: dict[Slot, list[Attempt]] = {}
    jobs: dict[str, list[Attempt]] = {}
    for attempt in attempts.values():
        runs.setdefault((attempt.job, attempt.slot_ms), []).append(attempt)
        jobs.setdefault(attempt.job, []).append(attempt)
    for group in runs.values():
        yield from _check_run(history, sorted(group, key=lambda attempt: attempt.number))
    for job, group in jobs.items():
        if _aborts_on_store_loss(history, job):
            yield from _check_no_overlap([attempt for attempt in group if _forbids_overlap(history, attempt)], history)
    exited = {fact["pid"] for fact in history.facts if fact["fact"] == "main-end"}
    exited -= {fact["pid"] for fact in history.facts if fact["fact"] == "killed"}
    for attempt in attempts.values():
        yield from _check_final_events(attempt, attempt.pid in exited)
    yield from _check_after_stop(history)
    yield from _check_stop_duration(history)
    yield from _check_runner_names(history)
    yield from _check_store_events(history)
    yield from _check_checkpoints(history)
    yield from _check_local_times(history)
    yield from _check_catch_ups(history)
    if history.data_intact:
        yield from _check_records(attempts, runs, history)


def _aborts_on_store_loss(history: History, job: str) -> bool:
    return job not in history.jobs or history.jobs[job].aborts_on_store_loss


def _forbids_overlap(history: History, attempt: Attempt) -> bool:
    if attempt.skip is not None:
        return attempt.skip
    return attempt.job in history.jobs and history.jobs[attempt.job].overlap == "skip"


def _check_run(history: History, attempts: Sequence[Attempt]) -> Iterator[Violation]:
    """Check the attempts of one run, sorted by number. Numbers may repeat after a data loss."""
    for before, after in itertools.pairwise(attempts) if history.data_intact else ():
        if before.number == after.number:
            yield Violation("S2", f"two tokens for one attempt: {before} and {after}")
        elif before.fence is not None and after.fence is not None and before.fence >= after.fence:
            yield Violation("S20", f"fence {after.fence} of {after} is not above {before.fence} of {before}")
    if not _aborts_on_store_loss(history, attempts[0].job):
        return
    for period in _periods_with_checks(attempts):
        latest: Attempt | None = None
        for attempt in attempts:
            begun = attempt.begun_by()
            later = latest is not None and latest.number < attempt.number and history.stable_period(begun) == period
            if latest is not None and later and latest.last_check(period) >= begun:
                passed = f"a check of {latest} that began at {latest.last_check(period):.4f} passed"
                yield Violation("S17", f"{passed}, and {attempt} began at {begun:.4f}")
            if latest is None or attempt.last_check(period) > latest.last_check(period):
                latest = attempt


def _periods_with_checks(attempts: Sequence[Attempt]) -> list[int]:
    return sorted({period for attempt in attempts for period in attempt.checks})


def _check_no_overlap(attempts: Sequence[Attempt], history: History) -> Iterator[Violation]:
    """Check that attempts with `overlap="skip"` ran one at a time, with increasing fences."""
    for period in _periods_with_checks(attempts):
        last_checked: Attempt | None = None
        highest: Attempt | None = None
        for at, attempt in sorted(_holders(attempts, history, period), key=lambda pair: pair[0]):
            if last_checked is not None and at <= last_checked.last_check(period):
                passed = f"a check of {last_checked} at {last_checked.last_check(period):.4f} passed"
                yield Violation("S1", f"{attempt} began by {at:.4f}, and {passed}")
            if attempt.fence is not None and at > -math.inf:
                if highest is not None and highest.fence is not None and attempt.fence <= highest.fence:
                    lower = f"fence {attempt.fence} of {attempt}"
                    yield Violation("S20", f"{lower} is not above {highest.fence} of {highest}")
                else:
                    highest = attempt
            if last_checked is None or attempt.last_check(period) > last_checked.last_check(period):
                last_checked = attempt


def _holders(attempts: Sequence[Attempt], history: History, period: int) -> Iterator[tuple[float, Attempt]]:
    """Yield the attempts that held a run in a stable period, and since when. Earlier starts count as -inf."""
    for attempt in attempts:
        if attempt.decided is not None and history.stable_period(attempt.decided) == period:
            yield attempt.decided, attempt
        elif period in attempt.checks:
            first = attempt.checks[period][0]
            yield first if history.stable_period(min(first, attempt.begun_by())) == period else -math.inf, attempt


def _check_final_events(attempt: Attempt, exited_normally: bool) -> Iterator[Violation]:
    names = [fact["event"] for fact in attempt.final_events]
    are_hangs = [fact.get("reason") in ("timeout", "cancelled") for fact in attempt.final_events[:2]]
    if names[:2] == ["lost", "lost"] and are_hangs == [False, True]:  # The handler hung after the loss of its lease.
        del names[0]
    outcome_follows_lost = len(names) == 2 and names[0] == "lost" and names[1] != "lost"
    if len(names) > 1 and not outcome_follows_lost:
        yield Violation("S19", f"{attempt} has the final events {names}")
    if exited_normally and attempt.began and not names:
        yield Violation("S19", f"{attempt} has no final event, although its process exited normally")


def _check_after_stop(history: History) -> Iterator[Violation]:
    """Check that nothing happens after `stop()`. One process can run several schedulers in turn."""
    stopping: dict[Hashable, float] = {}
    stopped: dict[Hashable, float] = {}
    for fact in history.facts:
        who = fact["pid"], fact.get("runner")
        if fact["fact"] == "stopping":
            stopping.setdefault(who, fact["t"])
        elif fact["fact"] == "event" and fact["event"] == "stopped":
            stopped.setdefault(who, fact["t"])
        elif fact["fact"] == "asked" and who in stopping:
            yield Violation(
                "S25", f"a claim was sent after {who[0]} began to stop at {stopping[who]:.4f}: {dict(fact)}"
            )
        elif fact["fact"] == "effect" and fact["at"] > stopped.get(who, math.inf):
            yield Violation("S25", f"a check passed after {who[0]} had stopped at {stopped[who]:.4f}: {dict(fact)}")


def _check_stop_duration(history: History) -> Iterator[Violation]:
    deadlines: dict[Hashable, float] = {}
    ended: dict[Hashable, float] = {}
    for fact in history.facts:
        if fact["fact"] == "stopping" and "within_s" in fact:
            deadlines.setdefault(fact["pid"], fact["t"] + fact["within_s"])
        elif fact["fact"] == "main-end" or fact.get("event") == "stopped":
            ended.setdefault(fact["pid"], fact["t"])
    for pid, deadline in deadlines.items():
        if ended.get(pid, -math.inf) > deadline:
            yield Violation("L7", f"process {pid} stopped {ended[pid] - deadline:.2f} s too late", is_only_late=True)


def _check_runner_names(history: History) -> Iterator[Violation]:
    owners: dict[str, set[Hashable]] = {}
    for fact in history.facts:
        if fact.get("runner") is not None and fact["fact"] in ("start", "effect", "event"):
            owners.setdefault(fact["runner"], set()).add(fact["pid"])
    for runner, processes in owners.items():
        if len(processes) > 1:
            yield Violation("S26", f"processes {sorted(map(str, processes))} share the runner name {runner}")


def _check_store_events(history: History) -> Iterator[Violation]:
    """Check that `store_error` and `store_ok` alternate for each instance and job."""
    last_event: dict[tuple[Hashable, str | None], str] = {}
    for fact in history.facts:
        if fact["fact"] != "event" or fact["event"] not in ("store_error", "store_ok"):
            continue
        if fact.get("token") is not None or fact["reason"] == "reset":
            continue  # No `store_ok` follows a reset or the error of a single attempt.
        source = (fact.get("runner", fact["pid"]), fact.get("job"))
        if fact["event"] == last_event.get(source, "store_ok"):
            yield Violation("S29", f"{source} emitted {fact['event']} twice in a row at {fact['t']:.4f}")
        last_event[source] = fact["event"]


def _check_checkpoints(history: History) -> Iterator[Violation]:
    """Check that attempts resume from a checkpoint that was sent and is no older than the last stored one."""
    sent: dict[Slot, dict[str, int]] = {}  # The latest sequence number of each value, counted from 1.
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
            nothing_lost = history.data_intact or history.stable_period(fact["t"]) == 0
            resume = fact["resume"]
            oldest_allowed = stored.get(slot, 0) if nothing_lost else 0
            position = 0 if resume is None else values.get(json.dumps(resume), 0)
            if resume is not None and not position:
                yield Violation("S21", f"{dict(fact)} resumes from an unknown value; expected {list(values)[-5:]}")
            elif position < oldest_allowed:
                yield Violation("S21", f"{dict(fact)} resumes from {resume}, but a later value was stored")


def _check_local_times(history: History) -> Iterator[Violation]:
    slots: dict[tuple[str, str, int], int] = {}
    for fact in history.facts:
        if fact["fact"] == "local" and (period := history.stable_period(fact["at"])) is not None:
            first_ms = slots.setdefault((fact["job"], fact["local"], period), fact["slot"])
            if first_ms != fact["slot"]:
                yield Violation("S30", f"slots {first_ms} and {fact['slot']} both ran for {fact['local']}")


def _check_catch_ups(history: History) -> Iterator[Violation]:
    """Check each stable period alone. After the store's clock has been set back, a refused slot is due again."""
    refused: set[tuple[str, int, int]] = set()
    for fact in history.facts if history.data_intact else ():
        if fact.get("reason") not in ("overlap", "catch-up") or (period := history.stable_period(fact["t"])) is None:
            continue
        slot = fact["job"], fact["slot"], period
        if fact["fact"] == "event" and (fact["event"], fact["reason"]) == ("skip", "overlap"):
            refused.add(slot)
        elif fact["fact"] == "start" and fact["reason"] == "catch-up" and slot in refused:
            yield Violation("S31", f"{dict(fact)} was caught up after it had been refused as an overlap")


def _check_records(
    attempts: dict[str, Attempt], runs: dict[Slot, list[Attempt]], history: History
) -> Iterator[Violation]:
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
        yield from _check_start_count(record, where, history.jobs.get(record.job))
        for attempt in runs.get(slot, ()):
            yield from _check_against_record(attempt, record, where)


def _check_start_count(record: Run, where: str, job: JobProfile | None) -> Iterator[Violation]:
    counted = counted_starts(record)
    if job is not None and counted > job.max_attempts:
        allowed = job.max_attempts
        yield Violation("S10", f"{where} was started {counted} times without a hand-over; the limit is {allowed}")


def _check_against_record(attempt: Attempt, record: Run, where: str) -> Iterator[Violation]:
    if attempt.number > record.attempt:
        yield Violation("S2", f"{attempt} started, but {where} never had it")
    elif attempt.number == record.attempt and attempt.token != record.token:
        yield Violation("S2", f"{attempt} started, but {where} has token {record.token}")
    for fact in attempt.final_events:
        if fact["event"] in ("success", "failed") and (record.status, record.token) != (fact["event"], attempt.token):
            yield Violation("S19", f"{attempt} emitted {fact['event']}, but {where} has token {record.token}")
