"""Create and upgrade the tables. Times and durations are stored in milliseconds.

Older releases refuse a file with another `VERSION`, so compatible additions leave it unchanged. They ignore new tables
and new columns of `leaselib_jobs`. They write the other tables by position, so those cannot gain columns.
"""

from __future__ import annotations

import sqlite3

from leaselib._model.metadata import skip_invalid
from leaselib.stores._validation import decode_metadata
from leaselib.stores.sqlite import _codec, _queries

VERSION = 1

CORE_TABLES = (
    # The epoch identifies the data. A new epoch shows instances that the tables were recreated.
    """CREATE TABLE IF NOT EXISTS leaselib_meta (
        only_row INTEGER PRIMARY KEY CHECK (only_row = 1),
        schema_version INTEGER NOT NULL,
        epoch TEXT NOT NULL
    )""",
    # `fence` covers the ended runs; an unfinished run may have a higher one. `floor_ms` is the trim watermark, the
    # highest slot ever trimmed or purged. `ended` is the number of ended runs that are stored.
    """CREATE TABLE IF NOT EXISTS leaselib_jobs (
        id INTEGER PRIMARY KEY,
        namespace TEXT NOT NULL,
        name TEXT NOT NULL,
        fence INTEGER NOT NULL,
        floor_ms INTEGER,
        ended INTEGER NOT NULL,
        UNIQUE (namespace, name)
    )""",
    # `past` is a JSON list of earlier attempts: [[number, runner, started_ms, ended_ms, outcome], ...]
    """CREATE TABLE IF NOT EXISTS leaselib_runs (
        job_id INTEGER NOT NULL REFERENCES leaselib_jobs (id),
        slot_ms INTEGER NOT NULL,
        status TEXT NOT NULL,
        attempt INTEGER NOT NULL,
        handovers INTEGER NOT NULL,
        token TEXT NOT NULL,
        runner TEXT NOT NULL,
        fence INTEGER NOT NULL,
        lease_ms INTEGER NOT NULL,
        lease_end_ms INTEGER NOT NULL,
        released INTEGER NOT NULL,
        reason TEXT NOT NULL,
        started_ms INTEGER NOT NULL,
        ended_ms INTEGER,
        error TEXT,
        checkpoint TEXT,
        past TEXT NOT NULL,
        PRIMARY KEY (job_id, slot_ms)
    ) WITHOUT ROWID""",
    # This index keeps the cost of a claim independent of the length of the history.
    "CREATE INDEX IF NOT EXISTS leaselib_runs_running ON leaselib_runs (job_id, fence) WHERE status = 'running'",
)

_ADD_JOB_METADATA = "ALTER TABLE leaselib_jobs ADD COLUMN notes TEXT NOT NULL DEFAULT '{}'"
_CREATE_METADATA_TABLE = """CREATE TABLE IF NOT EXISTS leaselib_board (
    namespace TEXT NOT NULL,
    kind TEXT NOT NULL,
    name TEXT NOT NULL,
    at_ms INTEGER NOT NULL,
    text TEXT NOT NULL,
    PRIMARY KEY (namespace, kind, name)
) WITHOUT ROWID"""
# These indexes contain a job by default, so that they list the jobs that older releases insert.
_DEFAULT_INDEXES = ("all", "code")

_RUN_INPUT_OBJECTS = (
    """CREATE TABLE IF NOT EXISTS leaselib_run_inputs (
        job_id INTEGER NOT NULL,
        slot_ms INTEGER NOT NULL,
        text TEXT NOT NULL,
        PRIMARY KEY (job_id, slot_ms)
    ) WITHOUT ROWID""",
    # A trigger also covers the runs that older releases trim or purge.
    """CREATE TRIGGER IF NOT EXISTS leaselib_delete_run_input AFTER DELETE ON leaselib_runs BEGIN
        DELETE FROM leaselib_run_inputs WHERE job_id = old.job_id AND slot_ms = old.slot_ms;
    END""",
)

_START_EPOCH = "INSERT OR REPLACE INTO leaselib_meta (only_row, schema_version, epoch) VALUES (1, ?, ?)"


def is_initialized(db: sqlite3.Connection) -> bool:
    """Return whether the core tables and the epoch exist."""
    has_tables = all(_has_table(db, name) for name in ("leaselib_meta", "leaselib_jobs", "leaselib_runs"))
    return has_tables and _returns_rows(db, "SELECT 1 FROM leaselib_meta")


def is_current(db: sqlite3.Connection) -> bool:
    """Return whether the file has everything that this release needs."""
    return is_initialized(db) and _has_table(db, "leaselib_board") and _has_table(db, "leaselib_run_inputs")


def migrate(db: sqlite3.Connection, new_epoch: str) -> None:
    """Create whatever is missing, in one transaction. An initialized file keeps its epoch."""
    db.execute("BEGIN IMMEDIATE")
    if not is_initialized(db):
        for statement in CORE_TABLES:
            db.execute(statement)
        db.execute("DROP TABLE IF EXISTS leaselib_run_inputs")  # Its rows would be attached to unrelated new runs.
        db.execute(_START_EPOCH, (VERSION, new_epoch))
    if not _has_job_column(db, "notes"):
        db.execute(_ADD_JOB_METADATA)
    db.execute(_CREATE_METADATA_TABLE)
    if not _has_job_column(db, "handler"):
        _add_job_indexes(db)
    for statement in _RUN_INPUT_OBJECTS:
        db.execute(statement)
    db.execute("COMMIT")


def _add_job_indexes(db: sqlite3.Connection) -> None:
    db.execute("ALTER TABLE leaselib_jobs ADD COLUMN handler TEXT")
    for index_name, column in _codec.INDEX_COLUMNS.items():
        default = "0" if index_name in _DEFAULT_INDEXES else "NULL"
        key = "namespace, handler" if index_name == "due" else "namespace"
        db.execute(f"ALTER TABLE leaselib_jobs ADD COLUMN {column} INTEGER DEFAULT {default}")
        db.execute(f"CREATE INDEX leaselib_{column} ON leaselib_jobs ({key}, {column}, name) WHERE {column} NOT NULL")

    # A malformed job keeps the defaults. Its own requests report it.
    rows = db.execute("SELECT id, CAST(notes AS BLOB) FROM leaselib_jobs WHERE notes <> '{}'").fetchall()
    updates = skip_invalid(lambda row: (*_codec.encode_indexes(decode_metadata(row[1].decode())), row[0]), rows)
    db.executemany(_queries.UPDATE_JOB_INDEXES, updates)


def _has_job_column(db: sqlite3.Connection, name: str) -> bool:
    return _returns_rows(db, "SELECT 1 FROM pragma_table_info('leaselib_jobs') WHERE name = ?", name)


def _has_table(db: sqlite3.Connection, name: str) -> bool:
    return _returns_rows(db, "SELECT 1 FROM sqlite_master WHERE name = ?", name)


def _returns_rows(db: sqlite3.Connection, query: str, *parameters: str) -> bool:
    return bool(db.execute(query, parameters).fetchall())
