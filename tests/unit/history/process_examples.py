"""Valid and invalid process histories. Each invalid example lists exactly the invariants that it violates."""

from __future__ import annotations

from typing import Any

from leaselib import Run
from leaselib._model.records import ClaimRequest, ClaimResponse, PastAttempt, Record
from tests.support.history import guarantees, liveness
from tests.support.history.base import Entry, Fact, History, JobProfile, Violation
from tests.support.values import replace

SLOT_MS = 1_700_000_000_000
NEXT_MS = SLOT_MS + 1000
PID = 11
OTHER_PID = 12
PROFILES = {
    "job": JobProfile(overlap="skip"),
    "overlapping": JobProfile(overlap="allow"),
    "continuing": JobProfile(overlap="skip", aborts_on_store_loss=False),
}
Facts = list[Fact]


def token(attempt: int, slot_ms: int = SLOT_MS) -> str:
    return f"{(slot_ms - SLOT_MS) // 1000}.{attempt}"


def fact(kind: str, t: float, attempt: int = 1, slot_ms: int = SLOT_MS, pid: int = PID, **fields: Any) -> Fact:
    identity = {"job": "job", "slot": slot_ms, "attempt": attempt, "token": token(attempt, slot_ms)}
    return {"t": t, "fact": kind, "pid": pid, **identity, **fields}


def start(t: float, attempt: int = 1, slot_ms: int = SLOT_MS, pid: int = PID, **fields: Any) -> Fact:
    """Return a handler start. By default the fence increases with the slot and the attempt."""
    fence = slot_ms - SLOT_MS + attempt
    return fact("start", t, attempt, slot_ms, pid, **{"fence": fence, "resume": None, "reason": "scheduled", **fields})


def effect(at: float, attempt: int = 1, slot_ms: int = SLOT_MS, pid: int = PID, late: float = 0.001) -> Fact:
    """Return a passed check that began at `at` and was logged `late` seconds afterwards."""
    return fact("effect", at + late, attempt, slot_ms, pid, at=at)


def event(name: str, t: float, attempt: int = 1, slot_ms: int = SLOT_MS, pid: int = PID) -> Fact:
    return fact("event", t, attempt, slot_ms, pid, event=name, reason=None)


def saved(t: float, *values: Any) -> Facts:
    """Return the facts for checkpoints that attempt 1 sent and the store saved."""
    return [fact(kind, t, value=value) for value in values for kind in ("saving", "saved")]


def decided(t: float, attempt: int = 1, slot_ms: int = SLOT_MS, overlap: str = "skip") -> Fact:
    return fact("decided", t, attempt, slot_ms, overlap=overlap)


def exited(pid: int, t: float = 99) -> Fact:
    return {"t": t, "fact": "main-end", "pid": pid}


def record(status: Any = "success", attempt: int = 1, slot_ms: int = SLOT_MS, **fields: Any) -> Record:
    past = tuple(
        PastAttempt(number=n, runner="r", started_ms=0, ended_ms=1, outcome="expired") for n in range(1, attempt)
    )
    run = Record(
        job="job",
        slot_ms=slot_ms,
        status=status,
        attempt=attempt,
        handovers=0,
        token=token(attempt, slot_ms),
        runner="r",
        fence=slot_ms - SLOT_MS + attempt,
        lease_ms=1000,
        lease_end_ms=SLOT_MS,
        released=False,
        reason="scheduled",
        started_ms=0,
        past=past,
    )
    return run._replace(**fields)


def valid_facts() -> Facts:
    """Return a valid journal in which another process takes over a run and then runs the next slot.

    The first process freezes after a check and logs it only after the takeover. The second run is reported as lost
    before its result is stored.
    """
    return [
        start(1.0),
        effect(1.01),
        *saved(1.03, [1, 1]),
        fact("saving", 1.04, value=[1, 2]),
        start(2.1, 2, pid=OTHER_PID, resume=[1, 1], reason="takeover"),
        effect(1.3, late=1.0),
        effect(2.2, 2, pid=OTHER_PID),
        event("success", 2.3, 2, pid=OTHER_PID),
        event("interrupted", 2.3, 1, pid=OTHER_PID),
        {"t": 2.4, "fact": "fault", "pid": 0, "kind": "kill"},
        start(3.0, slot_ms=NEXT_MS, pid=OTHER_PID),
        event("start", 3.01, slot_ms=NEXT_MS, pid=OTHER_PID),
        effect(3.1, slot_ms=NEXT_MS, pid=OTHER_PID),
        event("lost", 3.2, slot_ms=NEXT_MS, pid=OTHER_PID),
        event("failed", 3.3, slot_ms=NEXT_MS, pid=OTHER_PID),
        exited(OTHER_PID),
    ]


