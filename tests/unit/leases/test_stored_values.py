"""The limits on arguments and diagnostics, and the handling of stored values that are malformed or obsolete."""

import json
import math

import pytest

from leaselib import ConfigurationError, StoreError
from leaselib._jobs.config.arguments import MAX_ARGUMENT_BYTES, check_arguments
from leaselib._leases.formats import checkpoints
from leaselib._leases.formats.audit import ActionRecord
from leaselib._leases.formats.decoding import DECODE_ERRORS
from leaselib._leases.formats.diagnostics import MAX_LOG_TAIL_LENGTH, MAX_TRACEBACK_LENGTH
from leaselib._leases.formats.progress import Progress
from leaselib._leases.metadata import MAX_SKIP_COUNT, REPAIRED, format_skip_count
from leaselib._leases.records import ClaimResponse, Pong
from leaselib._util.clock import from_ms
from leaselib._util.logs import LogLine
from tests.support.records.job_states import NOW, M, job


@pytest.mark.parametrize(
    ("kwargs", "message"),
    [
        ([("user", 1)], "must be a dict"),
        ({"ids": {1: 2}}, "key of type int"),
        ({"tree": json.loads("[" * 60 + "]" * 60)}, "levels deep"),
        ({"size": 2**5000}, "JSON cannot hold"),
        ({"size": math.nan}, "JSON cannot hold"),
        ({"text": "x" * MAX_ARGUMENT_BYTES, "never inspected": object()}, "limited to"),
    ],
)
def test_arguments_are_refused_at_their_first_problem(kwargs, message):
    with pytest.raises(ConfigurationError, match=message):
        check_arguments(kwargs)


def test_key_that_json_would_convert_is_found_at_any_depth():
    assert [checkpoints.has_non_string_key([{"ids": {key: 2}}]) for key in (1, "1")] == [True, False]


def payload(**fields):
    return checkpoints.encode_payload(progress=None, result=checkpoints.encode_result(None), **fields)


def test_traceback_is_stored_alone_and_shortened():
    assert list(json.loads(payload(traceback="boom")).values()) == [1, "boom"]
    assert 0 < len(checkpoints.decode_payload(payload(traceback="x" * 10**5)).traceback) <= MAX_TRACEBACK_LENGTH
    assert checkpoints.decode_payload(payload(traceback="boom").replace('"boom"', "5")).traceback is None


def test_log_keeps_the_newest_lines_that_fit():
    lines = [LogLine(NOW, "INFO", "shop", message) for message in ("x" * MAX_LOG_TAIL_LENGTH, "last")]
    assert [entry.message for entry in checkpoints.decode_payload(payload(logs=lines)).logs] == ["last"]


def test_progress_must_be_finite():
    with pytest.raises(DECODE_ERRORS):
        Progress.from_json([math.inf, None, "", NOW])


def test_epoch_must_be_well_formed_unless_the_store_is_unused():
    assert Pong(from_ms(NOW), "").epoch == ""
    with pytest.raises(StoreError, match="epoch is invalid"):
        Pong(from_ms(NOW), "?")
    with pytest.raises(StoreError, match="epoch is invalid"):
        ClaimResponse("won", "token", NOW, "?")


def test_status_omits_a_repaired_skip_and_a_reset_schedule():
    status = job(skipped=[M, REPAIRED, 1], schedule=[None, M, "ann", ""]).to_status(NOW)
    assert (status.skipped, status.rescheduled) == (None, None)


def test_count_at_the_limit_is_a_lower_bound():
    assert [format_skip_count(count) for count in (5, MAX_SKIP_COUNT)] == ["5", "1,000+"]


def test_audit_entry_omits_unset_fields():
    assert list(json.loads(ActionRecord("job", "pause", "ann").encode())) == ["job", "verb", "by", "why"]
