"""Access the store's tables in the caller's own transaction. This module never commits or rolls back."""

from __future__ import annotations

import os
import sqlite3
from typing import Any

from leaselib.errors import ConfigurationError
from leaselib.stores.sqlite import _queries
from leaselib.stores.sqlite._config import SQLiteConfig
from leaselib.stores.sqlite._table import SQLiteTable


def join_transaction(connection: Any, config: SQLiteConfig) -> SQLiteTable:
    """Take the write lock in the caller's transaction, so that no run can be taken over until it ends.

    Raises:
        ConfigurationError: The connection is unsupported, uses another file, or has no open transaction.
        sqlite3.OperationalError: The write lock is unavailable. The transaction must be rolled back.
    """
    driver_connection = _unwrap(connection)
    cursor = driver_connection.cursor()
    cursor.row_factory = None  # Return tuples regardless of the caller's row factory.

    paths = {name: path for _, name, path in cursor.execute("PRAGMA database_list")}
    path = paths.get("main", "")
    if os.path.realpath(path) != os.path.realpath(config.path):
        raise ConfigurationError(f"The connection uses the file {path!r}. Use a connection to {config.path!r}.")
    if not driver_connection.in_transaction:
        raise ConfigurationError("The connection has no open transaction. Start one with BEGIN IMMEDIATE.")

    cursor.execute(_queries.TAKE_WRITE_LOCK)
    return SQLiteTable(cursor, config)


def _unwrap(connection: Any) -> sqlite3.Connection:
    """Return the sqlite3 connection, which Django wraps once and SQLAlchemy twice."""
    inner = getattr(connection, "connection", connection)
    inner = getattr(inner, "driver_connection", inner)
    if not isinstance(inner, sqlite3.Connection):
        raise ConfigurationError(
            "Expected a sqlite3.Connection, or a Django or SQLAlchemy connection that uses SQLite, "
            f"got {type(connection).__module__}.{type(connection).__qualname__}. "
            "For a SQLAlchemy Session, pass session.connection()."
        )
    return inner
