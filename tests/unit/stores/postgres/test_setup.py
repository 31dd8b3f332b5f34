"""Reading and applying the migrations."""

from unittest.mock import Mock

import pytest

from leaselib.stores._connection import Deadline
from leaselib.stores.postgres import _schema, _setup


def test_error_from_outside_the_driver_ends_a_migration_unchanged():
    session = Mock(query=Mock(side_effect=ValueError("unexpected")))
    with pytest.raises(ValueError, match="unexpected"):
        _setup.migrate(session, "leaselib", Deadline(60))
    session.query.assert_called_once()


def test_stray_files_beside_the_migrations_are_ignored(tmp_path, monkeypatch):
    (tmp_path / "tables").mkdir()
    (tmp_path / "tables" / "1.sql").write_text("SELECT 1")
    (tmp_path / "tables" / ".DS_Store").write_bytes(b"\xff")
    monkeypatch.setattr(_schema, "_SQL_FOLDER", tmp_path)
    assert _schema._read_folder("tables") == {"1": "SELECT 1"}
