"""Validation of the job metadata that a store returns."""

import pytest

from leaselib.stores._validation import validate_metadata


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
