"""Creating and opening the file, and the errors for unusable files."""

import os
import re
import sqlite3
import subprocess
import sys
from datetime import UTC, datetime
from pathlib import Path

import pytest

from leaselib import ConfigurationError, SQLiteStore, StoreError
from leaselib.stores import NotInitializedError
from leaselib.stores.sqlite import _file, _filesystem, _schema
from tests.integration.sqlite.sqlite_files import UNLIMITED_LATENESS_S

SLOT = datetime(2026, 1, 1, tzinfo=UTC)


def edit(path, *statements):
    """Execute statements through a separate connection."""
    connection = sqlite3.connect(path)
    with connection:
        for statement in statements:
            connection.execute(statement)
    connection.close()


def repeatable_error(store):
    """Check that a read and a write fail with the same error, and return it."""
    with pytest.raises(StoreError) as first:
        store.ping()
    with pytest.raises(StoreError) as second:
        store.claim("job", SLOT, "token", "runner", max_late=UNLIMITED_LATENESS_S)
    assert str(first.value) == str(second.value)
    store.close()
    return first.value


def test_upgrade_works_beside_tables_with_json_constraints(path, store):
    """Django creates such constraints for JSONField."""
    edit(path, "CREATE TABLE documents (data TEXT CHECK (json_valid(data) OR data IS NULL))", *_schema.CORE_TABLES)
    edit(
        path,
        "INSERT INTO documents VALUES ('{}')",
        "INSERT INTO leaselib_jobs VALUES (1, 'default', 'job', 5, NULL, 0)",
    )
    assert store.claim("job", store.now().replace(microsecond=0), "token", "runner").outcome == "won"


def test_open_store_survives_each_migration_beside_json_constraints(path, store):
    slot = store.now().replace(microsecond=0)
    for name in ("first", "second"):
        edit(path, f"CREATE TABLE {name} (data TEXT CHECK (json_valid(data)))")
        assert store.claim(name, slot, "token", "runner").outcome == "won"
        edit(path, f"ALTER TABLE {name} ADD COLUMN title TEXT")
        assert name in store.jobs()


def test_failed_write_releases_the_file_while_its_error_is_kept(path, store):
    slot = store.now().replace(microsecond=0)
    store.claim("first", slot, "token", "runner")
    edit(path, "CREATE TRIGGER refuse BEFORE INSERT ON leaselib_jobs BEGIN SELECT RAISE(ABORT, 'refused'); END")
    with pytest.raises(StoreError) as kept:
        store.claim("second", slot, "token", "runner")
    edit(path, "DROP TRIGGER refuse")
    assert kept.match("refused")


@pytest.mark.parametrize(
    ("given", "hint"),
    [
        (":memory:", "MemoryStore"),
        ("", "MemoryStore"),
        ("file:leases.db", "open_store"),
        ("FILE:/leases.db?mode=ro", "plain path"),
    ],
)
def test_constructor_requires_a_plain_path(given, hint):
    with pytest.raises(ConfigurationError, match=hint):
        SQLiteStore(given)


@pytest.mark.parametrize("level", ["OFF", "fully", "FULL; DROP TABLE x", ""])
def test_unsafe_or_unknown_synchronous_level_is_rejected(path, level):
    with pytest.raises(ConfigurationError, match=r"NORMAL.*FULL.*EXTRA"):
        SQLiteStore(path, synchronous=level)


@pytest.mark.parametrize(("level", "number"), [("NORMAL", 1), ("FULL", 2), ("EXTRA", 3)])
def test_sqlite_applies_the_synchronous_level_where_fdatasync_is_missing(path, level, number, monkeypatch):
    monkeypatch.delattr(os, "fdatasync", raising=False)
    file = _file.open_file(SQLiteStore(path, synchronous=level)._config())
    settings = {"synchronous": number, "trusted_schema": 0, "journal_mode": "wal", "fullfsync": 1}
    assert {name: file.db.execute(f"PRAGMA {name}").fetchone()[0] for name in settings} == settings
    file.close()


@pytest.mark.skipif(sys.platform != "linux", reason="needs fdatasync() and /proc")
def test_write_is_flushed_before_the_response_without_holding_the_lock(store, monkeypatch):
    synced: list[tuple[str, str]] = []

    def sync(file):
        outcome = other.claim(
            "other", SLOT, f"{len(synced)}", "runner", max_late=UNLIMITED_LATENESS_S, timeout=1
        ).outcome
        synced.append((Path(f"/proc/self/fd/{file}").readlink().name, outcome))

    other = SQLiteStore(store.path, synchronous="NORMAL")
    monkeypatch.setattr(os, "fdatasync", sync)
    assert store.claim("job", SLOT, "token", "runner", max_late=UNLIMITED_LATENESS_S).outcome == "won"
    assert synced == [("leases.db-wal", "won")]
    assert store.claim("job", SLOT, "late", "runner", max_late=UNLIMITED_LATENESS_S).outcome == "running"
    assert store.get("job", SLOT) is not None
    assert len(synced) == 1
    other.close()


