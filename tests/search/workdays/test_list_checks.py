"""A slot that a run has skipped may be listed as lost only as "busy", after a late run has displaced it."""

import pytest

from tests.search.workdays.day import Day
from tests.search.workdays.list_checks import check_list
from tests.search.workdays.plan import Definition

INTERVAL_MS = 20_000
SLOT_MS = 60_000


def run(slot_ms, since_ms, until_ms):
    fields = {"job": "job", "slot_ms": slot_ms, "at_ms": since_ms}
    return [
        {"kind": "claim", "outcome": "won", "reason": "scheduled", **fields},
        {"kind": "attempt", "leases": [[since_ms, until_ms]], "ended_ms": until_ms, "rerun_of_ms": None, **fields},
    ]


def refusal(at_ms, slot_ms=SLOT_MS):
    return {
        "kind": "claim",
        "outcome": "overlap",
        "reason": "scheduled",
        "job": "job",
        "slot_ms": slot_ms,
        "at_ms": at_ms,
    }


def listing(at_ms, reason="busy", first_ms=SLOT_MS):
    record = {"kind": "record", "job": "job", "schedule": [INTERVAL_MS, 0], "due_ms": 80_000, "pause": None}
    return {**record, "at_ms": at_ms, "sender": "a", "lost": [[first_ms, SLOT_MS, reason, None]]}


LATE_RUN = run(20_000, 70_000, 104_000)


@pytest.mark.parametrize(
    ("entries", "expected"),
    [
        pytest.param([listing(79_000)], ["L1"], id="no late run"),
        pytest.param([*LATE_RUN, listing(79_000)], ["L1"], id="late run has not refused it"),
        pytest.param([listing(65_000), *LATE_RUN, refusal(78_000), listing(79_000)], ["L1"], id="listed too early"),
        pytest.param([*LATE_RUN, refusal(78_000), listing(79_000, "missed")], ["L1"], id="wrong reason"),
        pytest.param([*LATE_RUN, refusal(78_000), listing(79_000), listing(80_000, "missed")], ["L1"], id="new reason"),
        pytest.param([*LATE_RUN, refusal(105_000), listing(106_000)], ["L1"], id="refused after the late run"),
        pytest.param([*LATE_RUN, refusal(78_000), listing(78_000)], [], id="listed at once"),
        pytest.param([*LATE_RUN, refusal(78_000), listing(79_000)], [], id="late run has refused it"),
        pytest.param([*LATE_RUN, refusal(78_000, slot_ms=40_000), listing(79_000, first_ms=40_000)], [], id="backlog"),
        pytest.param([*LATE_RUN, refusal(81_000, slot_ms=80_000), listing(82_000)], ["L1"], id="later slot refused"),
    ],
)
def test_listing_of_a_skipped_slot(entries, expected):
    day = Day(
        [
            {"kind": "up", "at_ms": 0, "instance": "a", "workers": 1, "handlers": {}},
            {"kind": "add", "at_ms": 0, "instance": "a", "job": "job", "definition": vars(Definition(INTERVAL_MS))},
            *run(0, 16_000, 70_000),
            refusal(64_000),
            *entries,
            {"kind": "end", "at_ms": 120_000},
        ]
    )
    assert [violation.id for violation in check_list(day, "job")] == expected
