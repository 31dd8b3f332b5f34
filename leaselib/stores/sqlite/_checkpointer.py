"""Keep the database file up to date if an application shares it.

SQLite moves commits from the -wal file into the database when the last connection closes, or after 1,000 pages. Our
connections stay open, so a copy of the application's file, or a container's mount of it, would lack days of commits.

Most versions of SQLite before 3.51.3 have the "WAL-reset bug": if a writer restarts the log while a checkpoint begins,
a later checkpoint skips commits and corrupts the database. Only a writer can restart the log, so one connection holds
the write lock while another checkpoints. `wal_checkpoint(FULL)` is no substitute: if it cannot get that lock, it
continues without it.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Callable

from leaselib.stores.sqlite import _schema
from leaselib.stores.sqlite._errors import is_locked
from leaselib.stores.sqlite._locking import now_s

INTERVAL_S = 1.0


class Checkpointer:
    """Checkpoint between the transactions of one connection, without waiting for readers or writers.

    Attributes:
        due_s: From when to call `run` again, after a write (True) and after a read (False).
    """

    def __init__(self, db: sqlite3.Connection, connect_again: Callable[[], sqlite3.Connection | None]) -> None:
        self.due_s = {True: 0.0, False: 0.0}
        self._db = db
        self._connect_again = connect_again
        self._lock_holder: sqlite3.Connection | None = None
        self._seen_version: tuple[int, int] | None = None
        self._copied_version: tuple[int, int] | None = None

    def run(self, *, after_write: bool) -> None:
        """Copy new commits into a shared database. A failure loses nothing, because they stay in the -wal file.

        After a read, wait until the application has paused. Its deferred transactions fail if they meet a write lock.
        """
        try:
            version = (self._db.execute("PRAGMA data_version").fetchall()[0][0], self._db.total_changes)
            is_wanted = version != self._copied_version and (after_write or version == self._seen_version)
            self._seen_version = version
            if is_wanted and _schema.has_foreign_tables(self._db) and self._checkpoint():
                self._copied_version = version
        except sqlite3.Error as error:
            if is_locked(error):
                return  # Try again after the next transaction.
            self.close()  # If the cause remains, such as a full disk, the store's own writes report it.
        self.due_s[after_write] = now_s() + INTERVAL_S

    def close(self) -> None:
        """Close the second connection, if there is one."""
        if self._lock_holder is not None:
            self._lock_holder.close()
            self._lock_holder = None

    def _checkpoint(self) -> bool:
        """Return whether the database now has every commit. A reader of older data holds the newer ones back."""
        self._lock_holder = self._lock_holder or self._connect_again()
        if self._lock_holder is None:
            return False
        self._lock_holder.execute("BEGIN IMMEDIATE")
        try:
            [(is_busy, frames, copied_frames)] = self._db.execute("PRAGMA wal_checkpoint(PASSIVE)").fetchall()
        finally:
            self._lock_holder.execute("ROLLBACK")
        return not is_busy and bool(frames == copied_frames)
