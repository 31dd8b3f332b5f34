"""The checkers count work that the store has not accepted, and let a cancelled one-off keep its job out of repairs.

Few workdays have such a late return or such a one-off, so these tests write their own journals.
"""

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


# A job that has lost slot 0, and has then become a one-off

ONE_OFF_MS = 10_000
REPAIRS_MS = 100_000
CANCELLED = "cancelled by operator"


def one_off_record(at_ms, *, due_ms=ONE_OFF_MS, is_lost=True):
    return {**record(at_ms, is_lost=is_lost), "schedule": [0, due_ms], "due_ms": due_ms}


def ended_run(slot_ms, error, *, rerun_of_ms=None):
    status = "failed" if error else "success"
    shared = {"job": "job", "slot_ms": slot_ms, "at_ms": slot_ms, "status": status}
    return [
        {"kind": "claim", "outcome": "won", "reason": "scheduled" if rerun_of_ms is None else "manual", **shared},
        {"kind": "attempt", "token": str(slot_ms), "rerun_of_ms": rerun_of_ms, **shared},
        {"kind": "run", "error": error, **shared},
    ]


CANCELLED_RUN = ended_run(ONE_OFF_MS, CANCELLED)
RECURRING_RECORD = {**record(20_000, is_lost=True), "schedule": [30_000, 0], "due_ms": 30_000}


@pytest.mark.parametrize(
    ("entries", "expected"),
    [
        pytest.param(CANCELLED_RUN, [], id="cancelled"),
        pytest.param([*CANCELLED_RUN, *ended_run(200_000, None, rerun_of_ms=ONE_OFF_MS)], [], id="redone afterwards"),
        pytest.param([*CANCELLED_RUN, *ended_run(20_000, None, rerun_of_ms=ONE_OFF_MS)], ["L23"], id="redone before"),
        pytest.param(ended_run(ONE_OFF_MS, "HandlerError"), ["L23"], id="failed"),
        pytest.param(ended_run(ONE_OFF_MS, None), ["L23"], id="succeeded"),
        pytest.param([*CANCELLED_RUN, one_off_record(20_000, due_ms=30_000)], ["L23"], id="new time"),
        pytest.param([RECURRING_RECORD, *ended_run(30_000, CANCELLED)], ["L23"], id="recurs again"),
        pytest.param([*CANCELLED_RUN, one_off_record(200_000, is_lost=False)], ["L23"], id="slot leaves the list"),
    ],
)
def test_repair_may_leave_a_lost_slot_listed_only_while_the_one_off_is_cancelled(entries, expected):
    day = day_with(
        one_off_record(5_000),
        *entries,
        {"kind": "listed", "at_ms": REPAIRS_MS, "job": "job", "lost_count": 1, "failed_ms": []},
    )
    assert [violation.id for violation in check_work(day, "job")] == expected