def valid_records() -> list[Record]:
    return [record(attempt=2), record("failed", slot_ms=NEXT_MS)]


def history_of(facts: Facts, *records: Record, job: str = "job", **more: Any) -> History:
    job_facts = [{**fact, "job": job} if "job" in fact else fact for fact in facts]
    runs: list[Run] = [replace(record, job=job).to_run() for record in records]
    return History(facts=job_facts, records=runs, jobs=PROFILES, **more)


def with_records(facts: Facts) -> History:
    """Return a history with these facts and the records of the valid journal."""
    return history_of(facts, *valid_records())


def _stopped(t: float, **identity: Any) -> Fact:
    return {"t": t, "fact": "event", "pid": PID, "event": "stopped", "token": None, **identity}


def _stopping(t: float, pid: int = PID) -> Fact:
    return {"t": t, "fact": "stopping", "pid": pid, "within_s": 8.0}


def _store_event(event: str, t: float, reason: str | None = None, **more: Any) -> Fact:
    return {"t": t, "fact": "event", "pid": PID, "event": event, "token": None, "reason": reason, **more}


def _without(name: str) -> Facts:
    return [fact for fact in valid_facts() if fact.get("event") != name]


INVALID_JOURNALS: dict[str, tuple[set[str], History]] = {
    "interleaved checks of two runs": (
        {"S1"},
        history_of([start(1.0), effect(1.1), start(1.2, slot_ms=NEXT_MS), effect(1.3, slot_ms=NEXT_MS), effect(1.4)]),
    ),
    "check after the store started another run": (
        {"S1"},
        history_of(
            [
                decided(1.0),
                start(1.0),
                effect(1.1),
                decided(1.2, slot_ms=NEXT_MS),
                start(1.5, slot_ms=NEXT_MS),
                effect(1.3),
            ]
        ),
    ),
    "check after a skip claim in a job with mixed overlap": (
        {"S1"},
        history_of(
            [
                decided(1.0),
                start(1.0),
                effect(1.1),
                decided(1.2, slot_ms=NEXT_MS),
                start(1.5, slot_ms=NEXT_MS),
                effect(1.3),
            ],
            job="overlapping",
        ),
    ),
    "two tokens for one attempt": ({"S2"}, history_of([start(1.0), {**start(2.0), "token": "other"}])),
    "attempt unknown to the store": ({"S2"}, with_records([*valid_facts(), start(4.0, 3, resume=[1, 1])])),
    "gap in the attempt log": (
        {"S2"},
        history_of(
            [],
            record(
                "running",
                attempt=3,
                past=(PastAttempt(number=1, runner="r", started_ms=0, ended_ms=1, outcome="expired"),),
            ),
        ),
    ),
    "token differs from the stored one": ({"S2"}, history_of([start(1.0)], record("running", token="other"))),
    "one token for two attempts": (
        {"S16", "S2"},
        with_records([*valid_facts(), {**start(4.0, 3, resume=[1, 1]), "token": token(2)}]),
    ),
    "success without a handler": ({"S6"}, history_of([], record())),
    "failure without a handler": ({"S6"}, history_of([start(1.0)], record("failed", 2))),
    "too many starts": ({"S10"}, history_of([], record("running", attempt=4))),
    "too many starts despite a hand-over": ({"S10"}, history_of([], record("running", attempt=5, handovers=1))),
    "token starts in two processes": ({"S16"}, with_records([*valid_facts(), start(4.0, 2, pid=PID, resume=[1, 1])])),
    "two start events for one token": ({"S16"}, history_of([event("start", 1.0), event("start", 2.0)])),
    "effect without a start": ({"S16"}, with_records([*valid_facts(), effect(4.0, 3)])),
    "check after the next attempt started": ({"S17"}, history_of([*valid_facts()[:6], effect(2.15)])),
    "check after two later attempts started": (
        {"S17"},
        history_of([start(1.0), start(2.0, 2), start(3.0, 3), effect(3.1)]),
    ),
    "check between a takeover and its handler start": (
        {"S17"},
        history_of([start(1.0), decided(2.0, 2), start(2.5, 2), effect(2.2)], job="overlapping"),
    ),
    "check after a takeover whose handler never started": (
        {"S17"},
        history_of([start(1.0), decided(2.0, 2), effect(2.2)]),
    ),
    "success of a won attempt without a handler": ({"S6"}, history_of([decided(1.0)], record())),
    "effect of a won attempt without a handler": ({"S16"}, history_of([decided(1.0), effect(1.1)])),
    "no final event before a normal exit": ({"S19"}, with_records(_without("success"))),
    "start event without a final event": ({"S19"}, history_of([event("start", 1.0), exited(PID)])),
    "duplicate final event": ({"S19"}, with_records([*valid_facts(), event("success", 2.35, 2, pid=OTHER_PID)])),
    "both success and failed": ({"S19"}, with_records([*valid_facts(), event("failed", 2.35, 2, pid=OTHER_PID)])),
    "lost after failed": ({"S19"}, history_of([start(1.0), event("failed", 1.1), event("lost", 1.2)])),
    "success after a takeover": ({"S19"}, with_records([*valid_facts(), event("success", 2.35)])),
    "event differs from the stored status": ({"S19"}, history_of(valid_facts(), record("failed", attempt=2))),
    "same fence for the next attempt": ({"S20"}, history_of([start(1.0, fence=7), start(2.0, 2, fence=7)])),
    "lower fence for a later slot": (
        {"S20"},
        history_of(
            [start(1.0, fence=7), effect(1.1), start(2.0, slot_ms=NEXT_MS, fence=6), effect(2.1, slot_ms=NEXT_MS)]
        ),
    ),
    "claim while stopping": (
        {"S25"},
        history_of([fact("asked", 0.9), {"t": 1.0, "fact": "stopping", "pid": PID}, fact("asked", 1.1, 2)]),
    ),
    "check after stopped": ({"S25"}, history_of([start(1.0), _stopped(2.0), effect(2.1), event("lost", 2.2)])),
    "process stops too late": ({"L7"}, history_of([_stopping(1.0), _stopped(9.1)])),
    "one of two processes stops too late": (
        {"L7"},
        history_of([_stopping(1.0), _stopped(8.9), _stopping(1.0, OTHER_PID), {**_stopped(9.1), "pid": OTHER_PID}]),
    ),
    "stale check long after a clock step": (
        {"S17"},
        history_of(
            [start(1.0), effect(1.1), start(4.0, 2), effect(4.1, 2), effect(4.2)],
            unstable_periods=[(1.5, 2.5)],
            job="overlapping",
        ),
    ),
    "overlapping runs long after a clock step": (
        {"S1"},
        history_of(
            [
                decided(1.0),
                decided(1.6, slot_ms=NEXT_MS),
                start(1.1),
                start(1.7, slot_ms=NEXT_MS),
                effect(4.0),
                effect(4.1, slot_ms=NEXT_MS),
            ],
            unstable_periods=[(1.5, 2.5)],
        ),
    ),
    "two slots for one local time": (
        {"S30"},
        history_of([fact("local", at, 1, slot, local="06:00", at=at) for at, slot in ((1.0, SLOT_MS), (2.0, NEXT_MS))]),
    ),
    "catch-up of a slot refused as an overlap": (
        {"S31"},
        history_of([{**event("skip", 1.0), "token": None, "reason": "overlap"}, start(2.0, reason="catch-up")]),
    ),
    "duplicate store_error": (
        {"S29"},
        history_of([_store_event("store_error", 1.0), _store_event("store_error", 2.0)]),
    ),
    "duplicate store_ok": (
        {"S29"},
        history_of([_store_event("store_error", 1.0), _store_event("store_ok", 2.0), _store_event("store_ok", 3.0)]),
    ),
    "two processes share a runner name": (
        {"S26"},
        history_of([_stopped(1.0, runner="a"), {**_stopped(2.0, runner="a"), "pid": OTHER_PID}]),
    ),
    "forked child continues the parent's run": (
        {"S26"},
        history_of([start(1.0), effect(1.1), effect(1.2, pid=OTHER_PID), event("success", 1.3)]),
    ),
    "resume from an unknown checkpoint": ({"S21"}, history_of([start(1.0), start(2.0, 2, resume=[9, 9])])),
    "resume without the stored checkpoint": ({"S21"}, history_of([start(1.0), *saved(1.1, 1), start(2.0, 2)])),
    "resume from an outdated checkpoint": (
        {"S21"},
        history_of([start(1.0), *saved(1.1, 1, 2), start(2.0, 2, resume=1)]),
    ),
}