@pytest.mark.skipif(sys.platform != "linux", reason="needs fdatasync() and /proc")
def test_claim_can_be_resent_after_a_failed_flush(store, monkeypatch):
    store.ping()
    with monkeypatch.context() as broken:
        broken.setattr(os, "fdatasync", lambda file: os.close(10**6))  # Raises EBADF.
        with pytest.raises(StoreError, match="Bad file descriptor") as caught:
            store.claim("job", SLOT, "token", "runner", max_late=UNLIMITED_LATENESS_S)
    assert caught.value.transient
    assert store.claim("job", SLOT, "token", "runner", max_late=UNLIMITED_LATENESS_S).outcome == "won"


def test_store_does_not_depend_on_the_default_of_autocommit(store, monkeypatch):
    """A future Python release will change that default to False."""
    connect = sqlite3.Connection
    default = {"autocommit": False}
    monkeypatch.setattr(sqlite3, "Connection", lambda *a, **k: connect(*a, **{**default, **k}))
    assert store.claim("job", SLOT, "token", "runner", max_late=UNLIMITED_LATENESS_S).outcome == "won"
    assert store.probe().epoch == store.ping().epoch


def test_store_bypasses_the_function_that_tracing_libraries_wrap(store, monkeypatch):
    for module in (sqlite3, sqlite3.dbapi2):
        monkeypatch.delattr(module, "connect")
    assert store.claim("job", SLOT, "token", "runner", max_late=UNLIMITED_LATENESS_S).outcome == "won"


def test_constructor_creates_no_files(tmp_path):
    store = SQLiteStore(tmp_path / "missing" / "leases.db")
    assert list(tmp_path.iterdir()) == []
    store.close()
    assert list(tmp_path.iterdir()) == []


def test_repr_shows_path_and_namespace(path):
    assert repr(SQLiteStore(path, "n")) == f"SQLiteStore({str(path)!r}, namespace='n')"


def test_relative_path_is_unaffected_by_a_later_chdir(tmp_path, monkeypatch):
    (tmp_path / "elsewhere").mkdir()
    monkeypatch.chdir(tmp_path)
    store = SQLiteStore("leases.db")
    monkeypatch.chdir(tmp_path / "elsewhere")
    store.ping()
    store.close()
    assert (tmp_path / "leases.db").exists()


@pytest.mark.skipif(os.name == "nt", reason="needs POSIX file modes")
def test_new_files_are_private_regardless_of_the_umask(path, store):
    old = os.umask(0)
    try:
        store.claim("job", SLOT, "token", "runner", max_late=UNLIMITED_LATENESS_S)
        assert {name.name: oct(name.stat().st_mode & 0o777) for name in path.parent.iterdir()} == {
            "leases.db": "0o600",
            "leases.db-wal": "0o600",
            "leases.db-shm": "0o600",
        }
    finally:
        os.umask(old)


def test_close_removes_the_side_files_and_the_store_stays_usable(path, store):
    epoch = store.ping().epoch
    store.close()
    store.close()
    assert [found.name for found in path.parent.iterdir()] == ["leases.db"]
    assert store.ping().epoch == epoch


def test_existing_application_database_keeps_its_tables_and_settings(path, store):
    edit(path, "PRAGMA page_size = 8192", "PRAGMA user_version = 7", "CREATE TABLE jobs (x)")
    edit(path, "INSERT INTO jobs VALUES (5)")
    path.chmod(0o640)
    store.claim("job", SLOT, "token", "runner", max_late=UNLIMITED_LATENESS_S)
    store.close()
    connection = sqlite3.connect(path)
    names = [name for (name,) in connection.execute("SELECT name FROM sqlite_master WHERE type = 'table'")]
    own_tables = [f"leaselib_{name}" for name in ("board", "jobs", "meta", "run_inputs", "runs")]
    assert sorted(names) == ["jobs", *own_tables]
    assert connection.execute("SELECT x FROM jobs").fetchall() == [(5,)]
    assert connection.execute("PRAGMA user_version").fetchone() == (7,)
    assert connection.execute("PRAGMA page_size").fetchone() == (8192,)
    connection.close()
    assert path.stat().st_mode & 0o777 == 0o640


def test_file_is_created_at_the_target_of_a_symlink(tmp_path):
    target = tmp_path / "target.db"
    (tmp_path / "link.db").symlink_to(target)
    store = SQLiteStore(tmp_path / "link.db")
    store.ping()
    assert target.stat().st_mode & 0o777 == 0o600
    store.close()


