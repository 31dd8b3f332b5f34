"""A deletion ends a reminder's tries, unless the put that created the reminder had not yet returned."""

import pytest

from tests.search.workdays.day import Day
from tests.search.workdays.reminders.checks import Reminder


@pytest.mark.parametrize(("put_ms", "excess"), [(1_000, ["was tried after the edit at 2000"]), (3_000, [])])
def test_try_after_a_deletion(put_ms, excess):
    run = {"job": "remind", "slot_ms": 5_000, "at_ms": 5_000, "token": "a"}
    day = Day(
        [
            {"kind": "edit", "at_ms": put_ms, "job": "remind", "time_ms": 5_000},
            {"kind": "edit", "at_ms": 2_000, "job": "remind", "time_ms": None},
            {"kind": "claim", "outcome": "won", "reason": "scheduled", **run},
            {"kind": "attempt", "leases": [[5_000, 6_000]], "ended_ms": 6_000, **run},
            {"kind": "try", "time_ms": 5_000, **run},
            {"kind": "run", "status": "success", **run},
            {"kind": "end", "at_ms": 10_000},
        ]
    )
    assert list(Reminder(day, "remind", 5_000).excess()) == excess