VALID_HISTORIES: dict[str, History] = {
    "empty history": History(),
    "takeover followed by the next slot": with_records(valid_facts()),
    "trimmed runs": history_of(valid_facts()),
    "job that allows overlaps": history_of(valid_facts(), *valid_records(), job="overlapping"),
    "allowed overlap": replace(
        INVALID_JOURNALS["interleaved checks of two runs"][1],
        facts=[{**fact, "job": "overlapping"} for fact in INVALID_JOURNALS["interleaved checks of two runs"][1].facts],
    ),
    "stale check with on_store_loss=continue": history_of([*valid_facts()[:6], effect(2.15)], job="continuing"),
    "stale check right after a clock step": history_of(
        [*valid_facts()[:6], effect(2.15)], unstable_periods=[(2.0, 3.0)]
    ),
    "early takeover after a clock step": history_of(
        [start(1.0), effect(1.1), start(1.2, 2), effect(1.3)], unstable_periods=[(1.15, 2.15)]
    ),
    "checkpoint missing after data loss": history_of(
        [start(1.0), *saved(1.1, 1), start(2.0, 2)], unstable_periods=[(1.5, 2.5)], data_intact=False
    ),
    "run restarts after data loss": history_of(
        [start(1.0, fence=7), {**start(2.0, fence=6), "token": "other"}],
        unstable_periods=[(1.5, 2.5)],
        data_intact=False,
    ),
    "different token after data loss": history_of(valid_facts(), record("running", token="other"), data_intact=False),
    "no final event from a killed process": with_records([f for f in _without("success") if f["fact"] != "main-end"]),
    "no final event from a process killed during exit": with_records(
        [*_without("success"), {"t": 99.5, "fact": "killed", "pid": OTHER_PID}]
    ),
    "no final event for an attempt that never began": history_of([decided(1.0), exited(PID)]),
    "second scheduler in the same process": history_of(
        [
            start(1.0, runner="a"),
            event("success", 1.1),
            _stopped(2.0, runner="a"),
            start(3.0, slot_ms=NEXT_MS, runner="b"),
            {**effect(3.1, slot_ms=NEXT_MS), "runner": "b"},
        ]
    ),
    "independent store errors": history_of(
        [
            _store_event("store_error", 1.0),
            _store_event("store_error", 1.1, job="job"),
            _store_event("store_error", 1.2, "reset"),
            _store_event("store_error", 1.3, token="a"),
            _store_event("store_ok", 1.4),
            _store_event("store_error", 1.5, pid=OTHER_PID),
        ]
    ),
    "claims before stopping": history_of(
        [fact("asked", 0.9), {"t": 1.0, "fact": "stopping", "pid": PID}, fact("asked", 1.0, pid=OTHER_PID)]
    ),
    "hand-overs do not count as starts": history_of([], record("running", attempt=4, handovers=1)),
}


