"""Assertions about a cluster's complete journal."""

from leaselib._leases.metadata import LOST_REASONS
from tests.support import history
from tests.support.plugins.deadlines import deadline


def assert_invariants(recorded, excused=()):
    """Assert that a history violates no invariant, except those whose IDs are excused."""
    violations = [violation for violation in history.check(recorded) if violation.id not in excused]
    if all(violation.is_only_late for violation in violations):
        with deadline():
            _assert_none(violations)
    else:
        _assert_none(violations)


def _assert_none(violations):
    first_of_each = {violation.id: violation for violation in reversed(violations)}
    examples = "\n".join(str(violation) for violation in first_of_each.values())
    assert not violations, f"{len(violations)} invariant violations, including:\n{examples}"


def assert_started_once(facts):
    """Assert that no run started more than once."""
    first_starts = {}
    for fact in facts:
        if fact["fact"] == "start":
            first = first_starts.setdefault((fact["job"], fact["slot"]), fact)
            assert first is fact, f"A run started twice: {first} and {fact}"


def unreported_slots(facts, job, slots_ms):
    """Return the slots that were neither started nor skipped because of another run."""
    reported = _started_slots(facts, job)
    for fact in facts:
        if fact.get("job") == job and fact.get("event") == "skip" and fact["reason"] in ("overlap", "superseded"):
            reported.add(fact["slot"])
    return [slot for slot in slots_ms if slot not in reported]


def silent_slots(facts, job, slots_ms, every_ms):
    """Return the slots of an interval that were neither started, nor skipped because of a run, nor reported lost."""
    reported = _started_slots(facts, job)
    for fact in facts:
        is_skip = fact.get("job") == job and fact.get("event") == "skip"
        if is_skip and fact["reason"] in ("overlap", "superseded", *LOST_REASONS):
            reported.update(fact["slot"] + index * every_ms for index in range(fact.get("count") or 1))
    return [slot for slot in slots_ms if slot not in reported]


def assert_all_started(facts, job, slots_ms, max_skipped=None):
    """Assert that every slot started, apart from a few reported skips (by default, up to a third).

    On a busy machine, a slot can become due before the previous run's result has reached the store.
    """
    assert slots_ms, "There are no slots to check."
    unreported = unreported_slots(facts, job, slots_ms)
    assert not unreported, f"{job}: slots {unreported} were neither started nor skipped"
    skipped = set(slots_ms) - _started_slots(facts, job)
    if max_skipped is None:
        max_skipped = max(2, len(slots_ms) // 3)
    assert len(skipped) <= max_skipped, f"{job}: {len(skipped)} of {len(slots_ms)} slots were skipped"


def _started_slots(facts, job):
    return {fact["slot"] for fact in facts if fact["fact"] == "start" and fact["job"] == job}
