"""S44 counts work that the store has not accepted. Few workdays have such a late return, so a journal stands in."""

import pytest

from tests.simulation.workday.day import Day
from tests.simulation.workday.work_checks import check_work


@pytest.mark.parametrize(
    ("has_returned", "is_takeover", "outage_ms", "violations"),
    [
        (True, False, 0, 1),
        (False, False, 0, 0),
        (True, True, 0, 0),
        (True, False, 50_000, 1),
        (True, False, 499_000, 0),
    ],
)
def test_rerun_after_a_late_return_is_a_violation_but_a_takeover_is_not(
    has_returned, is_takeover, outage_ms, violations
):
    def attempt(token, slot_ms, at_ms, status, has_returned):
        shared = {"job": "job", "token": token, "slot_ms": slot_ms, "at_ms": at_ms, "ended_ms": at_ms + 1_000}
        yield {"kind": "claim", "sender": "a", "outcome": "won", "reason": "manual", "request_id": None, **shared}
        yield {"kind": "attempt", "status": status, "leases": [], **shared}
        yield {
            "kind": "call",
            "instance": "a",
            "edition": None,
            "seen_slot_ms": 0,
            "has_returned": has_returned,
            **shared,
        }

    day = Day(
        [
            {"kind": "up", "at_ms": 0, "instance": "a", "workers": 1, "handlers": {}},
            {"kind": "add", "at_ms": 0, "instance": "a", "job": "job", "definition": {"interval_ms": 1_000_000}},
            *attempt("first", 0, 0, "interrupted", has_returned),
            {"kind": "outage", "at_ms": 0, "ended_ms": outage_ms, "instance": None},
            *attempt("second", 0 if is_takeover else 500_000, 500_000, "success", True),
            {"kind": "repaired", "at_ms": 600_000},
            {"kind": "end", "at_ms": 600_000},
        ]
    )
    assert len(list(check_work(day, "job"))) == violations
