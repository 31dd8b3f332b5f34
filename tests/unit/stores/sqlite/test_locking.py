"""Retrying while the database is locked."""

import gc
import sqlite3
from unittest.mock import Mock

import pytest

from leaselib.stores.sqlite._locking import now_s, retry_while_locked


def test_other_error_ends_the_retries_without_a_garbage_collection(monkeypatch):
    monkeypatch.setattr(gc, "collect", Mock())
    operation = Mock(side_effect=[sqlite3.OperationalError(text) for text in ("database is locked", "disk I/O error")])
    with pytest.raises(sqlite3.OperationalError, match="I/O"):
        retry_while_locked(operation, waiting_since_s=now_s(), deadline_s=now_s() + 30)
    gc.collect.assert_not_called()
