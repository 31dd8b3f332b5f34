"""SQLiteStore: `_line` carries a trip in one transaction, in which `_table` reads and writes for the rules."""

from __future__ import annotations

import os
import sqlite3
import threading
from typing import Any

from leaselib._model import rules
from leaselib._model.requests import Finish, GetRun
from leaselib._util import clock as _clock
from leaselib._util.validation import check_choice, clean_text
from leaselib.errors import ConfigurationError
from leaselib.stores._base import DEFAULT_TIMEOUT_S, Store
from leaselib.stores._connection import Connection
from leaselib.stores._finding import Finding
from leaselib.stores.sqlite import _file, _line, _settings
from leaselib.stores.sqlite._table import SQLiteTable


class SQLiteStore(Store):
    """Keeps runs in a SQLite file on a local disk: for all programs of one machine. Needs no server.

    Its clock is the machine's. The first operation creates what is missing: the file with mode 0600, and tables whose
    names begin with `leaselib_`; an application may keep its own beside them. The file's `-wal` and `-shm` must not be
    copied, moved or deleted alone. If the file is deleted or replaced while in use, the next operation opens what is
    there now, and instances learn of it by the new epoch.

    Args:
        path: of the file; its folder must exist.
        namespace: two stores on one file with different namespaces don't see each other.
        synchronous: `FULL`: a claim that was answered survives a power cut. `NORMAL` is faster, and a power cut may
            undo the latest claims. `EXTRA` as SQLite documents it.
        clock: what to read the time from; tests hand in their own.
        allow_network_fs: opens the file on a file system that other machines may share too. SQLite's locks usually
            don't hold there, so that one slot may start several times.

    Raises:
        ConfigurationError: the path is no path of a file, or an argument is unknown.
    """

    machine_clock = True

    def __init__(
        self,
        path: str | os.PathLike[str],
        namespace: str = "default",
        *,
        synchronous: str = "FULL",
        clock: _clock.Clock = _clock.SYSTEM,
        allow_network_fs: bool = False,
    ) -> None:
        text = clean_text(os.fspath(path))
        if not text or text.lower().startswith((":memory:", "file:", "sqlite:")):
            found = f"{text!r:.100}; for runs in memory there is MemoryStore, for URLs open_store()"
            raise ConfigurationError(f"a SQLiteStore needs the plain path of a file, not {found}")
        self.synchronous = check_choice("synchronous", synchronous, _file.SYNCHRONOUS)
        self.syncs = synchronous == "FULL" and hasattr(os, "fdatasync")  # after each commit, by itself: see `_line`
        self.path = os.path.abspath(text)  # noqa: PTH100  Path.absolute leaves '..' in
        self.clock, self.allow_network_fs = clock, allow_network_fs
        self.next_write_s = 0.0  # by the boot clock; until then other programs may
        super().__init__(namespace)

    def _open_connection(self) -> Connection:
        return _line.SQLiteLine(self)

    def _begin(self) -> None:
        super()._begin()
        self.turn = threading.Lock()  # of the line that writes

    def examine(self, *, timeout: float = DEFAULT_TIMEOUT_S) -> list[Finding]:  # noqa: ARG002  nothing is waited for
        return _settings.examine(self.path)

    def _confirm(self, connection: Any, job: str, slot_ms: int, token: str) -> bool:
        run = self._inside(connection).carry(GetRun(job, slot_ms))
        return run is not None and rules.holds(run, token)

    def _finish_inside(self, connection: Any, job: str, slot_ms: int, token: str) -> bool:
        return bool(self._inside(connection).carry(Finish(job, slot_ms, token, "success")))

    def _inside(self, connection: Any) -> SQLiteTable:
        """The caller's open transaction, with the write lock taken: until it ends, nobody takes a run over.

        Raises:
            ConfigurationError: this connection won't do.
            sqlite3.OperationalError: the write lock can't be had; the transaction can only be rolled back.
        """
        own = connection
        for inner in ("connection", "driver_connection"):  # Django's and SQLAlchemy's hold the driver's
            own = getattr(own, inner, own)
        found: object = type(own)
        if isinstance(own, sqlite3.Connection):
            inside = own.cursor()
            inside.row_factory = None  # plain rows, whatever the caller has chosen
            found = next((path for _, name, path in inside.execute("PRAGMA database_list") if name == "main"), "")
        if not isinstance(found, str) or os.path.realpath(found) != os.path.realpath(self.path):
            raise ConfigurationError(
                f"this needs a sqlite3.Connection to the store's file, {self.path}, or Django's or SQLAlchemy's (a "
                f"Session has session.connection()), not {found!r}"
            )
        if not own.in_transaction:
            raise ConfigurationError("no transaction is open in this connection. Begin one with BEGIN IMMEDIATE")
        inside.execute("UPDATE leaselib_meta SET only_row = only_row")
        return SQLiteTable(inside, self)

    def __repr__(self) -> str:
        return f"SQLiteStore({self.path!r}, namespace={self.namespace!r})"
