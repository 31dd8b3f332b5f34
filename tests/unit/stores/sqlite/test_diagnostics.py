"""The checks of a SQLite file and its location."""

import sqlite3
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import pytest

from leaselib import SQLiteStore, StoreError
from leaselib.stores._finding import ERROR, OK, WARNING
from leaselib.stores.sqlite import _diagnostics, _filesystem


@pytest.mark.parametrize(
    ("version", "level"),
    [
        ((3, 40, 1), WARNING),
        ((3, 44, 5), WARNING),
        ((3, 44, 6), OK),
        ((3, 45, 0), WARNING),
        ((3, 50, 7), OK),
        ((3, 51, 2), WARNING),
        ((3, 51, 3), OK),
        ((3, 53, 0), OK),
    ],
)
def test_version_with_the_wal_reset_bug_is_a_warning(version, level):
    assert _diagnostics.check_version(version).level == level


@pytest.mark.parametrize(
    ("directory_mode", "file_mode", "level", "command"),
    [
        (0o755, 0o600, OK, ""),
        (0o1777, 0o600, OK, ""),
        (0o775, 0o660, OK, ""),
        (0o700, 0o666, OK, ""),
        (0o777, 0o600, ERROR, "`chmod o-w '/my jobs'`"),
        (0o755, 0o666, ERROR, "`chmod o-w '/my jobs/a.db'`"),
        (0o755, 0o644, WARNING, "`chmod o-r '/my jobs/a.db'`"),
    ],
)
def test_access_by_other_users_is_reported(directory_mode, file_mode, level, command):
    finding = _diagnostics.check_permissions(Path("/my jobs/a.db"), directory_mode=directory_mode, file_mode=file_mode)
    assert finding.level == level
    assert command in finding.advice


@pytest.mark.parametrize(
    ("directory", "file", "level", "command"),
    [
        ((33, 0o755), (0, 0o600), WARNING, "`chown 33 '/my jobs/a.db'*`"),
        ((33, 0o700), (0, 0o644), WARNING, "`chown 33 "),
        ((33, 0o777), (0, 0o600), ERROR, "`chmod o-w "),
        ((33, 0o755), (0, 0o660), OK, ""),
        ((33, 0o755), (33, 0o600), OK, ""),
        ((0, 0o755), (0, 0o600), OK, ""),
        ((0, 0o1777), (33, 0o600), OK, ""),
    ],
)
def test_roots_file_in_another_users_directory_is_reported(directory, file, level, command):
    def status(owner, mode):
        return SimpleNamespace(st_uid=owner, st_mode=mode)

    path = Path("/my jobs/a.db")
    finding = _diagnostics.check_access(path, directory_status=status(*directory), file_status=status(*file))
    assert finding.level == level
    assert command in finding.advice


@pytest.mark.parametrize(
    ("fs_type", "level"), [("ext4", OK), ("", OK), ("tmpfs", WARNING), ("overlay", WARNING), ("nfs4", ERROR)]
)
def test_volatile_or_shared_file_system_is_reported(fs_type, level):
    assert _diagnostics.check_file_system(fs_type).level == level


@pytest.mark.parametrize(("free_mib", "level"), [(10, ERROR), (1024, OK)])
def test_nearly_full_disk_is_an_error(free_mib, level):
    assert _diagnostics.check_free_space(free_mib * 2**20).level == level


def test_diagnose_inspects_the_stores_file(tmp_path):
    path = tmp_path / "jobs.db"
    store = SQLiteStore(path)
    with pytest.raises(StoreError, match="No such file"):
        store.diagnose()
    tmp_path.chmod(0o755)
    path.touch(0o600)
    assert ERROR not in {finding.level for finding in store.diagnose()}
    path.chmod(0o666)
    assert [finding.what for finding in store.diagnose() if finding.level == ERROR] == ["permissions"]


@pytest.mark.parametrize(
    ("table", "warnings"),
    [
        ("leaselib_jobs", set()),
        ("django_migrations", {"other tables"}),
        ("customers", {"other tables"}),
        ("alembic_version", {"migrations", "other tables"}),
    ],
)
def test_other_tables_are_reported_without_changing_any_file(tmp_path, table, warnings):
    path = tmp_path / "shop.db"
    with closing(sqlite3.connect(path)) as db:
        db.executescript(f"PRAGMA journal_mode = WAL; CREATE TABLE {table} (id)")
    before = path.read_bytes()
    found = {finding.what for finding in SQLiteStore(path).diagnose() if finding.level == WARNING}
    assert found & {"migrations", "other tables"} == warnings
    assert [file.read_bytes() for file in tmp_path.iterdir()] == [before]


@pytest.mark.parametrize("is_allowed", [False, True])
def test_file_on_a_network_share_is_opened_only_if_that_is_allowed(tmp_path, monkeypatch, is_allowed):
    path = tmp_path / "leases.db"
    with closing(sqlite3.connect(path)) as db:
        db.execute("CREATE TABLE alembic_version (number)")
    monkeypatch.setattr(_filesystem, "detect_type", lambda _: "nfs")
    findings = SQLiteStore(path, allow_network_fs=is_allowed).diagnose()
    assert any(finding.what == "migrations" for finding in findings) == is_allowed
