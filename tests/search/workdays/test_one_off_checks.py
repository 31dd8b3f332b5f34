"""If a put and a deletion race, the order of their writes decides whether the one-off must run."""

import pytest

from tests.search.workdays.checks import check_day
from tests.search.workdays.day import Day

JOB = "mail:1"
PUT_MS = 10_500
END_MS = 100_000


def write(at_ms, sender, schedule):
    fields = {"schedule": schedule, "due_ms": schedule and schedule[1], "lost": [], "skipped": None, "pause": None}
    fields |= {"request": "UpdateJobMetadata", "claimed_under": None, "is_hidden": None, "reported_ms": None}
    return {"kind": "record", "at_ms": at_ms, "job": JOB, "sender": sender, **fields}


def violations_of_race(deletion_began_ms, deleted_ms):
    """Return the IDs of the violations if a one-off never runs, although an instance is idle."""
    call = {"kind": "client", "job": JOB, "error": None, "ended_ms": 11_000}
    definition = {"interval_ms": 0, "start_ms": 20_000}
    entries = [
        {"kind": "up", "at_ms": 0, "instance": "a", "workers": 1, "handlers": {"mail": None}},
        {**call, "at_ms": 10_200, "name": "putter", "method": "put_job", "definition": definition, "edition": 1},
        {"kind": "definition", "at_ms": PUT_MS, "job": JOB, "sender": "putter"},
        write(PUT_MS, "putter", [0, 20_000]),
        {**call, "at_ms": deletion_began_ms, "name": "deleter", "method": "delete_job"},
        *([write(deleted_ms, "deleter", None)] if deleted_ms else []),
        {"kind": "repaired", "at_ms": END_MS},
        {"kind": "end", "at_ms": END_MS},
    ]
    return [violation.id for violation in check_day(Day(sorted(entries, key=lambda entry: entry["at_ms"])))]


@pytest.mark.parametrize("began_ms", [10_100, 10_300], ids=["deletion begins first", "put begins first"])
@pytest.mark.parametrize(
    ("deleted_ms", "must_run"),
    [
        pytest.param(PUT_MS + 100, False, id="deletion is written last"),
        pytest.param(PUT_MS - 100, True, id="put is written last"),
        pytest.param(None, True, id="deletion finds no job"),
    ],
)
def test_one_off_must_run_unless_a_deletion_reaches_the_store_after_it(began_ms, deleted_ms, must_run):
    assert ("L18" in violations_of_race(began_ms, deleted_ms)) == must_run
