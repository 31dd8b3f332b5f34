"""Decoding stored metadata either succeeds with a usable value or raises an expected error."""

import json

import pytest
from hypothesis import example, given, seed
from hypothesis import strategies as st

from leaselib._leases.formats.audit import ActionRecord
from leaselib._leases.formats.decoding import skip_invalid
from leaselib._leases.formats.progress import Progress, RunKey
from leaselib._leases.records import JobState
from leaselib.stores._validation import validate_metadata

SCALARS = st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=3)
VALUES = SCALARS | st.lists(SCALARS, max_size=5)


@pytest.mark.slow
@seed(1)
@given(st.builds(RunKey, job=st.text(), slot_ms=st.integers()))
def test_run_key_round_trips(key):
    assert RunKey.decode(key.encode()) == key


@pytest.mark.slow
@seed(1)
@given(VALUES | st.fixed_dictionaries({"job": VALUES, "verb": st.just("run"), "by": st.just("ann"), "slot_ms": VALUES}))
@example([1, None, "pages", 5])
def test_entry_is_skipped_or_round_trips(value):
    for entry_type in (ActionRecord, Progress):
        for decoded in skip_invalid(entry_type.decode, [json.dumps(value)]):
            assert entry_type.decode(decoded.encode()) == decoded


@pytest.mark.slow
@seed(1)
@given(st.sampled_from(["ran", "keep", "skipped", "local", "paused", "schedule", "unknown"]), VALUES)
@example("paused", [2**53, 0, "ann", ""])
@example("skipped", [-(2**53), "late", 1])
@example("schedule", ["every 1 h", 0, "ann", ""])
def test_job_metadata_is_rejected_or_converts_to_a_status(key, value):
    try:
        metadata = validate_metadata({key: value})
    except ValueError:
        return
    assert JobState("job", metadata=metadata).to_status(now_ms=0).job == "job"
