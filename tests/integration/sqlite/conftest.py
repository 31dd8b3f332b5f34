"""A database path and a store for each test."""

import sqlite3
from contextlib import closing

import pytest

from leaselib import SQLiteStore


@pytest.fixture
def path(tmp_path):
    return tmp_path / "leases.db"


@pytest.fixture
def store(path):
    """A store that has not opened its file yet."""
    with closing(SQLiteStore(path)) as store:
        yield store


@pytest.fixture
def db(store):
    """Another connection to the store's initialized file, in autocommit mode."""
    store.ping()
    with closing(sqlite3.connect(store.path, isolation_level=None, check_same_thread=False)) as connection:
        yield connection
