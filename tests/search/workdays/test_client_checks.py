"""A rerun must start a run, unless a takeover continues a dead run of its slot while the caller waits."""

import pytest

from tests.search.workdays.client_checks import check_clients
from tests.search.workdays.day import Day

LEASE_MS = 9_000


def attempt(at_ms, *, slot_ms=0, seen_slot_ms=0, request_id=None):
    """Return the entries of an attempt that never renews its lease. Its handler gets `seen_slot_ms` as `ctx.slot`."""
    shared = {"job": "job", "instance": "a", "slot_ms": slot_ms, "at_ms": at_ms, "ended_ms": at_ms + LEASE_MS}
    reason = "manual" if request_id else "scheduled"
    return [
        {"kind": "claim", "outcome": "won", "reason": reason, "request_id": request_id, **shared},
        {"kind": "attempt", "rerun_of_ms": seen_slot_ms if request_id else None, **shared},
        {"kind": "call", "edition": None, "seen_slot_ms": seen_slot_ms, **shared},
    ]


def violations_of_rerun(entries, *, requested_ms=0, returned_ms=0):
    """Check a rerun whose caller waits from 60 s to 70 s, and return the IDs of the violations."""
    rerun = {"name": "operator", "method": "run", "slot_ms": requested_ms, "started_slot_ms": returned_ms}
    day = Day(
        [
            {"kind": "up", "at_ms": 0, "instance": "a", "workers": 1, "handlers": {}},
            {"kind": "add", "at_ms": 0, "instance": "a", "job": "job", "definition": {"interval_ms": 40_000}},
            {"kind": "client", "at_ms": 60_000, "ended_ms": 70_000, "job": "job", "error": None, **rerun},
            {"kind": "request", "at_ms": 61_000, "job": "job", "sender": "operator", "id": "request"},
            *entries,
            {"kind": "end", "at_ms": 100_000},
        ]
    )
    return [violation.id for violation in check_clients(day, "job")]


DEAD_RUN = attempt(0)
TAKEOVER = attempt(65_000)
SECOND_RUN = attempt(68_000, slot_ms=68_000, request_id="request")


@pytest.mark.parametrize(
    ("entries", "expected"),
    [
        pytest.param([*DEAD_RUN, *TAKEOVER], [], id="takeover during the call"),
        pytest.param(DEAD_RUN, ["S35"], id="no takeover"),
        pytest.param([*DEAD_RUN, *attempt(59_000)], ["S35"], id="takeover before the call"),
        pytest.param([*DEAD_RUN, *attempt(71_000)], ["S35"], id="takeover after the call"),
        pytest.param(attempt(65_000), ["S35"], id="first attempt"),
        pytest.param([*attempt(59_000), *TAKEOVER], ["S35"], id="live run"),
        pytest.param([*DEAD_RUN, *TAKEOVER, *SECOND_RUN], ["S35"], id="request also starts a run"),
        pytest.param([*DEAD_RUN, *attempt(65_000, seen_slot_ms=40_000)], ["S35"], id="handler gets another slot"),
    ],
)
def test_rerun_may_return_a_dead_run_only_if_it_was_continued_for_the_caller(entries, expected):
    assert violations_of_rerun(entries) == expected


@pytest.mark.parametrize("requested_ms", [40_000, None], ids=["another slot", "extra run"])
def test_takeover_does_not_serve_a_request_for_other_work(requested_ms):
    assert violations_of_rerun([*DEAD_RUN, *TAKEOVER], requested_ms=requested_ms) == ["S35"]


def test_rerun_must_return_the_run_that_was_taken_over():
    assert violations_of_rerun([*DEAD_RUN, *TAKEOVER], returned_ms=40_000) == ["S35"]
