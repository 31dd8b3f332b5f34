"""A line to the file: one connection, one transaction a trip.

SQLite lets one writer in at a time. The lines of a process take turns by the store's `turn`, programs by the system's
lock on the -wal file, for which SQLite has no use: to ask for it again costs little. It decides nothing; who doesn't
get it soon goes on without. Who finds the file locked all the same asks again after random times, the more often the
longer it has waited, and after a slow write a process leaves the others a moment.

What was written reaches the disk before it is answered. SQLite would keep its lock until then; here others write
meanwhile. The disk gets it all in the order in which it was written, so that after a power cut nothing is there that
rests on what is lost.

The child of a fork inherits SQLite's table of the locks that its process holds, but not the locks. A write lock in it
is never given back there, and behind read locks other processes take the child's -wal away. So before a fork all lines
finish their transactions and close their connections, and parent and child open anew.
"""

from __future__ import annotations

import contextlib
import gc
import os
import sqlite3
import sys
import threading
import weakref
from collections.abc import Sequence
from typing import TYPE_CHECKING

from leaselib._model.requests import READ_REQUESTS, Ping, Request, Response
from leaselib._util import clock, randomness
from leaselib.errors import StoreError
from leaselib.stores.sqlite._file import FULL, LOCKED, Opened, clear_stale, file_id, open_file, store_error
from leaselib.stores.sqlite._table import SQLiteTable

if sys.platform != "win32":
    from fcntl import LOCK_EX, LOCK_NB, LOCK_UN, flock

if TYPE_CHECKING:
    from leaselib.stores.sqlite import SQLiteStore

MOST_HELD_S = 0.025
"""A trip that takes longer is divided into several transactions: heartbeats and other programs come between."""
EAGER_S, ASK_S, MOST_ASKED_S = 0.0003, 0.002, 0.1
"""Who writes asks for this program's turn again and again for as long as a short write takes, since to wake up takes as
long; then pauses; and so for so long in all: a program that keeps the others waiting for longer is frozen, or writes
more than an instance does."""
LEAST_PAUSE_S, MOST_PAUSE_S, PATIENCE_S2 = 0.001, 0.020, 0.0004
"""Who finds the file locked asks again after a random time, up to the last number divided by the time waited so far."""
SLOW_S, LEFT_PART, MOST_LEFT_S = 0.005, 1 / 16, 0.005
"""After a write that took longer than the first, the others get this part of its time, but no more than the last."""
FORK_WAIT_S = 5.0  # so long may the transactions under way delay a fork


def _now_s() -> float:
    return clock.SYSTEM.boot_ns() / 1e9


def _pause(seconds: float) -> None:
    if seconds > 0:
        clock.sleep(seconds)


def await_turn(wal: int) -> None:
    """Waits until no other program writes, or for a while. `wal`: the file's -wal, or -1 on Windows."""
    if sys.platform != "win32":
        began_s = woke_s = _now_s()
        while woke_s - began_s < MOST_ASKED_S:
            try:
                flock(wal, LOCK_EX | LOCK_NB)
                break
            except BlockingIOError:
                if _now_s() - woke_s < EAGER_S:
                    os.sched_yield()
                else:
                    _pause(ASK_S)
                    woke_s = _now_s()
            except OSError:  # not every file system has such locks
                break


def end_turn(wal: int) -> None:
    """Lets another program write."""
    if sys.platform != "win32":
        with contextlib.suppress(OSError):
            flock(wal, LOCK_UN)


