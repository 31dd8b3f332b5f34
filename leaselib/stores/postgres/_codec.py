"""The JSON wire format between the client and the SQL functions.

Instances of different releases share one schema, so operation names and element positions must never change. Append
new elements at the end, and let the SQL accept their absence.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterable
from typing import Any

from leaselib._model import requests
from leaselib._model.metadata import skip_invalid
from leaselib._model.records import ClaimRequest, JobState, PastAttempt, Pong, Record, truncate_error
from leaselib._model.requests import AnyRequest, RawResponse
from leaselib._util.clock import from_ms
from leaselib.errors import StoreError
from leaselib.stores._validation import build_claim_response, validate_metadata, validate_record
from leaselib.stores.postgres._errors import DATA_CORRUPTED, server_error, store_error

# PostgreSQL cannot store NUL or lone surrogates. The replacement cannot occur in a valid name or token, so a sanitized
# string never matches a stored one by accident.
_UNSTORABLE = re.compile("[\0\ud800-\udfff]")
_REPLACEMENT = "\x7f"
_ACCEPTS_CANCEL_REQUEST = True
_RUN_LENGTH_WITHOUT_INPUT = 17

_to_json = json.JSONEncoder(separators=(",", ":"), check_circular=False).encode


def _encode_claim(claim: ClaimRequest) -> list[object]:
    return [
        "ClaimRequest",
        claim.job,
        claim.slot_ms,
        claim.token,
        claim.runner,
        claim.lease_ms,
        claim.max_attempts,
        claim.overlap,
        claim.max_late_ms,
        claim.keep_ms,
        claim.history_size,
        claim.reason,
        claim.takeover_of,
        claim.local,
        claim.schedule,
        claim.overridden,
        claim.sets_due,
        claim.next_slot_ms,
        claim.version,
        claim.request_id,
        claim.run_input,
    ]


def _encode_heartbeat(beat: requests.Heartbeat) -> list[object]:
    return ["Heartbeat", beat.job, beat.slot_ms, beat.token, beat.lease_ms, beat.checkpoint, _ACCEPTS_CANCEL_REQUEST]


def _encode_finish(finish: requests.Finish) -> list[object]:
    error = None if finish.error is None else truncate_error(finish.error)
    return ["Finish", finish.job, finish.slot_ms, finish.token, finish.status, error, finish.payload]


def _encode_preview(preview: requests.PreviewClaims) -> list[object]:
    return ["PreviewClaims", [job for job, _ in preview.slots], [slot_ms for _, slot_ms in preview.slots]]


def _encode_find_jobs(find: requests.FindJobs) -> list[object]:
    page = [find.offset, find.limit]
    return ["FindJobs", find.index_name, find.handler, find.min_ms, find.max_ms, *page, find.count_limit, find.min_name]


_ENCODERS: dict[type, Callable[[Any], list[object]]] = {
    ClaimRequest: _encode_claim,
    requests.Heartbeat: _encode_heartbeat,
    requests.Finish: _encode_finish,
    requests.Release: lambda request: ["Release", request.job, request.slot_ms, request.token, request.checkpoint],
    requests.Cancel: lambda request: ["Cancel", request.job, request.slot_ms, truncate_error(request.error)],
    requests.UpdateJobMetadata: lambda request: ["Steer", request.job, request.changes, request.expected],
    requests.PutEntry: lambda request: ["Post", request.kind, request.name, request.text, request.keep],
    requests.ListEntries: lambda request: ["Board", request.kind, request.since_ms],
    requests.GetJobStates: lambda request: ["Glances", request.jobs, request.counted],
    requests.GetRun: lambda request: ["Get", request.job, request.slot_ms],
    requests.PreviewClaims: _encode_preview,
    requests.ListRuns: lambda request: ["Runs", request.job, request.limit],
    requests.ListJobs: lambda _: ["Jobs"],
    requests.FindJobs: _encode_find_jobs,
    requests.DeleteExpiredJob: lambda request: ["DeleteExpiredJob", request.job],
    requests.Purge: lambda request: ["Purge", request.job, request.force],
    requests.Ping: lambda request: ["Ping", request.write, request.job],
    # The scan covers the whole namespace, so the list of jobs is not sent.
    requests.ScanExpired: lambda request: ["Look", request.since_ms, []],
}


def encode_batch(batch: Iterable[AnyRequest]) -> str:
    """Encode requests as a JSON array of `[operation, arguments...]` arrays."""
    return _to_storable_json([_ENCODERS[type(request)](request) for request in batch])


def encode_request(request: AnyRequest) -> str:
    """Encode a request as the JSON array `[operation, arguments...]`."""
    return _to_storable_json(_ENCODERS[type(request)](request))


def _to_storable_json(value: object) -> str:
    text = _to_json(value)
    # JSON writes every unstorable character as a \u escape, so a text without one contains none.
    return _to_json(_sanitize(value)) if "\\u" in text else text


def _sanitize(value: object) -> object:
    if isinstance(value, list | tuple):
        return [_sanitize(item) for item in value]
    return _UNSTORABLE.sub(_REPLACEMENT, value) if isinstance(value, str) else value


def sqlstate_of(value: Any) -> str | None:
    """Return the SQLSTATE if an encoded response is an error. Only errors are encoded as JSON objects."""
    return value["sqlstate"] if isinstance(value, dict) else None


def decode_response(request: AnyRequest, value: Any, epoch: str, display_url: str) -> RawResponse | StoreError:
    """Decode the response to one request. Errors are returned, so that the rest of the batch is unaffected."""
    job = getattr(request, "job", None)
    if sqlstate := sqlstate_of(value):
        return store_error(server_error(sqlstate, value["message"]), display_url, job)
    try:
        return _decode_success(request, value, epoch, display_url)
    except (TypeError, ValueError) as error:
        return _malformed_data_error(error, display_url, job)


def _decode_success(request: AnyRequest, value: Any, epoch: str, display_url: str) -> RawResponse:
    match request:
        case requests.Finish() | requests.Heartbeat():  # These are frequent, so they skip the remaining cases.
            return value
        case ClaimRequest():
            outcome, now_ms, superseded, run = value
            if isinstance(run, list):  # Otherwise it is null, or the fence of a new run.
                run = decode_run(run)
            return build_claim_response(request, outcome, now_ms, epoch, superseded, run)
        case requests.Ping():
            return Pong(now=from_ms(value), epoch=epoch)
        case requests.ScanExpired():
            now_ms, running, runs = value
            expired = tuple(skip_invalid(decode_run, runs))
            return requests.ExpiredRuns(now_ms=now_ms, epoch=epoch, running=running, expired=expired)
        case requests.ListEntries():
            return [tuple(entry) for entry in value]
        case requests.FindJobs():
            jobs, total = value
            return requests.FoundJobs(jobs=tuple(requests.IndexedJob(*job) for job in jobs), total=total)
        case requests.GetRun():
            return None if value is None else decode_run(value)
        case requests.GetJobStates():
            return [_decode_job_state(job, state, display_url) for job, state in zip(request.jobs, value, strict=True)]
        case requests.ListRuns():
            return [decode_run(run) for run in value]
    return value


def decode_run(values: list[Any]) -> Record:
    """Decode a run. Raise TypeError or ValueError if it is malformed."""
    past = [
        PastAttempt(number=number, runner=runner, started_ms=started_ms, ended_ms=ended_ms, outcome=outcome)
        for number, runner, started_ms, ended_ms, outcome in values[16]
    ]
    record = Record(
        job=values[0],
        slot_ms=values[1],
        status=values[2],
        attempt=values[3],
        handovers=values[4],
        token=values[5],
        runner=values[6],
        fence=values[7],
        lease_ms=values[8],
        lease_end_ms=values[9],
        released=values[10],
        reason=values[11],
        started_ms=values[12],
        ended_ms=values[13],
        error=values[14],
        checkpoint=values[15],
        past=tuple(past),
        run_input=values[17] if len(values) > _RUN_LENGTH_WITHOUT_INPUT else None,
    )
    return validate_record(record)


def _decode_job_state(job: str, values: list[Any], display_url: str) -> JobState | StoreError:
    unfinished, metadata, newest, counts = values
    try:
        return JobState(
            job=job,
            unfinished=tuple(decode_run(run) for run in unfinished),
            metadata=validate_metadata(metadata or {}),
            newest=None if newest is None else decode_run(newest),
            counts=counts,
        )
    except (TypeError, ValueError) as error:
        return _malformed_data_error(error, display_url, job)


def _malformed_data_error(error: Exception, display_url: str, job: str | None) -> StoreError:
    return store_error(server_error(DATA_CORRUPTED, f"Stored data is malformed: {error}"), display_url, job)
