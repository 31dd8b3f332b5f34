"""The ledger lets a rerun take the place of a slot only if the rerun's instance has a schedule without that slot."""

import pytest

from tests.workdays.day import Day
from tests.workdays.ledger import check_ledger

INTERVAL_MS = 20_000
SLOT_MS = 20_000


def instance(name, interval_ms):
    yield {"kind": "up", "at_ms": 0, "instance": name, "workers": 1, "handlers": {}}
    yield {"kind": "add", "at_ms": 0, "instance": name, "job": "job", "definition": {"interval_ms": interval_ms}}


def record(at_ms, due_ms, skipped):
    schedule = [INTERVAL_MS, 0]
    fields = {"schedule": schedule, "due_ms": due_ms, "lost": [], "skipped": skipped, "claimed_under": schedule}
    return {
        "kind": "record",
        "at_ms": at_ms,
        "job": "job",
        "sender": "a",
        "request": "ClaimRequest",
        "pause": None,
    } | fields


@pytest.mark.parametrize(
    ("other_interval_ms", "rerun_ms", "is_excused"),
    [(120_000, SLOT_MS + 100, True), (INTERVAL_MS, SLOT_MS + 100, False), (120_000, SLOT_MS - 100, False)],
    ids=["another schedule", "same schedule", "rerun before the slot"],
)
def test_slot_that_a_rerun_supersedes(other_interval_ms, rerun_ms, is_excused):
    rerun = {"instance": "b", "job": "job", "slot_ms": rerun_ms, "reason": "manual", "outcome": "won"}
    day = Day(
        [
            *instance("a", INTERVAL_MS),
            *instance("b", other_interval_ms),
            record(1, due_ms=SLOT_MS, skipped=None),
            {"kind": "claim", "at_ms": rerun_ms, **rerun},
            record(SLOT_MS + 700, due_ms=SLOT_MS + INTERVAL_MS, skipped=[SLOT_MS, "superseded", 1]),
            {"kind": "end", "at_ms": SLOT_MS + 1_000},
        ]
    )
    codes = [str(violation).partition(":")[0] for violation in check_ledger(day, "job")]
    assert codes == ([] if is_excused else ["S42"])
