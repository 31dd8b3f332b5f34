"""How the file is opened, what is refused and created, and what SQLite's and the system's errors mean.

Nothing here opens the database or its -shm other than through SQLite, since closing any descriptor of theirs drops the
locks that SQLite holds on them in this process; on the -wal it has none. The one exception is the moment before a file
exists.
"""

from __future__ import annotations

import contextlib
import os
import re
import sqlite3
import sys
import threading
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from leaselib._util import randomness
from leaselib.errors import StoreError
from leaselib.stores._connection import NotInitializedError
from leaselib.stores.sqlite import _table

if TYPE_CHECKING:
    from leaselib.stores.sqlite import SQLiteStore

MOUNTS = Path("/proc/self/mountinfo")
SYNCHRONOUS = ("NORMAL", "FULL", "EXTRA")
# In the types of file systems shared between machines, or a virtual machine and its host: there SQLite's locks, or the
# shared memory of its WAL mode, don't reach the other side.
SHARED = re.compile(
    "network|nfs|cifs|smb|9p|afs|afpfs|ceph|gluster|lustre|gpfs|gfs|ocfs|pvfs|orangefs|beegfs|virtiofs|vboxsf|vmhgfs|"
    "prl_fs|fakeowner|sshfs|s3|rclone|davfs|curlftpfs|grpcfuse|osxfs|juicefs|blobfuse|moosefs|seaweedfs|gvfs|gcsfuse"
)
_WINDOWS_SHARE = re.compile(r"\\\\([^?.]|\?\\UNC\\)", re.IGNORECASE)  # \\server\share, \\?\UNC\server\share
# No transactions but our own. The second stands for the first since 3.12, where a later Python has another default.
_BEGINS_NOTHING: dict[str, Any] = {"isolation_level": None} if sys.version_info < (3, 12) else {"autocommit": True}
_creation = threading.Lock()  # of files

# How SQLite's messages begin: it never translates them, and Python 3.10 has no codes.
LOCKED = ("database is locked", "database table is locked", "locking protocol")
FULL = "database or disk is full"
_PASSING = (*LOCKED, FULL, "disk I/O error", "interrupted", "database schema has changed", "no such table: leaselib_")
_OF_PLACE = ("unable to open", "attempt to write a readonly")
_AGAIN = (
    "It is tried again. If it goes on: does this program or another keep a transaction open, or is the disk full or "
    "slow?"
)
_PLACE = (
    "Give the path of a file that this user can read and write, in an existing folder where they can create more: "
    "SQLite keeps a -wal and a -shm file beside it"
)
_DAMAGED = (
    "The file is left as it is: give another path; or stop every program that uses the file, look with PRAGMA "
    "integrity_check, and restore it from a backup, or move it and its -wal and -shm away together"
)

FileId = tuple[int, int]  # device and inode: which file it is, whatever it is called


class Opened(NamedTuple):
    """An open database: the connection, a descriptor of its -wal, and which files it, its -wal and its -shm are."""

    raw: sqlite3.Connection
    wal: int  # -1 on Windows
    file: FileId | None
    sides: dict[str, FileId | None]


def file_id(path: str) -> FileId | None:
    """Which file is at the path; None if none is."""
    try:
        found = os.stat(path)  # noqa: PTH116  before every trip, and Path costs five times as much
    except FileNotFoundError:
        return None
    return found.st_dev, found.st_ino


def open_file(store: SQLiteStore) -> Opened:
    """Opens the store's file, creating what is missing; if the store only looks, an UnusedError tells of that."""
    path = os.path.realpath(store.path)
    if not store.allow_network_fs and SHARED.search(kind := file_system(path)):
        raise StoreError(
            f"SQLite store {path!r}: it is on a file system of type {kind}, shared with other machines, where SQLite's "
            f"locks don't hold. Give a path on a local disk, or use Redis or PostgreSQL. If all that use it are on one "
            f"machine and its locks do hold, allow_network_fs=True opens it all the same"
        )
    if not store.only_looks:
        # SQLite gives -wal and -shm the same mode. No thread may open it through SQLite before it is closed here.
        with _creation, contextlib.suppress(FileExistsError):
            Path(path).touch(0o600, exist_ok=False)
    file = file_id(path)
    if file is None and store.only_looks:
        raise NotInitializedError(
            f"there is no file {path!r}, and nothing was created. Start your program, which creates it"
        )
    uri = f"{Path(path).as_uri()}?mode=rw"
    raw = sqlite3.connect(uri, uri=True, timeout=0, check_same_thread=False, **_BEGINS_NOTHING)
    try:
        _prepare(raw, store)
        if file_id(path) != file:
            raise StoreError(f"SQLite store {path!r}: another file took its place just now", transient=True)
        sides = {side: file_id(side) for side in (f"{path}-wal", f"{path}-shm")}
        # On Windows SQLite couldn't delete it then.
        wal = os.open(f"{path}-wal", os.O_RDONLY) if os.name == "posix" else -1
        return Opened(raw, wal, file, sides)
    except BaseException:
        raw.close()
        raise


