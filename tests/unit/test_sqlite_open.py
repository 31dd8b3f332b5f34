"""What SQLiteStore refuses, what it creates, and what it says when its file is not what it should be."""

from __future__ import annotations

import os
import re
import sqlite3
import subprocess
import sys
from collections.abc import Iterator
from datetime import datetime, timezone
from pathlib import Path

import pytest

from leaselib.errors import ConfigurationError, StoreError
from leaselib.stores._connection import NotInitializedError
from leaselib.stores.sqlite import SQLiteStore, _file, _table

SLOT = datetime(2026, 1, 1, tzinfo=timezone.utc)


@pytest.fixture
def path(tmp_path: Path) -> Path:
    """Where a database may be."""
    return tmp_path / "leases.db"


@pytest.fixture
def store(path: Path) -> Iterator[SQLiteStore]:
    """A store at that path."""
    store = SQLiteStore(path)
    yield store
    store.close()


def edit(path: Path, *statements: str) -> None:
    """Changes the file behind the store's back."""
    connection = sqlite3.connect(path)
    with connection:
        for statement in statements:
            connection.execute(statement)
    connection.close()


def refusal(store: SQLiteStore) -> StoreError:
    """The error of an operation, and the same again: nothing is repaired by asking."""
    with pytest.raises(StoreError) as first:
        store.ping()
    with pytest.raises(StoreError) as second:
        store.claim("job", SLOT, "token", "runner", max_late=10**9)
    assert str(first.value) == str(second.value)
    store.close()
    return first.value


def test_tables_of_the_applications_own_that_check_their_json_are_no_trouble(path: Path, store: SQLiteStore) -> None:
    """As Django makes them, beside leaselib's of the first version, which get a column."""
    edit(path, "CREATE TABLE theirs (data TEXT CHECK (json_valid(data) OR data IS NULL))", *_table.TABLES)
    edit(path, "INSERT INTO theirs VALUES ('{}')", "INSERT INTO leaselib_jobs VALUES (1, 'default', 'job', 5, NULL, 0)")
    assert store.claim("job", store.now().replace(microsecond=0), "token", "runner").outcome == "won"


@pytest.mark.parametrize(
    ("given", "hint"),
    [
        (":memory:", "MemoryStore"),
        ("", "MemoryStore"),
        ("file:leases.db", "open_store"),
        ("FILE:/leases.db?mode=ro", "plain path"),
    ],
)
def test_what_is_no_plain_path_is_refused_by_the_constructor(given: str, hint: str) -> None:
    with pytest.raises(ConfigurationError, match=hint):
        SQLiteStore(given)


@pytest.mark.parametrize("level", ["OFF", "full", "FULL; DROP TABLE x", ""])
def test_an_unsafe_or_unknown_synchronous_is_refused(path: Path, level: str) -> None:
    with pytest.raises(ConfigurationError, match="'NORMAL' or 'FULL' or 'EXTRA'"):
        SQLiteStore(path, synchronous=level)