def decisions(checkpoint: str | None = None, status: str | None = None, fence: int = 1) -> list[Entry]:
    """Return decisions that start a run, take it over if `checkpoint` is given, and finish it if `status` is."""
    request = ClaimRequest(
        job="job",
        slot_ms=SLOT_MS,
        token="",
        runner="r",
        lease_ms=1000,
        max_attempts=3,
        overlap="skip",
        max_late_ms=60_000,
        keep_ms=60_000,
        history_size=100,
        reason="scheduled",
        takeover_of=None,
    )
    run = record("running", started_ms=SLOT_MS, lease_end_ms=SLOT_MS + 1000, fence=fence)
    entries: list[Entry] = []

    def claim(run: Record, now_ms: int) -> None:
        claim_request = replace(request, token=run.token)
        response = ClaimResponse(outcome="won", token=run.token, now_ms=now_ms, epoch="1-0", record=run)
        entries.append(
            Entry(
                "claim",
                "job",
                now_ms,
                response=response,
                puts=(run,),
                drops=(),
                slot_ms=SLOT_MS,
                token=run.token,
                request=claim_request,
            )
        )

    def update(op: Any, run: Record, now_ms: int, **sent: Any) -> None:
        entries.append(Entry(op, "job", now_ms, response=True, puts=(run,), slot_ms=SLOT_MS, token=run.token, **sent))

    claim(run, SLOT_MS)
    if checkpoint is not None:
        run = replace(run, checkpoint=checkpoint)
        update("heartbeat", run, SLOT_MS, checkpoint=checkpoint)
        run = replace(run, attempt=2, token=token(2), fence=fence + 1, lease_end_ms=SLOT_MS + 2100)
        run = replace(
            run,
            started_ms=SLOT_MS + 1100,
            past=(PastAttempt(number=1, runner="r", started_ms=0, ended_ms=1, outcome="expired"),),
        )
        claim(run, SLOT_MS + 1100)
    if status is not None:
        end: Any = status
        run = replace(run, status=end, ended_ms=SLOT_MS + 1200, checkpoint=None)
        update("finish", run, SLOT_MS + 1200, status=status)
    return entries


