"""Rebuild the job indexes of a namespace with the functions of `16_reindex.sql`. Each batch is one transaction."""

import json
from collections.abc import Iterator

from leaselib.stores._connection import Deadline
from leaselib.stores._reindex import REINDEX_BATCH, IndexedJob
from leaselib.stores._validation import validate_metadata
from leaselib.stores.postgres._config import PostgresConfig
from leaselib.stores.postgres._schema import quote_identifier
from leaselib.stores.postgres._session import Session

_BEFORE_FIRST_ENTRY = json.dumps(["", 0, ""])  # [index_key, time_ms, job], which sorts before every index entry.


def reindex(session: Session, config: PostgresConfig, timeout_s: float) -> Iterator[list[IndexedJob]]:
    """Delete the stale index entries, then add the missing ones. Yield the jobs of each batch."""

    def call(function: str, after: str) -> str:
        arguments = f"{session.quote_literal(config.namespace)}, {session.quote_literal(after)}, {REINDEX_BATCH}"
        # Override the role's default isolation level: after locking a job, the function must see its current metadata.
        sql = (
            "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; "
            f"SELECT {quote_identifier(config.schema)}.{function}({arguments})"
        )
        return session.query(sql, Deadline(timeout_s))[0][0]

    last_entry = _BEFORE_FIRST_ENTRY
    while last_entry := call("delete_stale_entries_9", last_entry):
        yield []  # This step counts no jobs, but the caller still reports progress.
    last_job = ""
    while jobs := json.loads(call("add_missing_entries_9", last_job)):
        yield [_inspect(job, metadata) for job, metadata in jobs]
        last_job = jobs[-1][0]


def _inspect(job: str, metadata: object) -> IndexedJob:
    try:
        validate_metadata(metadata)
    except ValueError as error:
        return IndexedJob(job, problem=str(error))
    return IndexedJob(job)
