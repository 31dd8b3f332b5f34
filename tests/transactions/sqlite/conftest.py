"""The same fixtures as in the other tests of SQLite."""

from tests.integration.sqlite.conftest import db, path, store

__all__ = ["db", "path", "store"]
