"""Classifying SQLite errors."""

import sqlite3

import pytest

from leaselib.stores.sqlite._errors import needs_reopening, store_error

MESSAGES = [
    ("database is locked", True, "open transaction"),
    ("database table is locked: leaselib_runs", True, "open transaction"),
    ("locking protocol", True, "open transaction"),
    ("disk I/O error", True, "can be retried"),
    ("database or disk is full", True, "can be retried"),
    ("database disk image is malformed", False, "restore it from a backup"),
    ("malformed database schema (x)", False, "restore it from a backup"),
    ("file is not a database", False, "not modified"),
    ("no such table: leaselib_runs", True, "can be retried"),
    ("no such column: epoch", False, "not modified"),
    ("unable to open database file", True, "can be retried"),
    ("attempt to write a readonly database", True, "can be retried"),
]


@pytest.mark.parametrize(("message", "transient", "hint"), MESSAGES)
def test_sqlite_error_is_classified_by_its_message(tmp_path, message, transient, hint):
    path = tmp_path / "leases.db"
    cause = sqlite3.OperationalError(message)
    error = store_error(cause, str(path))
    assert (error.transient, error.job, error.__cause__) == (transient, None, cause)
    assert error.locked == (hint == "open transaction")
    for expected in (hint, message, str(path)):
        assert expected in str(error)


def test_error_without_a_message_is_named_by_its_class(tmp_path):
    assert "MemoryError" in str(store_error(MemoryError(), str(tmp_path / "leases.db")))


@pytest.mark.parametrize(("detail", "expected"), [("unsafe use of json_valid()", True), ("syntax error", False)])
def test_damaged_schema_is_not_cured_by_reopening(detail, expected):
    assert needs_reopening(sqlite3.DatabaseError(f"malformed database schema (orders) - {detail}")) is expected
