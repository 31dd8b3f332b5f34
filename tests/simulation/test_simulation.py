"""The simulation holds, is the same for the same seed, and catches decisions that are wrong.

`python -m tests.simulation` runs the 2,000 seeds of the gate; here are as many as take seconds.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable
from typing import Any

import pytest

from leaselib._config.options import job_options
from leaselib._core import Attempt, Core, Job, Lane, Want, contact, slots
from leaselib._core.attempts import NEVER_MS, Attempts, Beat
from leaselib._core.backups import Backups
from leaselib._core.contact import Contact
from leaselib._core.jobs import Load
from leaselib._model import rules
from leaselib._model.records import JobRecord, Record
from leaselib._model.requests import Ping
from leaselib._util.clock import from_ms
from leaselib.stores.redis import _line
from tests.model import wrong_rules
from tests.simulation import checks, pairs, runner, shown
from tests.simulation.plan import FAULTS, LAST_FAULTS, PEOPLE, SLOTS, SPLIT, Fault, Plan, plan
from tests.simulation.store import SimulatedStore
from tests.support.harness import START_MS, StoreClock, World
from tests.support.history import INVARIANTS, Entry
from tests.support.values import replace

FIRST = 10_000
"""Other seeds than those of the gate."""


@pytest.mark.parametrize("seed", range(FIRST, FIRST + 40))
def test_every_invariant_holds_in_a_history(seed: int) -> None:
    """A random subset of the faults, at random times; then calm, in which the bounds of liveness hold."""
    result = runner.one(seed)
    assert not result.problems, runner.report(result)


def test_the_last_instance_need_not_take_over_from_its_own_handler_that_hangs() -> None:
    """It had watched that run before it took it over, so L2 took it for a backup."""
    assert runner.one(3931).problems == []


def test_a_history_has_two_hundred_slots_or_more() -> None:
    """Over all its jobs."""
    for seed in range(50):
        made = plan(seed)
        assert sum(made.end_ms // job.every_ms for job in made.jobs) >= SLOTS


def test_the_margin_and_a_heartbeats_time_out_are_drawn_by_every_branch_of_their_rules() -> None:
    """Which of lease and heartbeat decides: until seeds drew the heartbeat too, half of these rules was never run."""
    options = [job_options(job.options) for seed in range(50) for job in plan(seed).jobs]
    assert {o.margin_ms < o.heartbeat_ms for o in options} == {True, False}
    assert {o.beat_timeout_ms < o.heartbeat_ms for o in options} == {True, False}


def test_every_kind_of_fault_is_drawn() -> None:
    """None is left out for good."""
    drawn = {fault.kind for seed in range(200) for fault in plan(seed).faults}
    assert drawn == {*FAULTS, SPLIT, *LAST_FAULTS, *PEOPLE}


def test_one_seed_gives_one_history_to_the_byte() -> None:
    """And another seed another."""
    digests = [checks.run(plan(seed))[0].digest() for seed in (3, 3, 4)]
    assert digests[0] == digests[1] != digests[2]


def test_a_replay_shows_faults_by_number_among_the_events_and_only_times_since_the_start() -> None:
    """Those that were left out keep their numbers, as `--faults` needs."""
    made = plan(5)
    kept = [1, len(made.faults) - 1]
    cluster, _ = checks.run(made.keeping(kept))
    lines = shown.lines(cluster, {number: made.faults[number] for number in kept})
    times = [int(line.split()[0]) for line in lines]
    assert times == sorted(times)
    assert max(times) < 10 * made.end_ms
    faults = [line.split() for line in lines if " fault " in line]
    assert [(int(at), number) for at, _, number, *_ in faults] == [(made.faults[n].at_ms, f"{n}:") for n in kept]
    assert not re.search(r"None|\d{12}|T\d\d:", "".join(lines))


def test_branches_are_judged_only_after_enough_histories() -> None:
    """A few may well miss a rare one."""
    assert runner.Summary(histories=runner.BRANCHES_FROM - 1).missed() == []
    assert runner.Summary(histories=runner.BRANCHES_FROM).missed() == list(checks.BRANCHES)


def test_a_failover_that_brings_back_what_an_earlier_one_lost_says_so() -> None:
    """Seed 952: the judge knew nothing of a job that only the second replica had."""
    entries: list[Entry] = []
    store = SimulatedStore(StoreClock(World()), "1-1", entries.append)
    empty = store.snapshot()
    store.claim("job", from_ms(START_MS), "a", "runner")
    full = store.snapshot()
    store.restore(empty)
    store.restore(full)
    assert [(entry.op, entry.job, len(entry.puts)) for entry in entries] == [
        ("claim", "job", 1),
        ("loss", "job", 0),
        ("loss", "job", 1),
    ]


def test_both_sides_of_a_split_start_one_slot_unless_lines_wait_for_replicas(monkeypatch: pytest.MonkeyPatch) -> None:
    """And the invariants notice: a split excuses no second start, as a loss of data does."""
    made = replace(pairs.base(), faults=(Fault(SPLIT, pairs.EVERY_MS - 500, "i0", for_ms=4_000, amount=2_000),))
    cluster, problems = checks.run(made)
    assert problems == []
    assert cluster.counts["unconfirmed claim"]
    assert cluster.counts["refused by the old primary"]
    monkeypatch.setattr(_line, "_matters", _never)
    assert any(name == "S2" and "two tokens for one attempt" in text for name, text in checks.run(made)[1])


def _no_overlap(running: Any, now_ms: int) -> None:
    """Nothing is ever in the way."""


def _never(*_: Any) -> bool:
    """That is never so."""
    return False


def _below_the_floor(meta: JobRecord, slot_ms: int, _: int) -> bool:
    """Whether it lies in the store's future or not."""
    return meta.floor_ms is not None and slot_ms <= meta.floor_ms