INVALID_WITH_DECISIONS: dict[str, tuple[set[str], History]] = {
    "handler starts with an unknown token": ({"S15"}, history_of([start(1.0, 2)], decisions=decisions())),
    "start event for an unknown run": (
        {"S15"},
        history_of([event("start", 1.0, slot_ms=NEXT_MS)], decisions=decisions()),
    ),
    "handler gets the wrong attempt number": (
        {"S14"},
        history_of([{**start(1.0, 2, fence=1), "token": token(1)}], decisions=decisions()),
    ),
    "handler gets the wrong slot": (
        {"S14"},
        history_of([{**start(1.0, slot_ms=NEXT_MS, fence=1), "token": token(1)}], decisions=decisions()),
    ),
    "success that the store never accepted": (
        {"S19"},
        history_of([start(1.0), event("success", 1.1)], decisions=decisions()),
    ),
    "success stored as a failure": (
        {"S19"},
        history_of([start(1.0), event("success", 1.1)], decisions=decisions(status="failed")),
    ),
    "handler gets a lower fence": ({"S20"}, history_of([start(1.0, fence=1)], decisions=decisions(fence=7))),
    "handler gets a higher fence": ({"S20"}, history_of([start(1.0, fence=8)], decisions=decisions(fence=7))),
    "handler gets the wrong checkpoint": ({"S21"}, history_of([start(1.0, 2, resume=None)], decisions=decisions("5"))),
}

VALID_HISTORIES |= {
    "journal agrees with the decisions": history_of(
        [start(1.0), *saved(1.1, 5), start(2.0, 2, resume=5), event("failed", 2.1, 2)],
        decisions=decisions("5", "failed"),
    ),
    "decisions without a journal": history_of([], decisions=decisions("5", "success")),
}