@pytest.mark.parametrize(
    ("relative_path", "expected"),
    [
        (".", "Use a file"),
        ("missing/leases.db", "No such file or directory.* in an existing, writable directory"),
        ("file/leases.db", "(?i)not a (folder|directory)"),
    ],
)
def test_unusable_path_is_reported_with_advice(tmp_path, relative_path, expected):
    (tmp_path / "file").write_text("")
    error = repeatable_error(SQLiteStore(tmp_path / relative_path))
    assert not error.transient
    assert re.search(expected, str(error))


@pytest.mark.parametrize("content", [b"hello", b"x" * 5000, b"SQLite format 3\0" + b"\xff" * 5000])
def test_file_that_is_not_a_database_is_rejected_and_unchanged(path, content):
    path.write_bytes(content)
    error = repeatable_error(SQLiteStore(path))
    assert not error.transient
    assert "not modified" in str(error)
    assert path.read_bytes() == content
    assert [found.name for found in path.parent.iterdir()] == ["leases.db"]


def test_corrupt_database_is_reported(path, store):
    for n in range(200):
        store.claim(f"job-{n}", SLOT, "token", "runner", max_late=UNLIMITED_LATENESS_S)
    store.close()
    content = bytearray(path.read_bytes())
    content[2048:-2048] = b"\xa5" * (len(content) - 4096)
    path.write_bytes(content)
    with pytest.raises(StoreError, match="integrity_check") as caught:
        store.runs("job-1")
    assert not caught.value.transient


def test_newer_schema_is_rejected_by_open_and_new_connections(path, store):
    store.ping()
    edit(path, "UPDATE leaselib_meta SET schema_version = 2")
    error = repeatable_error(store)
    assert not error.transient
    assert "version 2, but this release supports version 1. Upgrade leaselib" in str(error)
    assert "version 2" in str(repeatable_error(SQLiteStore(path)))


def test_table_with_other_columns_is_rejected(path):
    edit(path, "CREATE TABLE leaselib_meta (x)")
    error = repeatable_error(SQLiteStore(path))
    assert not error.transient
    assert "not modified" in str(error)


@pytest.mark.parametrize("epoch", ["''", "'abc'", "'1-'", "'x-1'", "'1-a b'", "x'312d61'", "'99999999999999999999-a'"])
def test_malformed_epoch_is_rejected(path, store, epoch):
    store.ping()
    edit(path, f"UPDATE leaselib_meta SET epoch = {epoch}")
    error = repeatable_error(store)
    assert not error.transient
    assert "epoch" in str(error)


@pytest.mark.parametrize(
    "statements",
    [
        ["DELETE FROM leaselib_meta"],
        ["DROP TABLE leaselib_meta"],
        ["DROP TABLE leaselib_runs", "DROP TABLE leaselib_jobs", "DROP TABLE leaselib_meta"],
    ],
)
def test_deleted_epoch_is_reported_and_then_replaced(path, store, statements):
    epoch = store.ping().epoch
    edit(path, *statements)
    with pytest.raises(StoreError) as caught:
        store.ping()
    assert caught.value.transient
    assert store.ping().epoch != epoch


def test_dropped_runs_table_is_reported_and_then_recreated_with_a_new_epoch(path, store):
    epoch = store.claim("job", SLOT, "token", "runner", max_late=UNLIMITED_LATENESS_S).epoch
    edit(path, "DROP TABLE leaselib_runs")
    with pytest.raises(StoreError, match="no such table: leaselib_runs") as caught:
        store.get("job", SLOT)
    assert caught.value.transient
    assert store.get("job", SLOT) is None
    assert store.ping().epoch != epoch


def test_read_only_store_creates_neither_file_nor_tables(path, store):
    store.is_read_only = True
    with pytest.raises(NotInitializedError, match="no file"):
        store.ping()
    assert list(path.parent.iterdir()) == []
    edit(path, "CREATE TABLE jobs (x)")
    before = path.read_bytes()
    with pytest.raises(NotInitializedError, match="no leaselib tables"):
        store.jobs()
    store.close()
    assert path.read_bytes() == before
    user = SQLiteStore(path)
    epoch = user.ping().epoch
    user.close()
    assert store.ping().epoch == epoch


def test_file_without_wal_support_is_rejected(path, monkeypatch):

    class NoWal(sqlite3.Connection):
        def execute(self, statement, *arguments):
            return super().execute("SELECT 'delete'" if "journal_mode" in statement else statement, *arguments)

    monkeypatch.setattr(sqlite3, "Connection", NoWal)
    error = repeatable_error(SQLiteStore(path))
    assert not error.transient
    assert "'delete'" in str(error)


