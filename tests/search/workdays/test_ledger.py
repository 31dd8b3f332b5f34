"""The ledger's exemptions apply only if all their conditions hold."""

import pytest

from tests.search.workdays.day import Day
from tests.search.workdays.ledger import check_ledger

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


def win(instance, at_ms=SLOT_MS + 100, reason="manual"):
    claim = {"kind": "claim", "at_ms": at_ms, "job": "job", "slot_ms": at_ms, "outcome": "won"}
    return claim | {"instance": instance, "reason": reason}


@pytest.mark.parametrize(
    ("wins", "skip_reason", "is_excused"),
    [
        pytest.param([win("sparse")], "superseded", True, id="another schedule"),
        pytest.param([win("same")], "superseded", False, id="same schedule"),
        pytest.param([win("same"), win("sparse", SLOT_MS + 200)], "superseded", False, id="same schedule first"),
        pytest.param([win("sparse", SLOT_MS - 100)], "superseded", False, id="rerun before the slot"),
        pytest.param([win("sparse", reason="scheduled")], "superseded", False, id="no manual run"),
        pytest.param([win("sparse")], "overlap", False, id="another reason"),
    ],
)
def test_slot_that_a_rerun_supersedes(wins, skip_reason, is_excused):
    day = Day(
        [
            *instance("a", INTERVAL_MS),
            *instance("same", INTERVAL_MS),
            *instance("sparse", 6 * INTERVAL_MS),
            record(1, due_ms=SLOT_MS, skipped=None),
            *wins,
            record(SLOT_MS + 700, due_ms=SLOT_MS + INTERVAL_MS, skipped=[SLOT_MS, skip_reason, 1]),
            {"kind": "end", "at_ms": SLOT_MS + 1_000},
        ]
    )
    codes = [str(violation).partition(":")[0] for violation in check_ledger(day, "job")]
    assert codes == ([] if is_excused else ["S42"])


@pytest.mark.parametrize(
    ("reason", "new_interval_ms", "is_named", "is_excused"),
    [
        pytest.param("failed", 0, True, True, id="all conditions"),
        pytest.param("failed", 0, False, False, id="no warning"),
        pytest.param("missed", 0, True, False, id="lost slot"),
        pytest.param("failed", 2 * INTERVAL_MS, True, False, id="still recurring"),
    ],
)
def test_slot_that_leaves_the_list_at_a_new_schedule(reason, new_interval_ms, is_named, is_excused):
    listed = record(SLOT_MS + 100, due_ms=2 * SLOT_MS, skipped=None) | {"lost": [[SLOT_MS, SLOT_MS, reason, None]]}
    changed = record(SLOT_MS + 200, due_ms=2 * SLOT_MS, skipped=None) | {"schedule": [new_interval_ms, 2 * SLOT_MS]}
    warning = {"kind": "dropped", "at_ms": SLOT_MS + 300, "job": "job", "first_ms": SLOT_MS, "last_ms": SLOT_MS}
    day = Day([listed, changed, *[warning] * is_named, {"kind": "end", "at_ms": SLOT_MS + 1_000}])
    codes = {str(violation).partition(":")[0] for violation in check_ledger(day, "job")}
    assert ("S43" not in codes) == is_excused
