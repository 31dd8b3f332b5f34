"""The checkers accept valid histories and report exactly the invariants that an invalid history violates."""

from __future__ import annotations

from collections import Counter

import pytest

from tests.model.reference import Reference
from tests.support.history import INVARIANTS, Entry, History, check, decisions
from tests.support.values import replace
from tests.unit.history.decision_builder import JOB, T0, Decisions, request
from tests.unit.history.decision_examples import INVALID_DECISIONS
from tests.unit.history.process_examples import (
    INVALID_JOURNALS,
    INVALID_LIVENESS,
    INVALID_WITH_DECISIONS,
    VALID_HISTORIES,
    VALID_LIVENESS,
)

PROCESSES = {**INVALID_JOURNALS, **INVALID_WITH_DECISIONS}
JUDGED_ON_WHOLE_DAYS = {"S40", "S41", "L20", "L21"}
"""`simulation/workday` checks these. Instead of examples, each has a deliberate bug that must be reported under it."""


def test_each_invariant_has_two_examples_that_violate_only_it() -> None:
    counts: Counter[str] = Counter()
    for ids, _ in (*INVALID_DECISIONS.values(), *PROCESSES.values(), *INVALID_LIVENESS.values()):
        counts.update(ids if len(ids) == 1 else ())
    assert {name: counts[name] for name in INVARIANTS.keys() - JUDGED_ON_WHOLE_DAYS if counts[name] < 2} == {}
    assert set(counts) <= set(INVARIANTS)


@pytest.mark.parametrize("name", INVALID_DECISIONS)
def test_invalid_decision_is_reported_at_its_index(name: str) -> None:
    invariants, build = INVALID_DECISIONS[name]
    history = Decisions([])
    build(history)
    violations = check(History(history.entries))
    assert {violation.id for violation in violations} == invariants, violations
    assert {violation.index for violation in violations} == {len(history.entries) - 1}
    assert str(violations[0]).startswith(f"{violations[0].id} at entry ")
    assert check(History(history.entries[:-1])) == []


@pytest.mark.parametrize("name", PROCESSES)
def test_invalid_process_history_is_reported(name: str) -> None:
    invariants, history = PROCESSES[name]
    assert {violation.id for violation in check(history)} == invariants
    if name in INVALID_WITH_DECISIONS:
        assert check(replace(history, decisions=())) == []


@pytest.mark.parametrize("name", INVALID_LIVENESS)
def test_liveness_violation_is_reported(name: str) -> None:
    invariants, violations = INVALID_LIVENESS[name]
    assert {violation.id for violation in violations} == invariants
    assert len(violations) == 1


@pytest.mark.parametrize("name", VALID_HISTORIES)
def test_valid_history_passes(name: str) -> None:
    assert check(VALID_HISTORIES[name]) == []


@pytest.mark.parametrize("name", VALID_LIVENESS)
def test_measurement_within_its_bound_passes(name: str) -> None:
    assert VALID_LIVENESS[name] == []


def test_decisions_of_the_reference_rules_pass() -> None:
    store = Reference("1-0")
    now = T0
    assert store.claim(request(T0, "a"), now).outcome == "won"
    assert store.claim(request(T0, "a"), now + 1).outcome == "won"
    assert store.heartbeat(JOB, T0, "a", 10_000, "1", now + 2)
    assert store.release(JOB, T0, "a", "2", now + 3)
    assert store.release(JOB, T0, "a", "2", now + 4)
    assert store.claim(request(T0, "b", takeover_of=1), now + 5).outcome == "won"
    assert not store.heartbeat(JOB, T0, "a", 10_000, None, now + 6)
    assert store.claim(request(T0 + 20_000, "c"), now + 20_000).interrupted == (T0,)
    assert store.finish(JOB, T0 + 20_000, "c", "success", None, now + 20_001)
    assert store.finish(JOB, T0 + 20_000, "c", "success", None, now + 20_002)
    assert store.claim(request(T0, "d"), now + 20_003).outcome == "finished"
    assert store.purge(JOB, False, now + 20_004) == 2
    assert store.claim(request(T0, "e"), now + 20_005).outcome == "superseded"
    report = decisions.check(store.entries)
    assert report.violations == []
    assert report.stable


def test_backward_clock_step_or_data_loss_makes_a_history_unstable() -> None:
    history = Decisions([])
    history.ended(T0)
    assert decisions.check(history.entries).stable
    stepped = [*history.entries, Entry("purge", JOB, T0 - 1, response=0)]
    lost = [*history.entries, Entry("loss", "", T0 + 9_000)]
    assert not decisions.check(stepped).stable
    assert not decisions.check(lost).stable


def test_slot_may_restart_only_after_a_recorded_data_loss() -> None:
    history = Decisions([])
    history.ended(T0)
    history.entries.append(Entry("loss", "", T0 + 2_000))
    history.won(T0, "b", T0 + 3_000)
    assert decisions.check(history.entries).violations == []
    assert decisions.check([e for e in history.entries if e.op != "loss"]).ids() >= {"S9"}


def test_namespaces_may_share_slots_but_not_tokens() -> None:
    history = Decisions([])
    history.won(T0, "a")
    history.entries.append(replace(history.entries[0], namespace="other"))
    assert decisions.check(history.entries).ids() == {"S2", "S14"}
    other = Decisions([])
    other.won(T0, "b")
    assert decisions.check([history.entries[0], replace(other.entries[0], namespace="other")]).violations == []