class SQLiteLine:
    """See Line. Used only in the process that made it."""

    def __init__(self, store: SQLiteStore) -> None:
        self._store, self._pid = store, os.getpid()
        self._opened: Opened | None = None
        self._in_use = threading.Lock()  # held while the connection is used, never while it waits for others
        with _registry:
            _lines.add(self)

    def __del__(self) -> None:
        """A store that nobody closed leaves no open connections behind, nor warnings about them."""
        self._let_go()

    def execute(self, calls: Sequence[Request], timeout: float) -> list[Response | StoreError]:
        store, end_s = self._store, _now_s() + min(timeout, threading.TIMEOUT_MAX)
        answers: list[Response | StoreError] = []
        try:
            if all(type(call) in READ_REQUESTS or (type(call) is Ping and not call.write) for call in calls):
                return self._carry(calls, end_s, write=False)
            while len(answers) < len(calls):
                if not store.turn.acquire(timeout=max(0.0, end_s - _now_s())):
                    raise TimeoutError("other threads of this process wrote, or waited for the file, all the time")
                try:
                    _pause(min(end_s, store.next_write_s) - _now_s())
                    answers += self._carry(calls[len(answers) :], end_s, write=True)
                finally:
                    store.turn.release()
        except Exception as error:  # noqa: BLE001  a trip never raises
            answers += [store_error(error, store.path)] * (len(calls) - len(answers))
        return answers

    def close(self) -> None:
        with self._in_use:
            self._let_go()

    def _carry(self, calls: Sequence[Request], end_s: float, *, write: bool) -> list[Response | StoreError]:
        """Carries these calls, or the first of them, in one transaction, as soon as the file is free."""
        began_s, first = _now_s(), True
        while True:
            try:
                with self._in_use:
                    return self._transaction(calls, write, first)
            except sqlite3.Error as error:
                now_s = _now_s()
                if not str(error).startswith(LOCKED):
                    raise
                if now_s >= end_s:
                    # Perhaps a handler lost a connection amid a transaction; since Python 3.11 nothing else closes it.
                    gc.collect()
                    raise
            waited_s, first = now_s - began_s, False
            most_s = max(LEAST_PAUSE_S, min(MOST_PAUSE_S, PATIENCE_S2 / max(waited_s, 1e-9)))
            _pause(min(end_s - now_s, randomness.SYSTEM.uniform(0, most_s)))

    def _transaction(self, calls: Sequence[Request], write: bool, first: bool) -> list[Response | StoreError]:
        """Only a `first` try waits for its turn, which goes by chance; from then on who has waited longer is ahead."""
        store = self._store
        opened = self._opened = self._opened or open_file(store)
        raw = opened.raw
        try:
            if write and first:
                await_turn(opened.wal)
            raw.execute("BEGIN IMMEDIATE" if write else "BEGIN")
            if file_id(store.path) == opened.file:
                return self._carried(opened, calls, write)
            raw.execute("ROLLBACK")
            clear_stale(opened)
        except BaseException as error:
            if not str(error).startswith((*LOCKED, FULL)):
                self._let_go()  # it may be at fault
            elif raw.in_transaction:  # on a full disk it can still update in place, but might not be opened again
                raw.execute("ROLLBACK")
            if write and self._opened is opened:
                end_turn(opened.wal)
            raise
        self._let_go()  # the file was deleted or replaced: on with what is there now
        return self._transaction(calls, write, first)

    def _carried(self, opened: Opened, calls: Sequence[Request], write: bool) -> list[Response | StoreError]:
        """What a transaction is for, and its end."""
        store, raw, began_s, answers = self._store, opened.raw, _now_s(), list[Response | StoreError]()
        changes, cursor = raw.total_changes, raw.cursor()
        table = SQLiteTable(cursor, store)
        for call in calls:
            try:
                answers.append(table.carry(call))
            except StoreError as error:  # what is stored of its job can't be read
                answers.append(error)
            if write and _now_s() - began_s > MOST_HELD_S:
                break
        cursor.close()  # whoever keeps an error would keep open what was being read
        raw.execute("COMMIT")
        if write:
            took_s = _now_s() - began_s
            if took_s > SLOW_S:
                store.next_write_s = began_s + took_s + min(took_s * LEFT_PART, MOST_LEFT_S)
            end_turn(opened.wal)
        if store.syncs and raw.total_changes != changes:
            os.fdatasync(opened.wal)
        return answers

    def _let_go(self) -> None:
        opened, self._opened = self._opened, None
        if opened is not None and self._pid == os.getpid():
            opened.raw.close()
            if opened.wal >= 0:
                os.close(opened.wal)
        elif opened is not None:  # nobody announced the fork (uWSGI doesn't), and SQLite forbids to close its parent's
            _inherited.append(opened)


_lines: weakref.WeakSet[SQLiteLine] = weakref.WeakSet()
_registry = threading.RLock()  # taken again by the forking thread, when hooks of the child make new lines
_held: list[threading.Lock] = []
_inherited: list[Opened] = []


def _before_fork() -> None:
    _registry.acquire()
    end_s = _now_s() + FORK_WAIT_S
    for line in list(_lines):
        if line._pid == os.getpid() and line._in_use.acquire(timeout=max(0.0, end_s - _now_s())):
            _held.append(line._in_use)
            line._let_go()


def _after_fork() -> None:
    while _held:
        _held.pop().release()
    _registry.release()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_before_fork, after_in_parent=_after_fork, after_in_child=_after_fork)