def _prepare(raw: sqlite3.Connection, store: SQLiteStore) -> None:
    # Takes effect in a new file only. A claim writes three pages, small rows all of them: half the size, half the work.
    raw.execute("PRAGMA page_size = 2048")
    missing = _lacks_tables(raw)
    if missing and store.only_looks:
        raise NotInitializedError(
            f"nobody has used {store.path!r} yet: it has no tables of leaselib's, and none were created"
        )
    (mode,) = raw.execute("PRAGMA journal_mode = WAL").fetchone()
    if mode != "wal":
        raise StoreError(f"SQLite store {store.path!r}: there is no WAL mode there, only {mode!r}. Give a local path")
    raw.execute(f"PRAGMA synchronous = {'NORMAL' if store.syncs else store.synchronous}")
    raw.execute("PRAGMA fullfsync = ON")  # macOS: else a power cut may undo what was synced
    raw.execute("PRAGMA journal_size_limit = 16777216")  # a -wal that a long reader made grow shrinks again
    if missing or _is_older(raw):
        raw.execute("BEGIN IMMEDIATE")
        if _lacks_tables(raw):  # nobody was quicker
            for statement in _table.TABLES:
                raw.execute(statement)
            raw.execute(_table.ADD_META, (_table.VERSION, f"{store.clock.wall_ms()}-{randomness.SYSTEM.token()}"))
        if _lacks_notes(raw):
            raw.execute(_table.ADD_NOTES)
        raw.execute(_table.BOARD)
        raw.execute("COMMIT")
    # What a stranger put into the file calls no functions. Set before, it would refuse a new column beside tables of
    # the application's own that check their JSON.
    raw.execute("PRAGMA trusted_schema = OFF")


def _lacks_tables(raw: sqlite3.Connection) -> bool:
    """Or the store's epoch."""
    found = raw.execute("SELECT 1 FROM sqlite_master WHERE name IN ('leaselib_meta', 'leaselib_jobs', 'leaselib_runs')")
    return len(found.fetchall()) < 3 or raw.execute("SELECT 1 FROM leaselib_meta").fetchone() is None


def _is_older(raw: sqlite3.Connection) -> bool:
    """Whether an earlier version made the tables."""
    return raw.execute("SELECT 1 FROM sqlite_master WHERE name = 'leaselib_board'").fetchone() is None


def _lacks_notes(raw: sqlite3.Connection) -> bool:
    return raw.execute("SELECT 1 FROM pragma_table_info('leaselib_jobs') WHERE name = 'notes'").fetchone() is None


def clear_stale(opened: Opened) -> None:
    """Makes room for the file that has taken the place of this one.

    SQLite finds -wal and -shm by name: it would mix those of the old file with the new one. They are removed if they
    are still the old file's own, under its write lock, since other processes that had it open do the same.
    """
    with contextlib.suppress(sqlite3.Error):  # if the old file was only moved, it gets what so far is only in -wal
        opened.raw.execute("PRAGMA wal_checkpoint(PASSIVE)").fetchall()
    opened.raw.execute("BEGIN IMMEDIATE")
    for side, id_before in opened.sides.items():
        if id_before is not None and file_id(side) == id_before:
            Path(side).unlink()


def file_system(path: str) -> str:
    """The type of the file system that the path's folder is on; '' where the system doesn't tell.

    `path` is a real one: of a drive letter that stands for a share, Windows has made the share's own name.
    """
    if _WINDOWS_SHARE.match(path) or (sys.platform == "darwin" and _is_on_no_disk(path)):
        return "network share"
    with contextlib.suppress(OSError):
        device = Path(path).parent.stat().st_dev
        for mount in MOUNTS.read_text("utf-8", "surrogateescape").splitlines():
            where, _, what = mount.partition(" - ")
            if where.split()[2] == f"{os.major(device)}:{os.minor(device)}":
                return what.split()[0]
    return ""


def _is_on_no_disk(path: str) -> bool:
    """Whether df names a server, or whatever else is no device of this machine, for the path's folder."""
    import subprocess

    asked = subprocess.run(["/bin/df", "-P", Path(path).parent], capture_output=True, check=False)  # noqa: S603
    return re.search(rb"\n(?!/dev/).", asked.stdout) is not None


def store_error(error: Exception, path: str) -> StoreError:
    """The StoreError for whatever ended a trip."""
    if isinstance(error, StoreError):
        return error
    text = str(error) or type(error).__name__
    if isinstance(error, sqlite3.Error) and not text.startswith(_OF_PLACE):
        transient, advice = text.startswith(_PASSING), _DAMAGED
    else:  # if the place is well, descriptors are used up, or the file was moved away just now
        transient, advice = _is_well(path), _PLACE
    found = StoreError(f"SQLite store {path!r}: {text}. {_AGAIN if transient else advice}", transient=transient)
    found.__cause__ = error
    return found


def _is_well(path: str) -> bool:
    """Whether this path can be a database's."""
    file_is_well = os.access(path, os.R_OK | os.W_OK) or not os.access(path, os.F_OK)
    return file_is_well and os.access(Path(path).parent, os.W_OK | os.X_OK) and not os.path.isdir(path)  # noqa: PTH112