MOUNTS = """\
21 1 8:1 / / rw - ext4 /dev/root rw
22 21 {device} / /shared\\040folder rw,relatime shared:1 master:2 - {fs_type} server:/export rw
23 22 0:41 / /elsewhere rw - nfs4 server:/other rw
"""


SHARED = ("nfs4", "cifs", "9p", "virtiofs", "fakeowner", "fuse.grpcfuse", "fuse.sshfs", "fuse.s3fs", "fuse.gvfsd-fuse")
LOCAL = ("ext4", "overlay", "zfs", "tmpfs", "fuse.mergerfs")


@pytest.mark.parametrize(("fs_type", "refused"), [(fs_type, fs_type in SHARED) for fs_type in SHARED + LOCAL])
def test_shared_file_system_is_rejected_unless_allowed(tmp_path, monkeypatch, fs_type, refused):
    device = tmp_path.stat().st_dev
    mounts = tmp_path / "mountinfo"
    mounts.write_text(MOUNTS.format(device=f"{os.major(device)}:{os.minor(device)}", fs_type=fs_type))
    monkeypatch.setattr(_filesystem, "MOUNT_TABLE", mounts)
    path = tmp_path / "leases.db"
    if refused:
        error = repeatable_error(SQLiteStore(path))
        assert not error.transient
        assert f"type {fs_type}" in str(error)
        assert not path.exists()
    store = SQLiteStore(path, allow_network_fs=refused)
    store.ping()
    store.close()


@pytest.mark.parametrize(
    ("device", "refused"),
    [
        ("/dev/disk3s5", False),
        ("//anna@nas._smb._tcp.local/Work%20on%20it", True),
        ("nas:/export/jobs", True),
        ("map auto_home", True),
        ("", False),
    ],
)
def test_network_share_is_detected_on_macos(tmp_path, monkeypatch, device, refused):
    df_output = "Filesystem 512-blocks Used Available Capacity Mounted on\n"
    df_output += f"{device} 971350180 600000000 371350180 62% /Volumes/Work on it\n" if device else ""
    monkeypatch.setattr(_filesystem, "MOUNT_TABLE", tmp_path / "no proc")
    monkeypatch.setattr(sys, "platform", "darwin")
    monkeypatch.setattr(subprocess, "run", lambda *_, **__: subprocess.CompletedProcess("df", 0, df_output.encode()))
    assert _filesystem.detect_type(str(tmp_path / "leases.db")) == ("network share" if refused else "")
    if refused:
        assert "type network share" in str(repeatable_error(SQLiteStore(tmp_path / "leases.db")))


@pytest.mark.parametrize("error", [PermissionError(), subprocess.TimeoutExpired("df", 5)])
def test_file_system_is_unknown_on_macos_if_df_fails(tmp_path, monkeypatch, error):
    def fail(*_, **__):
        raise error

    monkeypatch.setattr(_filesystem, "MOUNT_TABLE", tmp_path / "no proc")
    monkeypatch.setattr(sys, "platform", "darwin")
    monkeypatch.setattr(subprocess, "run", fail)
    assert _filesystem.detect_type(str(tmp_path / "leases.db")) == ""


@pytest.mark.parametrize(
    ("path", "refused"),
    [
        (r"\\server\share\leases.db", True),
        (r"\\wsl.localhost\Debian\home\anna\leases.db", True),
        (r"\\?\UNC\server\share\leases.db", True),
        (r"C:\jobs\leases.db", False),
        (r"\\?\C:\jobs\leases.db", False),
    ],
)
def test_network_share_is_detected_on_windows(tmp_path, monkeypatch, path, refused):
    """On Windows, realpath() resolves a mapped drive to its UNC path."""
    monkeypatch.setattr(_filesystem, "MOUNT_TABLE", tmp_path / "no proc")
    assert _filesystem.detect_type(path) == ("network share" if refused else "")
    if refused:
        monkeypatch.setattr(os.path, "realpath", lambda _: path)
        assert "type network share" in str(repeatable_error(SQLiteStore("Z:/leases.db")))


@pytest.mark.skipif(os.name == "nt", reason="needs POSIX resource limits")
@pytest.mark.parametrize("exists", [False, True])
def test_running_out_of_file_descriptors_is_transient(path, store, exists):
    import resource

    store.ping()
    store.close()
    if not exists:
        path.unlink()
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (3, hard))
    try:
        with pytest.raises(StoreError) as caught:
            store.ping()
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
    assert caught.value.transient
    store.ping()


def test_failed_stat_is_transient(path, store, monkeypatch):
    store.ping()

    def stat(_, **__):
        raise OSError(5, "Input/output error")

    with monkeypatch.context() as patched:
        patched.setattr(_file.os, "stat", stat)
        with pytest.raises(StoreError, match="Input/output error") as caught:
            store.ping()
    assert caught.value.transient
    store.ping()