def test_a_decision_that_raises_is_reported_with_its_seed_and_replay(monkeypatch: pytest.MonkeyPatch) -> None:
    """As any broken invariant is; it was a bare traceback."""
    monkeypatch.setattr(Core, "won", lambda self, *answer: 1 // 0)
    result = runner.one(FIRST)
    assert [identifier for identifier, _ in result.problems] == ["crash"]
    text = runner.report(result)
    assert "ZeroDivisionError" in text
    assert f"replay: python -m tests.simulation --seed {FIRST} --faults none" in text


@pytest.mark.parametrize("first", range(4))
def test_pairs_of_faults_at_the_steps_of_one_life_break_nothing(first: int) -> None:
    """Some of them; `python -m tests.simulation --pairs` runs them all."""
    assert [(name, problems) for name, problems in pairs.sweep(every=29, first=first) if problems] == []


def _wrapped(where: Any, what: str, wrong: Callable[..., Any]) -> tuple[Any, str, Any]:
    """A mistake that knows what is right: it is given the true function first."""
    right = getattr(where, what)

    def mistaken(*arguments: Any, **named: Any) -> Any:
        return wrong(right, *arguments, **named)

    return where, what, mistaken


def _ended_too_soon(right: Any, *arguments: Any) -> Any:
    """Others are told `finished` of a run that is alive, so that nobody watches it."""
    decision = right(*arguments)
    if decision.answer.outcome != "running":
        return decision
    return replace(decision, answer=replace(decision.answer, outcome="finished"))


def _endless(run: Record, status: Any, now_ms: int, error: str | None) -> Record:
    """An ended run doesn't say when it ended."""
    return replace(run, status=status, error=error)


def _trusted_for_ever(self: Attempt, sent: int) -> None:
    """However long ago the store said yes."""
    self.deadline_ms, self.beat_ms = NEVER_MS, sent + self.job.options.heartbeat_ms


def _deadlines_unnoticed(right: Any, self: Attempts, attempt: Attempt, reason: str) -> None:
    """A handler that was cut off is told only if it asks."""
    if reason == "unreachable":
        attempt.lost = True
    else:
        right(self, attempt, reason)


def _silent(right: Any, self: Attempts, attempt: Attempt, reason: str) -> None:
    """Nobody is told that a run was lost."""
    attempt.lost = True
    right(self, attempt, reason)


def _not_aborted(right: Any, self: Attempts, attempt: Attempt, reason: str) -> None:
    """A handler isn't told that its run is another's."""
    if reason != "refused":
        right(self, attempt, reason)


def _hung_for_ever(self: Attempts, attempt: Attempt, now: int) -> None:
    """A handler is told that its time is over, and keeps its run whatever it does."""
    attempt.end_ms = NEVER_MS
    self.abort(attempt, "timeout")


def _started_unless_aborted(right: Any, self: Attempts, attempt: Attempt, now: int) -> Any:
    """However long ago the run was won."""
    return right(self, attempt, min(now, attempt.deadline_ms - 1))


def _begun_twice(right: Any, self: Core, *won: Any) -> None:
    """A won run is given to two workers."""
    right(self, *won)
    attempt = next(reversed(self.attempts.values()), None)
    if attempt is not None and attempt.state == "won":
        self.port.begin(attempt)


def _late(right: Any, self: Core, job: Job, slot_ms: int | None, earliest_ms: int = 0, *reason: Any) -> None:
    """A slot waits for longer than its jitter."""
    right(self, job, slot_ms, max(earliest_ms, (slot_ms or 0) + 700), *reason)


def _skipped(right: Any, self: Core, want: Want, now: int) -> Any:
    """Slots are told as missed, and never claimed."""
    if want is not want.job.want:
        return right(self, want, now)
    self.skip(want, "missed")
    self._advance(want, want.slot_ms)
    return None


def _past_forgotten(right: Any, self: Load, core: Core, job: Job, runs: list[Record], refused: int, now: int) -> None:
    """An instance that starts goes on with the next slot, whatever became of the latest."""
    right(self, core, job, runs, refused, now)
    if job.want is not None and job.want.reason == "catch-up":
        core._advance(job.want, core.contact.clock.store_ms(now))


def _impatient(right: Any, self: Backups, now: int) -> None:
    """For two seconds after an outage the store is asked for dead runs again and again."""
    right(self, now)
    if now < self._core.contact.back_ms + 2_000:
        self.due_ms = now + 10


def _without_a_worker(right: Any, self: Core, lane: Lane, *rest: Any) -> None:
    """Claims are sent whether or not a worker is free for the run."""
    self.crew.free += 1
    right(self, lane, *rest)
    self.crew.free -= 1


def _worker_lost(right: Any, self: Core, *failed: Any) -> None:
    """Whoever was to run a job whose claim failed does nothing any more."""
    right(self, *failed)
    self.crew.free -= 1


def _goes_on(right: Any, self: Core, now: int) -> None:
    """stop() leaves the slots as they are."""
    slots = list(self._slots)
    right(self, now)
    self._slots, self.stopping = slots, False


def _back_at_once(right: Any, self: Contact, lane: Lane, now: int) -> None:
    """A store that answers anything is back, whatever it refuses."""
    right(self, lane, now)
    if lane.pause_ms:
        self.well(lane)


def _not_held_up(reason: str) -> Callable[..., Any]:
    """People may forbid that for all that claims care."""

    def wrong(right: Any, *asked: Any) -> Any:
        return None if (found := right(*asked)) == reason else found

    return wrong


def _paused_for_ever(right: Any, meta: JobRecord, *asked: Any) -> Any:
    """A job that was paused once stays so."""
    return "paused" if "paused" in meta.notes else right(meta, *asked)


def _cancellation_forgotten(right: Any, view: Any, run: Record, *rest: Any) -> Any:
    """A run that was cancelled is taken over like others."""
    return right(view, replace(run, error=None), *rest)


def _asked_for_by_each(right: Any, self: Core, want: Want, now: int) -> Any:
    """Each instance that hears of a request makes a run of its own of it."""
    if want.reason == "manual" and not want.token:
        want.slot_ms = 0
    return right(self, want, now)


MUTANTS: dict[str, tuple[list[tuple[Any, str, Any]], set[str]]] = {
    "no overlap check": ([(rules, "_live_one", _no_overlap)], {"S1"}),
    "live runs are told finished": ([_wrapped(rules, "claim", _ended_too_soon)], {"L1"}),
    "a local time has a run for each version of the time zone data": ([(rules, "_repeats", _never)], {"S30"}),
    "refused slots are forgotten": ([(rules, "_note_skip", lambda view, *_: view.meta)], {"S31"}),
    "a job stands still until time has passed what ran ahead": ([(rules, "_may_have_run", _below_the_floor)], {"L16"}),
    "ends without a time": ([(rules, "_end", _endless)], {"S27"}),
    "no own deadline": ([(Attempt, "renewed", _trusted_for_ever)], {"S17"}),
    "trust counts from the answer": (
        [_wrapped(Beat, "answered", lambda right, self, core, answer, sent, now: right(self, core, answer, now, now))],
        {"S17"},
    ),
    "handlers aren't told that trust has ended": ([_wrapped(Attempts, "lose", _deadlines_unnoticed)], {"L6"}),
    "losses are not told": ([_wrapped(Attempts, "lose", _silent)], {"S19"}),
    "handlers aren't told of refusals": ([_wrapped(Attempts, "abort", _not_aborted)], {"S18"}),
    "a handler that hangs keeps its run": ([(Attempts, "_time_is_over", _hung_for_ever)], {"L14"}),
    "a handler starts late": ([_wrapped(Attempts, "started", _started_unless_aborted)], {"S15"}),
    "a handler starts twice": ([_wrapped(Core, "won", _begun_twice)], {"S16"}),
    "slots begin late": ([_wrapped(Core, "await_slot", _late)], {"L1"}),
    "every slot is skipped": ([_wrapped(Core, "claim", _skipped)], {"L1"}),
    "missed slots aren't caught up at the start": ([_wrapped(Load, "_begin", _past_forgotten)], {"L8"}),
    "missed slots are caught up right before the next": ([(slots, "SOON_MS", -(10**12))], {"L15"}),
    "backups that never look": ([(Backups, "answered", lambda self, *told: self._again(told[-1]))], {"L2"}),
    "nothing ends what is to be taken over": ([(Backups, "drop", lambda self, job, slot_ms: None)], {"L9"}),
    "backups are impatient after an outage": ([_wrapped(Backups, "_again", _impatient)], {"L10"}),
    "steps of the clock aren't noticed": ([(contact, "WALL_STEP_MS", math.inf)], {"L11"}),
    "claims are sent without a worker": ([_wrapped(Core, "_add_claims", _without_a_worker)], {"S23"}),
    "workers are lost": ([_wrapped(Core, "claim_failed", _worker_lost)], {"L12"}),
    "claims after stop": ([_wrapped(Core, "stop", _goes_on)], {"S25"}),
    "claims don't care for pauses": ([_wrapped(rules, "_held_up", _not_held_up("paused"))], {"S32"}),
    "claims don't care for schedules": ([_wrapped(rules, "_held_up", _not_held_up("rescheduled"))], {"S33"}),
    "a pause doesn't end": ([_wrapped(rules, "_held_up", _paused_for_ever)], {"L1"}),
    "cancelled runs are taken over": ([_wrapped(rules, "_decide", _cancellation_forgotten)], {"S34"}),
    "each instance heeds a request": ([_wrapped(Core, "claim", _asked_for_by_each)], {"S35"}),
    "handlers aren't told that they were cancelled": (
        [_wrapped(Beat, "answered", lambda right, self, core, answer, *rest: right(self, core, bool(answer), *rest))],
        {"L17"},
    ),
    "any answer ends any trouble": (
        [_wrapped(Contact, "reached", _back_at_once), (contact, "Ping", lambda write, job: Ping(job=job))],
        {"S29"},
    ),
}
SHOWN_BY: dict[str, tuple[int, list[int]]] = {
    "a local time has a run for each version of the time zone data": (6, [3]),
    "refused slots are forgotten": (42, [12]),
    "a job stands still until time has passed what ran ahead": (6, [1, 13]),
    "handlers aren't told that trust has ended": (6, [9]),
    "a handler that hangs keeps its run": (48, []),
    "a handler starts late": (13, [12]),
    "missed slots are caught up right before the next": (10, [0, 4, 8, 9, 10, 11]),
    "backups that never look": (44, [2]),
    "backups are impatient after an outage": (38, [12]),
    "steps of the clock aren't noticed": (5, [4]),
    "claims don't care for pauses": (3, [1]),
    "claims don't care for schedules": (18, [9, 10, 12]),
    "a pause doesn't end": (3, [5]),
    "cancelled runs are taken over": (258, [10, 13, 19]),
    "each instance heeds a request": (13, [3]),
    "handlers aren't told that they were cancelled": (3, [3, 16]),
    "any answer ends any trouble": (3, [4]),
}
"""A seed, and those of its faults, that are tried first; `pytest -rP` prints them. The other mistakes show in the first
few seeds, and are shrunk from all their faults."""


def test_each_invariant_has_a_mutant_of_the_product_that_is_caught_under_its_name() -> None:
    """A check that no mistake breaks proves nothing. They are of the rules (`wrong_rules`), of the decisions, or, where
    only real processes show them, patches.
    """
    alone = [ids for _, ids in MUTANTS.values()] + [set(wrong.caught_by) for wrong in wrong_rules.MUTANTS]
    assert set(INVARIANTS) - {next(iter(ids)) for ids in alone if len(ids) == 1} == set()


@pytest.mark.parametrize("name", MUTANTS)
@pytest.mark.timeout(300)
@pytest.mark.long
def test_wrong_decisions_are_caught_and_shrunk(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Within three hundred seeds; what is left of the faults still shows it, and replays."""
    patches, wanted = MUTANTS[name]
    for where, what, instead in patches:
        monkeypatch.setattr(where, what, instead)
    judged: dict[tuple[int, tuple[Fault, ...]], set[str]] = {}

    def judge(made: Plan) -> set[str]:
        key = made.seed, made.faults
        if key not in judged:
            judged[key] = runner.broken(made) & wanted
        return judged[key]

    seed, faults = SHOWN_BY.get(name, (0, []))
    found = next(filter(judge, map(plan, (seed, *range(300)))), None)
    assert found is not None, "no seed showed it"
    fewer = found.keeping([index for index in faults if index < len(found.faults)])
    if name in SHOWN_BY and judge(fewer):
        found = fewer
    made, kept = runner.shrunk(found, judge)
    print(f"for SHOWN_BY: {made.seed}, {[plan(made.seed).faults.index(fault) for fault in made.faults]}")
    assert judge(made)
    assert runner.broken(found.keeping(kept)) & wanted, "it doesn't replay"
    for index in range(len(kept)):
        assert not judge(found.keeping(kept[:index] + kept[index + 1 :])), "it could be shrunk further"