@pytest.mark.parametrize(("level", "number"), [("NORMAL", 1), ("FULL", 2), ("EXTRA", 3)])
def test_each_connection_has_the_synchronous_that_was_asked_for(
    path: Path, level: str, number: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """On systems where SQLite is left to see to it."""
    monkeypatch.delattr(os, "fdatasync", raising=False)
    raw = _file.open_file(SQLiteStore(path, synchronous=level)).raw
    settings = {"synchronous": number, "trusted_schema": 0, "journal_mode": "wal", "fullfsync": 1}
    assert {name: raw.execute(f"PRAGMA {name}").fetchone()[0] for name in settings} == settings
    raw.close()


@pytest.mark.skipif(sys.platform != "linux", reason="elsewhere SQLite sees to it")
def test_the_default_is_that_a_claim_survives_a_power_cut(store: SQLiteStore, monkeypatch: pytest.MonkeyPatch) -> None:
    """It is on the disk before it is answered; others write meanwhile. What writes nothing waits for no disk."""
    synced: list[tuple[str, str]] = []

    def sync(file: int) -> None:
        outcome = other.claim("other", SLOT, f"{len(synced)}", "runner", max_late=10**9, timeout=1).outcome
        synced.append((Path(f"/proc/self/fd/{file}").readlink().name, outcome))

    other = SQLiteStore(store.path, synchronous="NORMAL")
    monkeypatch.setattr(os, "fdatasync", sync)
    assert store.claim("job", SLOT, "token", "runner", max_late=10**9).outcome == "won"
    assert synced == [("leases.db-wal", "won")]
    assert store.claim("job", SLOT, "late", "runner", max_late=10**9).outcome == "running"
    assert store.get("job", SLOT) is not None
    assert len(synced) == 1
    other.close()


@pytest.mark.skipif(sys.platform != "linux", reason="elsewhere SQLite sees to it")
def test_a_disk_that_takes_nothing_more_leaves_the_fate_of_a_claim_open(
    store: SQLiteStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    store.ping()
    with monkeypatch.context() as broken:
        broken.setattr(os, "fdatasync", lambda file: os.close(10**6))  # an OSError of the system's
        with pytest.raises(StoreError, match="Bad file descriptor") as caught:
            store.claim("job", SLOT, "token", "runner", max_late=10**9)
    assert caught.value.transient
    assert store.claim("job", SLOT, "token", "runner", max_late=10**9).outcome == "won"


def test_a_python_whose_connections_begin_transactions_by_themselves_changes_nothing(
    store: SQLiteStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As is announced for the default of `autocommit`, which Python 3.12 brought."""
    connect, default = sqlite3.connect, {"autocommit": False} if sys.version_info >= (3, 12) else {}
    monkeypatch.setattr(sqlite3, "connect", lambda *a, **k: connect(*a, **{**default, **k}))
    assert store.claim("job", SLOT, "token", "runner", max_late=10**9).outcome == "won"
    assert store.probe().epoch == store.ping().epoch


def test_making_a_store_touches_nothing(tmp_path: Path) -> None:
    """A scheduler's start never waits for the store."""
    store = SQLiteStore(tmp_path / "missing" / "leases.db")
    assert list(tmp_path.iterdir()) == []
    store.close()
    assert list(tmp_path.iterdir()) == []


def test_repr_shows_path_and_namespace(path: Path) -> None:
    assert repr(SQLiteStore(path, "n")) == f"SQLiteStore({str(path)!r}, namespace='n')"


def test_a_relative_path_stays_where_it_was_when_the_process_changes_its_folder(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "elsewhere").mkdir()
    monkeypatch.chdir(tmp_path)
    store = SQLiteStore("leases.db")
    monkeypatch.chdir(tmp_path / "elsewhere")
    store.ping()
    store.close()
    assert (tmp_path / "leases.db").exists()


@pytest.mark.skipif(os.name == "nt", reason="modes mean nothing there")
def test_the_file_and_its_side_files_are_for_this_user_alone(path: Path, store: SQLiteStore) -> None:
    old = os.umask(0)
    try:
        store.claim("job", SLOT, "token", "runner", max_late=10**9)
        assert {name.name: oct(name.stat().st_mode & 0o777) for name in path.parent.iterdir()} == {
            "leases.db": "0o600",
            "leases.db-wal": "0o600",
            "leases.db-shm": "0o600",
        }
    finally:
        os.umask(old)


def test_closing_leaves_one_file_and_the_next_operation_opens_it_again(path: Path, store: SQLiteStore) -> None:
    epoch = store.ping().epoch
    store.close()
    store.close()
    assert [found.name for found in path.parent.iterdir()] == ["leases.db"]
    assert store.ping().epoch == epoch


def test_an_application_may_keep_its_own_tables_in_the_file(path: Path, store: SQLiteStore) -> None:
    """Also those that it made before; its mode, page size and user version stay."""
    edit(path, "PRAGMA page_size = 8192", "PRAGMA user_version = 7", "CREATE TABLE jobs (x)")
    edit(path, "INSERT INTO jobs VALUES (5)")
    path.chmod(0o640)
    store.claim("job", SLOT, "token", "runner", max_late=10**9)
    store.close()
    connection = sqlite3.connect(path)
    names = [name for (name,) in connection.execute("SELECT name FROM sqlite_master WHERE type = 'table'")]
    assert sorted(names) == ["jobs", "leaselib_board", "leaselib_jobs", "leaselib_meta", "leaselib_runs"]
    assert connection.execute("SELECT x FROM jobs").fetchall() == [(5,)]
    assert connection.execute("PRAGMA user_version").fetchone() == (7,)
    assert connection.execute("PRAGMA page_size").fetchone() == (8192,)
    connection.close()
    assert path.stat().st_mode & 0o777 == 0o640


def test_a_symbolic_link_is_followed_when_the_file_is_made(tmp_path: Path) -> None:
    target = tmp_path / "target.db"
    (tmp_path / "link.db").symlink_to(target)
    store = SQLiteStore(tmp_path / "link.db")
    store.ping()
    assert target.stat().st_mode & 0o777 == 0o600
    store.close()


@pytest.mark.parametrize(
    ("below", "words"),
    [
        (".", "Give the path of a file"),
        ("missing/leases.db", "No such file or directory.* in an existing folder"),
        ("file/leases.db", "(?i)not a (folder|directory)"),
    ],
)
def test_a_path_where_no_file_can_be_is_refused_with_what_to_do(tmp_path: Path, below: str, words: str) -> None:
    (tmp_path / "file").write_text("")
    error = refusal(SQLiteStore(tmp_path / below))
    assert not error.transient
    assert re.search(words, str(error))


@pytest.mark.parametrize("content", [b"hello", b"x" * 5000, b"SQLite format 3\0" + b"\xff" * 5000])
def test_a_file_that_is_no_database_is_refused_and_left_as_it_is(path: Path, content: bytes) -> None:
    path.write_bytes(content)
    error = refusal(SQLiteStore(path))
    assert not error.transient
    assert "left as it is" in str(error)
    assert path.read_bytes() == content
    assert [found.name for found in path.parent.iterdir()] == ["leases.db"]


def test_a_damaged_database_is_refused(path: Path, store: SQLiteStore) -> None:
    for n in range(200):
        store.claim(f"job-{n}", SLOT, "token", "runner", max_late=10**9)
    store.close()
    raw = bytearray(path.read_bytes())
    raw[2048:-2048] = b"\xa5" * (len(raw) - 4096)
    path.write_bytes(raw)
    with pytest.raises(StoreError, match="integrity_check") as caught:
        store.runs("job-1")
    assert not caught.value.transient


def test_tables_of_a_newer_version_are_refused_at_once(path: Path, store: SQLiteStore) -> None:
    """Also by a connection that was open before the upgrade."""
    store.ping()
    edit(path, "UPDATE leaselib_meta SET schema_version = 2")
    error = refusal(store)
    assert not error.transient
    assert "version 2, this leaselib knows 1. Upgrade leaselib" in str(error)
    assert "version 2" in str(refusal(SQLiteStore(path)))


def test_tables_of_another_shape_are_refused(path: Path) -> None:
    edit(path, "CREATE TABLE leaselib_meta (x)")
    error = refusal(SQLiteStore(path))
    assert not error.transient
    assert "left as it is" in str(error)


@pytest.mark.parametrize("epoch", ["''", "'abc'", "'1-'", "'x-1'", "'1-a b'", "x'312d61'", "'99999999999999999999-a'"])
def test_an_epoch_that_nobody_can_read_is_refused(path: Path, store: SQLiteStore, epoch: str) -> None:
    store.ping()
    edit(path, f"UPDATE leaselib_meta SET epoch = {epoch}")
    error = refusal(store)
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
def test_tables_that_were_dropped_are_made_anew_with_a_new_epoch(
    path: Path, store: SQLiteStore, statements: list[str]
) -> None:
    epoch = store.ping().epoch
    edit(path, *statements)
    with pytest.raises(StoreError) as caught:
        store.ping()
    assert caught.value.transient
    assert store.ping().epoch != epoch


def test_a_dropped_table_of_runs_is_told_and_then_made_anew_as_a_reset_store(path: Path, store: SQLiteStore) -> None:
    epoch = store.claim("job", SLOT, "token", "runner", max_late=10**9).epoch
    edit(path, "DROP TABLE leaselib_runs")
    with pytest.raises(StoreError, match="no such table: leaselib_runs") as caught:
        store.get("job", SLOT)
    assert caught.value.transient
    assert store.get("job", SLOT) is None
    assert store.ping().epoch != epoch


def test_a_store_that_only_looks_creates_nothing_and_says_that_nobody_has_used_it(
    path: Path, store: SQLiteStore
) -> None:
    """Neither a file where there is none, nor tables or another mode in somebody's own database."""
    store.only_looks = True
    with pytest.raises(NotInitializedError, match="no file"):
        store.ping()
    assert list(path.parent.iterdir()) == []
    edit(path, "CREATE TABLE jobs (x)")
    before = path.read_bytes()
    with pytest.raises(NotInitializedError, match="no tables of leaselib's"):
        store.jobs()
    store.close()
    assert path.read_bytes() == before
    user = SQLiteStore(path)
    epoch = user.ping().epoch
    user.close()
    assert store.ping().epoch == epoch


def test_a_file_that_can_not_be_in_wal_mode_is_refused(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """As on a file system without shared memory."""

    class NoWal(sqlite3.Connection):
        def execute(self, statement: str, *arguments: object) -> sqlite3.Cursor:
            return super().execute("SELECT 'delete'" if "journal_mode" in statement else statement, *arguments)

    connect = sqlite3.connect
    monkeypatch.setattr(sqlite3, "connect", lambda *a, **k: connect(*a, **k, factory=NoWal))
    error = refusal(SQLiteStore(path))
    assert not error.transient
    assert "'delete'" in str(error)


MOUNTS = """\
21 1 8:1 / / rw - ext4 /dev/root rw
22 21 {device} / /shared\\040folder rw,relatime shared:1 master:2 - {kind} server:/export rw
23 22 0:41 / /elsewhere rw - nfs4 server:/other rw
"""


SHARED = ("nfs4", "cifs", "9p", "virtiofs", "fakeowner", "fuse.grpcfuse", "fuse.sshfs", "fuse.s3fs", "fuse.gvfsd-fuse")
LOCAL = ("ext4", "overlay", "zfs", "tmpfs", "fuse.mergerfs")


@pytest.mark.parametrize(("kind", "refused"), [(kind, kind in SHARED) for kind in SHARED + LOCAL])
def test_a_file_system_shared_between_machines_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kind: str, refused: bool
) -> None:
    device = tmp_path.stat().st_dev
    mounts = tmp_path / "mountinfo"
    mounts.write_text(MOUNTS.format(device=f"{os.major(device)}:{os.minor(device)}", kind=kind))
    monkeypatch.setattr(_file, "MOUNTS", mounts)
    path = tmp_path / "leases.db"
    if refused:
        error = refusal(SQLiteStore(path))
        assert not error.transient
        assert f"type {kind}" in str(error)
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
def test_macos_tells_what_is_on_no_disk_of_its_own(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, device: str, refused: bool
) -> None:
    """By what its df says; nothing of a folder that isn't there."""
    said = "Filesystem 512-blocks Used Available Capacity Mounted on\n"
    said += f"{device} 971350180 600000000 371350180 62% /Volumes/Work on it\n" if device else ""
    monkeypatch.setattr(_file, "MOUNTS", tmp_path / "no proc")
    monkeypatch.setattr(sys, "platform", "darwin")
    monkeypatch.setattr(subprocess, "run", lambda *_, **__: subprocess.CompletedProcess("df", 0, said.encode()))
    assert _file.file_system(str(tmp_path / "leases.db")) == ("network share" if refused else "")
    if refused:
        assert "type network share, shared" in str(refusal(SQLiteStore(tmp_path / "leases.db")))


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
def test_a_share_of_windows_is_refused_also_behind_a_drive_letter(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, path: str, refused: bool
) -> None:
    """Windows' realpath makes the share's own name of the letter."""
    monkeypatch.setattr(_file, "MOUNTS", tmp_path / "no proc")
    assert _file.file_system(path) == ("network share" if refused else "")
    if refused:
        monkeypatch.setattr(os.path, "realpath", lambda _: path)
        assert "type network share" in str(refusal(SQLiteStore("Z:/leases.db")))


@pytest.mark.skipif(os.name == "nt", reason="no such limit there")
@pytest.mark.parametrize("exists", [False, True])
def test_without_free_descriptors_the_store_waits_for_better_times(
    path: Path, store: SQLiteStore, exists: bool
) -> None:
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


def test_a_path_that_can_not_be_looked_at_is_an_error_that_is_told(
    path: Path, store: SQLiteStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    store.ping()

    def stat(_: object, **__: object) -> os.stat_result:
        raise OSError(5, "Input/output error")

    with monkeypatch.context() as patched:
        patched.setattr(_file.os, "stat", stat)
        with pytest.raises(StoreError, match="Input/output error") as caught:
            store.ping()
    assert caught.value.transient
    store.ping()


MESSAGES = [
    ("database is locked", True, "keep a transaction open"),
    ("database table is locked: leaselib_runs", True, "keep a transaction open"),
    ("locking protocol", True, "keep a transaction open"),
    ("disk I/O error", True, "tried again"),
    ("database or disk is full", True, "tried again"),
    ("database disk image is malformed", False, "restore it from a backup"),
    ("malformed database schema (x)", False, "restore it from a backup"),
    ("file is not a database", False, "left as it is"),
    ("no such table: leaselib_runs", True, "tried again"),
    ("no such column: epoch", False, "left as it is"),
    ("unable to open database file", True, "tried again"),
    ("attempt to write a readonly database", True, "tried again"),
]


@pytest.mark.parametrize(("message", "transient", "hint"), MESSAGES)
def test_what_sqlite_says_is_told_with_what_to_do_and_whether_it_may_pass(
    path: Path, message: str, transient: bool, hint: str
) -> None:
    """By its words alone: Python 3.10 has no codes."""
    driver = sqlite3.OperationalError(message)
    error = _file.store_error(driver, str(path))
    assert (error.transient, error.job, error.__cause__) == (transient, None, driver)
    for words in (hint, message, str(path)):
        assert words in str(error)
