"""The checkers count work that the store has not accepted. Few workdays have such a late return, so journals do."""

import pytest

from tests.search.workdays.day import Day
from tests.search.workdays.ledger import check_ledger
from tests.search.workdays.work_checks import check_work

INTERVAL_MS = 1_000_000
END_MS = 600_000

each_ending = pytest.mark.parametrize(
    ("status", "ending", "is_done"),
    [
        ("interrupted", {"has_returned": True}, True),
        ("interrupted", {}, False),
        ("interrupted", {"left_early": "refused"}, False),
        ("success", {"left_early": "stopping"}, True),
        ("success", {"left_early": "cancelled"}, False),
    ],
    ids=["late return", "exception", "early return", "accepted early return", "cancelled"],
)


def attempt(token, slot_ms, at_ms, status, **ending):
    """Yield the entries of an attempt that takes one second, and does the work of slot 0."""
    shared = {"job": "job", "token": token, "slot_ms": slot_ms, "at_ms": at_ms, "ended_ms": at_ms + 1_000}
    call = {"instance": "a", "edition": None, "seen_slot_ms": 0, "has_returned": False, "left_early": None, **ending}
    yield {"kind": "claim", "sender": "a", "outcome": "won", "reason": "manual", "request_id": None, **shared}
    yield {"kind": "attempt", "status": status, "leases": [], "rerun_of_ms": 0 if slot_ms else None, **shared}
    yield {"kind": "call", **call, **shared}


def record(at_ms, *, is_lost):
    fields = {"schedule": [INTERVAL_MS, 0], "due_ms": INTERVAL_MS, "lost": [[0, 0, "missed", None]] * is_lost}
    return {"kind": "record", "at_ms": at_ms, "job": "job", "sender": "a", "request": None, "pause": None, **fields}


def day_with(*entries):
    return Day(
        [
            {"kind": "up", "at_ms": 0, "instance": "a", "workers": 1, "handlers": {}},
            {"kind": "add", "at_ms": 0, "instance": "a", "job": "job", "definition": {"interval_ms": INTERVAL_MS}},
            *entries,
            {"kind": "repaired", "at_ms": END_MS},
            {"kind": "end", "at_ms": END_MS},
        ]
    )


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
    day = day_with(
        *attempt("first", 0, 0, "interrupted", has_returned=has_returned),
        {"kind": "outage", "at_ms": 0, "ended_ms": outage_ms, "instance": None},
        *attempt("second", 0 if is_takeover else 500_000, 500_000, "success", has_returned=True),
    )
    assert len(list(check_work(day, "job"))) == violations


@each_ending
def test_repair_counts_only_if_its_call_has_done_the_work(status, ending, is_done):
    day = day_with(
        record(0, is_lost=True),
        {"kind": "listed", "at_ms": 1_000, "job": "job", "lost_count": 1, "failed_ms": []},
        *attempt("rerun", 5_000, 5_000, status, **ending),
    )
    assert [violation.id for violation in check_work(day, "job")] == ([] if is_done else ["L23"])


@each_ending
@pytest.mark.parametrize("unlisted_ms", [5_500, 7_000], ids=["during the call", "after it"])
def test_slot_may_leave_the_list_only_after_a_call_has_done_its_work(status, ending, is_done, unlisted_ms):
    day = day_with(
        record(0, is_lost=True), *attempt("rerun", 5_000, 5_000, status, **ending), record(unlisted_ms, is_lost=False)
    )
    assert ("S43" in {violation.id for violation in check_ledger(day, "job")}) != (is_done and unlisted_ms == 7_000)
