"""Validation of the job metadata that a store returns."""

import pytest

from leaselib._leases.records import PastAttempt, RunRecord
from leaselib.stores._validation import validate_metadata, validate_record


@pytest.mark.parametrize(
    ("key", "valid", "malformed"),
    [
        ("lost", [[1, 2, "busy", 2]], [1, [1], [[1, 2, "busy"]], [["1", 2, "busy", 2]], [[1, 10**18, "busy", 2]]]),
        ("lost_at", 1, ["1", 1.5, True, 10**18]),
        ("unrunnable", ["v1", "cause"], ["cause", ["v1"], [1, "cause"]]),
    ],
)
def test_malformed_value_is_refused_and_shown(key, valid, malformed):
    assert validate_metadata({key: valid}) == {key: valid}
    for value in malformed:
        with pytest.raises(ValueError, match=f"invalid job metadata.*{key}"):
            validate_metadata({key: value})


@pytest.mark.parametrize(
    "metadata", [[], None, {"request:id": [1]}, {"failures": [1, "2"]}, {"ran": [1, None]}], ids=repr
)
def test_malformed_metadata_is_refused(metadata):
    with pytest.raises(ValueError, match="invalid job metadata"):
        validate_metadata(metadata)


PAST_ATTEMPT = PastAttempt(number=1, runner="runner", started_ms=1, ended_ms=2, outcome="expired")


@pytest.mark.parametrize(
    "damage",
    [
        {"job": b"job"},
        {"handovers": 3},
        {"run_input": "{"},
        {"run_input": '{"rerun_of": "1"}'},
        {"run_input": '{"definition": 1}'},
        {"past": (PAST_ATTEMPT._replace(runner=None),)},
        {"past": (PAST_ATTEMPT._replace(started_ms="1"),)},
    ],
    ids=repr,
)
def test_malformed_run_is_refused(damage):
    run = RunRecord("job", 1, "running", 2, 0, "token", "runner", 2, 30, 32, False, "takeover", 2, past=(PAST_ATTEMPT,))
    assert validate_record(run) == run
    with pytest.raises(ValueError, match="invalid run record"):
        validate_record(run._replace(**damage))
