"""The lease rules satisfy the invariants on random walks."""

from collections import Counter

import pytest

from leaselib._leases.records import ClaimResponse
from tests.search.random_operations.explorer import Walk

QUICK_SEEDS = range(400)
MORE_SEEDS = range(400, 1_500)


@pytest.mark.slow
@pytest.mark.parametrize("seeds", [QUICK_SEEDS, MORE_SEEDS], ids=["quick", "more"])
def test_walks_satisfy_all_invariants(seeds: range, effort: int) -> None:
    """Replay a failure with `python -m tests.search random_operations --seed SEED`."""
    broken = {}
    for seed in range(seeds.start * effort, seeds.stop * effort):
        violations = Walk(seed).report().violations
        if violations:
            broken[seed] = str(violations[0])
    assert not broken, f"{len(broken)} walks failed, including: {dict(list(broken.items())[:5])}"


@pytest.mark.slow
def test_walks_reach_every_outcome() -> None:
    reached: Counter[str] = Counter()
    for seed in range(1_000):
        walk = Walk(seed)
        walk.report()
        for entry in walk.store.entries:
            if isinstance(entry.response, ClaimResponse):
                started = entry.response.record is not None and entry.response.record.started_ms == entry.now_ms
                reached[entry.response.outcome] += 1
                if entry.response.outcome == "won" and not started:
                    reached["won again"] += 1
                if entry.response.interrupted:
                    reached["interrupts others"] += 1
                if entry.drops:
                    reached["trims"] += 1
            else:
                reached[f"{entry.op} {bool(entry.response)}"] += 1
                if entry.response is True and not entry.puts:
                    reached[f"{entry.op} repeated"] += 1
    expected = ["won", "running", "finished", "interrupted", "overlap", "superseded", "late", "early", "gone"]
    expected += ["repeated", "won again", "interrupts others", "trims", "finish repeated", "release repeated"]
    expected += ["paused", "rescheduled", "expire True", "expire False"]
    expected += [f"{op} {response}" for op in ("heartbeat", "finish", "release", "purge") for response in (True, False)]
    assert [name for name in expected if reached[name] < 10] == []