_RUNNING = record("running").to_run()
_DEAD_RUN = guarantees.DeadRun(job="job", slot_ms=SLOT_MS, expired_ms=1_000, resolved_ms=1_500)
_SLOT = ("job", SLOT_MS)
INVALID_LIVENESS: dict[str, tuple[set[str], list[Violation]]] = {
    "unexplained slot": ({"L1"}, list(guarantees.check_slots([_SLOT], set()))),
    "slot explained only for another job": ({"L1"}, list(guarantees.check_slots([_SLOT], {("overlapping", SLOT_MS)}))),
    "slot handled too late": ({"L1"}, list(liveness.slot_deadlines({_SLOT: 300}, {_SLOT: 301}))),
    "expired run is not taken over": ({"L2"}, liveness.dead_runs([_RUNNING], SLOT_MS + 501, 500)),
    "released run is not taken over": (
        {"L2"},
        liveness.dead_runs([record("running", released=True).to_run()], SLOT_MS + 501, 500),
    ),
    "late takeover": ({"L2"}, list(guarantees.check_takeover(_DEAD_RUN, allowed_ms=499))),
    "start beyond the limit": ({"S10"}, list(guarantees.check_starts([_SLOT] * 4, [_SLOT], {"job": 2}))),
    "late abort": ({"L6"}, liveness.soon("L6", "subject", 1_000, 1_251, 250)),
    "late abort after a freeze": ({"L6"}, liveness.soon("L6", "subject", 1_000, 5_251, 250, 5_000)),
    "late handler start": ({"S23"}, liveness.soon("S23", "subject", 1_000, 1_101, 100)),
    "late handler start after a freeze": ({"S23"}, liveness.soon("S23", "subject", 1_000, 5_101, 100, 5_000)),
    "late catch-up": ({"L8"}, liveness.soon("L8", "subject", 1_000, 2_301, 1_300)),
    "no catch-up": ({"L8"}, liveness.soon("L8", "subject", 1_000, 99_000, 1_300)),
    "clock step noticed late": ({"L11"}, liveness.soon("L11", "subject", 1_000, 2_001, 1_000)),
    "clock step noticed late after a freeze": ({"L11"}, liveness.soon("L11", "subject", 1_000, 7_001, 1_000, 6_000)),
    "renewal long after max_runtime": ({"L14"}, liveness.soon("L14", "subject", 1_000, 31_001, 30_000)),
    "renewal long after max_runtime and a freeze": (
        {"L14"},
        liveness.soon("L14", "subject", 1_000, 70_001, 30_000, 40_000),
    ),
    "catch-up just before the next slot": ({"L15"}, liveness.soon("L15", "subject", 0, 59_001, 59_000)),
    "catch-up after the next slot": ({"L15"}, liveness.soon("L15", "subject", 0, 1_001, 500)),
    "cancellation never delivered": ({"L17"}, liveness.soon("L17", "subject", 1_000, 99_000, 20_000)),
    "cancellation delivered late": ({"L17"}, liveness.soon("L17", "subject", 1_000, 21_001, 20_000)),
    "two runs for one request": ({"S35"}, liveness.manual_runs("job", 1, 2)),
    "manual run without a request": ({"S35"}, liveness.manual_runs("job", 0, 1)),
    "one-off never runs": ({"L18"}, list(guarantees.check_one_off("job", 0, missed=False, may_be_missed=True))),
    "one-off runs twice": ({"L18"}, list(guarantees.check_one_off("job", 2, missed=False, may_be_missed=False))),
    "one-off is given up": ({"L18"}, list(guarantees.check_one_off("job", 0, missed=True, may_be_missed=False))),
    "alert for another outage": ({"L19"}, list(guarantees.check_alerts("job", [range(10, 20)], alerted=[5]))),
    "repeated alert": ({"L19"}, list(guarantees.check_alerts("job", [], alerted=[5, 5]))),
    "request burst": ({"L10"}, liveness.request_burst("subject", {"a": 1, "b": 6}, {})),
    "burst beyond the due heartbeats": ({"L10"}, liveness.request_burst("subject", {"a": 6}, {"a": 2})),
    "every slot superseded": ({"L16"}, liveness.job_progress("job", {"superseded": 9})),
    "every slot late": ({"L16"}, liveness.job_progress("job", {"late": 2})),
    "lock wait times out": ({"L13"}, liveness.waits([1, 20_001], 20_000, 30_000)),
    "high p99 lock wait": ({"L13"}, liveness.waits([*range(98), 501, 502], 20_000, 500)),
    "stale takeover": ({"L9"}, list(liveness.stale_takeovers([("subject", _SLOT, 501)], 500))),
    "one of two takeovers is stale": (
        {"L9"},
        list(liveness.stale_takeovers([("subject", ("job", NEXT_MS), 500), ("subject", _SLOT, 9_000)], 500)),
    ),
    "leaked thread": ({"L12"}, list(liveness.left_over("subject", {"threads": 2}, {"threads": 3}))),
    "lost worker": ({"L12"}, list(liveness.left_over("subject", {"workers": 2}, {"workers": 1}))),
    "memory growth": ({"L12"}, list(liveness.left_over("subject", {"kib": 20}, {"kib": 26}, {"kib": 5}))),
}
VALID_LIVENESS: dict[str, list[Violation]] = {
    "explained slot": list(guarantees.check_slots([_SLOT], {_SLOT})),
    "slot handled in time": list(liveness.slot_deadlines({_SLOT: 300}, {_SLOT: 300})),
    "takeover in time": list(guarantees.check_takeover(_DEAD_RUN, allowed_ms=500)),
    "starts at the limit": list(guarantees.check_starts([_SLOT] * 3, [_SLOT], {"job": 2})),
    "abort in time": liveness.soon("L6", "subject", 1_000, 1_250, 250),
    "abort in time after a freeze": liveness.soon("L6", "subject", 1_000, 5_250, 250, 5_000),
    "requests at the limit": liveness.request_burst("subject", {"a": 6, "b": 2}, {"a": 2}),
    "some slots superseded": liveness.job_progress("job", {"superseded": 9, "won": 1}),
    "request without a run": liveness.manual_runs("job", 2, 1),
    "one slow lock wait in a hundred": liveness.waits([*range(99), 20_000], 20_000, 500),
    "takeover of a run that just ended": list(liveness.stale_takeovers([("subject", _SLOT, 500)], 500)),
    "memory shrinks": list(
        liveness.left_over("subject", {"threads": 2, "kib": 20}, {"threads": 2, "kib": 9}, {"kib": 5})
    ),
    "recently expired run": liveness.dead_runs([_RUNNING], SLOT_MS + 500, 500),
    "ended run": liveness.dead_runs([record().to_run()], SLOT_MS + 501, 500),
}
