"""The SQLite store."""

from leaselib.stores.sqlite._store import SQLiteStore

__all__ = ["SQLiteStore"]
