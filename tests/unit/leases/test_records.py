"""Stored records and their conversion to public values."""

import json
from datetime import UTC, datetime, timedelta, timezone

import pytest
from hypothesis import given
from hypothesis import strategies as st

from leaselib._leases.formats.checkpoints import encode_payload, encode_result
from leaselib._leases.records import (
    MAX_ERROR_BYTES,
    ClaimResponse,
    JobRecord,
    PastAttempt,
    RunRecord,
    epoch_ms,
    truncate_error,
)
from leaselib._util.clock import from_ms, to_ms

RECORD = RunRecord(
    job="job",
    slot_ms=1_000,
    status="running",
    attempt=2,
    handovers=1,
    token="t",
    runner="b",
    fence=7,
    lease_ms=1_500,
    lease_end_ms=4_500,
    released=False,
    reason="hand-over",
    started_ms=3_000,
    checkpoint='{"n": [1, null]}',
    past=(PastAttempt(1, "a", 1_000, 2_000, "handed-over"),),
)


@given(st.integers(min_value=-62_135_596_800_000, max_value=253_402_300_799_999))
def test_milliseconds_round_trip_through_datetime(ms: int):
    assert to_ms(from_ms(ms)) == ms
    assert from_ms(ms).tzinfo is UTC


@pytest.mark.parametrize(("micros", "ms"), [(0, 0), (999, 0), (1_000, 1), (-1, -1), (-1_000, -1), (-1_001, -2)])
def test_to_ms_rounds_down(micros: int, ms: int):
    assert to_ms(datetime(1970, 1, 1, tzinfo=UTC) + timedelta(microseconds=micros)) == ms


def test_to_ms_respects_the_time_zone():
    assert to_ms(datetime(1970, 1, 1, 2, tzinfo=timezone(timedelta(hours=2)))) == 0


def test_epoch_contains_its_start_time():
    assert epoch_ms("1700000000000-00ff") == 1_700_000_000_000


@pytest.mark.parametrize(
    ("now_ms", "change", "live"),
    [
        (4_499, {}, True),
        (4_500, {}, False),
        (0, {"released": True}, False),
        (0, {"status": "success"}, False),
        (0, {"status": "interrupted"}, False),
    ],
)
def test_run_is_live_until_it_ends_expires_or_is_released(now_ms: int, change: dict, live: bool):
    assert RECORD._replace(**change).live(now_ms) is live


def test_record_converts_to_a_run():
    run = RECORD.to_run()
    assert (run.slot, run.lease, run.lease_end) == (from_ms(1_000), 1.5, from_ms(4_500))
    assert (run.started_at, run.ended_at, run.checkpoint) == (from_ms(3_000), None, {"n": [1, None]})
    first, second = run.attempts
    assert (first.number, first.runner, first.outcome, first.ended_at) == (1, "a", "handed-over", from_ms(2_000))
    assert (second.number, second.runner, second.outcome, second.ended_at) == (2, "b", None, None)


def test_latest_attempt_has_the_outcome_of_the_ended_run():
    run = RECORD._replace(status="failed", ended_ms=5_000, error="boom", checkpoint=None).to_run()
    assert (run.error, run.ended_at, run.checkpoint) == ("boom", from_ms(5_000), None)
    assert (run.attempts[-1].outcome, run.attempts[-1].ended_at) == ("failed", from_ms(5_000))


def test_claim_response_exposes_public_values():
    response = ClaimResponse("early", "t", 1_000, "0-e", wait_ms=1_250)
    assert (response.run, response.now, response.wait) == (None, from_ms(1_000), 1.25)
    assert ClaimResponse("won", "t", 0, "0-e", RECORD).run == RECORD.to_run()


def test_new_job_record_is_empty():
    assert JobRecord() == JobRecord(fence=0, floor_ms=None, ended=0)


@pytest.mark.parametrize(
    ("text", "stored"),
    [
        ("boom", "boom"),
        ("", ""),
        ("a\0b", "a\\x00b"),
        ("a\ud800b", "a\\ud800b"),
        ("x" * 5_000, "x" * MAX_ERROR_BYTES),
        ("é" * 4_096, "é" * 2_048),
        ("x" + "é" * 4_096, "x" + "é" * 2_047),
    ],
)
def test_error_text_is_escaped_and_cut_at_a_character_boundary(text: str, stored: str):
    assert truncate_error(text) == stored


@given(st.text(st.characters(), max_size=6_000))
def test_truncation_is_bounded_and_idempotent(text: str):
    stored = truncate_error(text)
    assert len(stored.encode()) <= MAX_ERROR_BYTES
    assert "\0" not in stored
    assert truncate_error(stored) == stored


def ended_run(status, text):
    return RECORD._replace(status=status, ended_ms=5_000, checkpoint=text).to_run()


@pytest.mark.parametrize("status", ["success", "failed", "interrupted"])
@pytest.mark.parametrize(
    "checkpoint",
    [
        0,
        "text",
        [1, 2],
        {},
        {"page": 8},
        {"progress": 0.5},
        {"progress": [1, 2, 3, 4]},
        {"progress": 3, "result": 1},
        {"result": None},
        {"result": 1, "page": 2},
    ],
    ids=str,
)
def test_checkpoint_kept_by_an_older_release_is_readable(status, checkpoint):
    run = ended_run(status, json.dumps(checkpoint))
    assert (run.checkpoint, run.progress, run.result) == (checkpoint, None, None)


@pytest.mark.parametrize("status", ["success", "failed"])
@pytest.mark.parametrize(
    "payload",
    [
        {"result": 0},
        {"result": {"page": 8}},
        {"progress": [1, None, "", 5]},
        {"progress": [0.5, 2, "x", 5], "result": []},
    ],
    ids=str,
)
def test_marked_and_unmarked_payloads_are_readable(status, payload):
    progress = payload.get("progress")
    result = payload.get("result")
    for text in (json.dumps(payload), encode_payload(progress=progress, result=encode_result(result))):
        run = ended_run(status, text)
        assert (run.checkpoint, run.progress, run.result) == (None, progress, result)


def test_unfinished_and_interrupted_runs_never_have_a_result():
    text = '{"result":1}'
    for run in (RECORD._replace(checkpoint=text).to_run(), ended_run("interrupted", text)):
        assert (run.checkpoint, run.result) == ({"result": 1}, None)


def test_cancel_request_and_resume_checkpoint_apply_only_to_unfinished_runs():
    running = RECORD._replace(error="cancelled by ann", checkpoint="1")
    assert (running.cancel_request, running.resume_checkpoint) == ("cancelled by ann", "1")
    failed = running._replace(status="failed", ended_ms=5_000)
    assert (failed.cancel_request, failed.resume_checkpoint) == (None, None)
