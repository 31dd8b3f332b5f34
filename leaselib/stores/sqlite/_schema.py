"""Create and upgrade the tables. Times and durations are stored in milliseconds.

Older releases refuse a file with another `VERSION`, so compatible additions leave it unchanged. They ignore new tables
and new columns of `leaselib_jobs`. They write the other tables by position, so those cannot gain columns.
"""

from __future__ import annotations

import sqlite3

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
_START_EPOCH = "INSERT OR REPLACE INTO leaselib_meta (only_row, schema_version, epoch) VALUES (1, ?, ?)"


def is_initialized(db: sqlite3.Connection) -> bool:
    """Return whether the core tables and the epoch exist."""
    has_tables = all(_has_table(db, name) for name in ("leaselib_meta", "leaselib_jobs", "leaselib_runs"))
    return has_tables and _returns_rows(db, "SELECT 1 FROM leaselib_meta")


def is_current(db: sqlite3.Connection) -> bool:
    """Return whether the file has everything that this release needs."""
    return is_initialized(db) and _has_table(db, "leaselib_board")


def migrate(db: sqlite3.Connection, new_epoch: str) -> None:
    """Create whatever is missing, in one transaction. An initialized file keeps its epoch."""
    db.execute("BEGIN IMMEDIATE")
    if not is_initialized(db):
        for statement in CORE_TABLES:
            db.execute(statement)
        db.execute(_START_EPOCH, (VERSION, new_epoch))
    if not _returns_rows(db, "SELECT 1 FROM pragma_table_info('leaselib_jobs') WHERE name = 'notes'"):
        db.execute(_ADD_JOB_METADATA)
    db.execute(_CREATE_METADATA_TABLE)
    db.execute("COMMIT")


def _has_table(db: sqlite3.Connection, name: str) -> bool:
    return _returns_rows(db, "SELECT 1 FROM sqlite_master WHERE name = ?", name)


def _returns_rows(db: sqlite3.Connection, query: str, *parameters: str) -> bool:
    return bool(db.execute(query, parameters).fetchall())
