"""Keep the database file up to date, and its -wal file empty, if an application shares it.

SQLite first writes commits to the -wal file, its *log*. A *checkpoint*, which has nothing to do with `ctx.checkpoint`,
copies them into the database file. SQLite checkpoints when the last connection closes, or after 1,000 pages. Our
connections stay open, so a copy of the application's file, or a container's mount of it, would lack days of commits.
After a kill, the -wal file would also remain, and SQLite would apply it to a backup that is copied into place.

Most versions of SQLite before 3.51.3 have the "WAL-reset bug": if a writer restarts the log while a checkpoint begins,
that checkpoint records frames as copied that are not, which corrupts the database. `wal_checkpoint(TRUNCATE)` alone
does not prevent this, because it continues without the write lock if it cannot get it. We therefore take two steps:

1. Copy the commits while a second connection holds the write lock, so that no writer can restart the log.
2. Begin a read transaction before that lock is released, and then empty the log. The database file has every commit
   when this reader begins, so the reader does not use the log. While such a reader is open, SQLite lets no checkpoint
   copy frames or record them as copied, but still allows emptying the log.
"""

import sqlite3
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Literal, get_args

from leaselib.stores.sqlite import _pins, _schema
from leaselib.stores.sqlite._errors import is_locked
from leaselib.stores.sqlite._locking import now_s

INTERVAL_S = 1.0
MAX_WAIT_FOR_PAUSE_S = 60.0

Occasion = Literal["read", "write", "claim"]
"""What a transaction does. For each occasion, a connection checkpoints at most once per `INTERVAL_S`.

The occasions are timed separately, so that a recent read cannot prevent the checkpoint after a claim (see `run`).
"""


class Checkpointer:
    """Checkpoint between the transactions of one connection, without waiting for readers or writers.

    Attributes:
        due_s: For each occasion, the earliest time of the next checkpoint. From then on, the connection calls `prepare`
            before such a transaction, and `run` after it.
    """

    def __init__(
        self,
        db: sqlite3.Connection,
        wal_path: Path,
        pins: list[_pins.Pin],
        connect_again: Callable[[], sqlite3.Connection | None],
    ) -> None:
        self.due_s: dict[Occasion, float] = dict.fromkeys(get_args(Occasion), 0.0)
        self._db = db
        self._wal_path = wal_path
        self._pins = pins
        self._connect_again = connect_again
        self._second_db: sqlite3.Connection | None = None
        self._seen_version: object = None
        self._log_was_empty = False
        self._up_to_date_s = now_s()

    def prepare(self) -> None:
        """Remember whether the log is empty. If it is, drop SQLite's cached pages, in case a backup was restored.

        Suppose that someone copies a backup over the database file. In WAL mode, SQLite does not notice, and would
        write its outdated cached pages into the restored file. If the log is not empty, dropping the cache would not
        help, because SQLite also applies the log to the restored file.
        """
        with suppress(OSError):  # The transaction deals with a deleted file.
            self._log_was_empty = not self._wal_path.stat().st_size
        if self._log_was_empty:
            self._db.execute("PRAGMA shrink_memory")

    def run(self, occasion: Occasion) -> None:
        """Move new commits into a shared database. A failure loses nothing, because they stay in the -wal file.

        A checkpoint takes the write lock, and the application's deferred transactions fail if they meet that lock. So
        skip the checkpoint unless the application has paused, which means that it has not committed lately.

        There are two exceptions. After a claim, checkpoint even if the application is busy, because the claimed job may
        be about to copy the database file. After another write, do so once the file has been out of date for
        `MAX_WAIT_FOR_PAUSE_S`.
        """
        try:
            if occasion == "read":
                version = self._db.execute("PRAGMA data_version").fetchall()
                is_wanted = version == self._seen_version  # No other connection has committed since the last check.
                self._seen_version = version
            else:
                is_overdue = now_s() - self._up_to_date_s >= MAX_WAIT_FOR_PAUSE_S
                # An empty log before our write shows a pause too: nobody had committed since it was last emptied.
                is_wanted = occasion == "claim" or self._log_was_empty or is_overdue
            if is_wanted and self._wal_path.stat().st_size and _schema.has_foreign_tables(self._db):
                self._checkpoint()
        except (sqlite3.Error, OSError) as error:
            if is_locked(error):
                return  # Try again after the next transaction.
            self.close()  # If the cause remains, such as a full disk, the store's own writes report it.
        self.due_s[occasion] = now_s() + INTERVAL_S

    def close(self) -> None:
        """Close the second connection, if there is one."""
        if self._second_db is not None:
            self._second_db.close()
            self._second_db = None

    def _checkpoint(self) -> None:
        """Take the two steps that the module describes. `second_db` holds the write lock, and `db` is the reader."""
        db = self._db
        second_db = self._second_db = self._second_db or self._connect_again()
        if second_db is None:
            return
        with ExitStack() as reading:
            second_db.execute("BEGIN IMMEDIATE")
            try:
                if _pins.has_reader_of_old_data(self._pins):
                    return  # SQLite would copy only some pages, and a copy of the file would then be malformed.
                [(is_busy, frames, copied_frames)] = db.execute("PRAGMA wal_checkpoint(PASSIVE)").fetchall()
                if is_busy or copied_frames < frames:
                    return  # Step 2 is safe only if the database file has every commit.
                self._up_to_date_s = now_s()
                # Start the reader of step 2. BEGIN alone takes no lock, so the pragma reads something. The reader
                # must start under the write lock, while the file is still complete, and stay until the log is empty.
                db.execute("BEGIN")
                reading.callback(db.execute, "ROLLBACK")
                db.execute("PRAGMA schema_version").fetchall()
            finally:
                second_db.execute("ROLLBACK")
            second_db.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchall()
