"""Everything needed to write a custom store.

Subclass `Store` and implement `_open_connection` to return a `Connection`. The simplest connection opens a transaction,
wraps it in a `Table`, and passes each request to `execute_request`, which applies the lease rules::

    class MyConnection:
        def execute(self, requests, timeout):
            try:
                with begin_exclusive_transaction(timeout) as transaction:
                    table = MyTable(transaction)
                    return [execute_request(table, request) for request in requests]
            except DriverError as error:
                return [StoreError(str(error), transient=True)] * len(requests)

        def close(self): ...

A connection can also execute the requests on its server. The `parse_response` method of each request declares the value
that the connection must return for it. A store receives `PreviewClaims` only if it sets `can_preview_claims`.
"""

from leaselib._model import rules
from leaselib._model.metadata import Entry, JobMetadata
from leaselib._model.records import ClaimRequest, ClaimResponse, JobRecord, JobState, PastAttempt, Pong, Record
from leaselib._model.requests import (
    AnyRequest,
    Cancel,
    DeleteExpiredJob,
    ExpiredRuns,
    FindJobs,
    Finish,
    FoundJobs,
    GetJobStates,
    GetRun,
    Heartbeat,
    IndexedJob,
    ListEntries,
    ListJobs,
    ListRuns,
    Ping,
    PreviewClaims,
    Purge,
    PutEntry,
    RawResponse,
    Release,
    Request,
    ScanExpired,
    UpdateJobMetadata,
)
from leaselib._model.rules import ClaimSnapshot
from leaselib.errors import StoreError
from leaselib.stores._base import Store
from leaselib.stores._connection import Connection, Deadline, NotInitializedError
from leaselib.stores._index import scan_jobs
from leaselib.stores._table import Table, execute_request
from leaselib.stores._validation import validate_metadata, validate_record

__all__ = [
    "AnyRequest",
    "Cancel",
    "ClaimRequest",
    "ClaimResponse",
    "ClaimSnapshot",
    "Connection",
    "Deadline",
    "DeleteExpiredJob",
    "Entry",
    "ExpiredRuns",
    "FindJobs",
    "Finish",
    "FoundJobs",
    "GetJobStates",
    "GetRun",
    "Heartbeat",
    "IndexedJob",
    "JobMetadata",
    "JobRecord",
    "JobState",
    "ListEntries",
    "ListJobs",
    "ListRuns",
    "NotInitializedError",
    "PastAttempt",
    "Ping",
    "Pong",
    "PreviewClaims",
    "Purge",
    "PutEntry",
    "RawResponse",
    "Record",
    "Release",
    "Request",
    "ScanExpired",
    "Store",
    "StoreError",
    "Table",
    "UpdateJobMetadata",
    "execute_request",
    "rules",
    "scan_jobs",
    "validate_metadata",
    "validate_record",
]
