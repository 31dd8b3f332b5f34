"""Find out whether a SQLAlchemy session has anything to commit, and which databases it uses.

Both mistakes are costly. If a write is overlooked, a job can start before its row exists. If one is imagined, the job
waits for a commit that may never come. So SQLite and PostgreSQL are asked, and only other databases are judged by the
text of their statements.
"""

import operator
import re
from collections.abc import Callable
from contextlib import closing, suppress
from importlib import import_module
from typing import Any

from leaselib._system.hosts.commit_callbacks import Database

_DRIVERS = {"sqlite+pysqlite": "sqlite3", "postgresql+psycopg": "psycopg", "postgresql+psycopg2": "psycopg2"}
_WRITING_STATEMENT = re.compile(
    r"(\s|--[^\n]*\n|/\*[^*]*\*/)*((WITH\b.*?\b)?(INSERT|UPDATE|DELETE|MERGE|REPLACE)|CALL|EXEC|EXECUTE|LOAD)\s+[^\s(]",
    re.IGNORECASE | re.DOTALL,
)
_WRITING_COMMANDS = ("INSERT", "UPDATE", "DELETE", "MERGE")
_IN_TRANSACTION = 2  # libpq's status of a transaction that is open and has not failed.
_HAS_ID = "SELECT WHERE pg_catalog.txid_current_if_assigned() IS NOT NULL"
# A transaction gets an ID at its first write, but also for SELECT FOR UPDATE, and keeps it after the rollback of a
# savepoint. Only a write that has not been rolled back also holds a lock of one of these modes on a table.
_HAS_WRITE_LOCK = """
    SELECT WHERE EXISTS (
        SELECT FROM pg_catalog.pg_locks l JOIN pg_catalog.pg_class c ON c.oid = l.relation
        WHERE l.pid = pg_catalog.pg_backend_pid() AND c.relkind IN ('r', 'p', 'f')
            AND l.mode IN ('RowExclusiveLock', 'AccessExclusiveLock'))
"""


def _known_driver(dialect: Any) -> str:
    """Return the module's name if it is one of SQLite's or PostgreSQL's usual drivers, and otherwise ""."""
    return "" if dialect.is_async else _DRIVERS.get(f"{dialect.name}+{dialect.driver}", "")


def describe_database(engine: Any) -> Database:
    """Return the database of an engine, without connecting to it."""
    driver = _known_driver(engine.dialect)
    if driver == "sqlite3":
        return Database(driver, {"path": (engine.url.database or "").removeprefix("file:")})
    return Database(driver, engine.dialect.create_connect_args(engine.url)[1] if driver else {})


def _is_writer(connection: Any) -> bool:
    """Return whether a SQLite connection has the write lock, without taking it.

    Python lacks `sqlite3_txn_state`. But SQLite refuses to back up such a connection, so try that with one page.
    """
    sqlite3 = import_module("sqlite3")
    statuses = []

    def stop(status: int, *_pages: int) -> None:
        statuses.append(status)
        raise InterruptedError

    with closing(sqlite3.connect(":memory:")) as target, suppress(InterruptedError):
        connection.backup(target, pages=1, progress=stop)
    return statuses[0] in (sqlite3.SQLITE_BUSY, sqlite3.SQLITE_LOCKED)


class Writes:
    """Watches one connection from the start of a transaction."""

    def __init__(self, connection: Any) -> None:
        self.connection = connection
        self._driver = _known_driver(connection.dialect)
        self._driver_connection = connection.connection.driver_connection
        self._writing_statements = 0
        # PostgreSQL's locks prove a write only if nothing else explains them, such as a test's enclosing transaction.
        self._may_ask = self._is_postgresql() and self._status() != _IN_TRANSACTION
        self._answer: bool | None = None  # It holds until the next statement.
        self._discarded = self._count()  # What `_count` has from earlier transactions and rolled-back savepoints.

    def allow_for_earlier_writes(self) -> None:
        """Note that the transaction began before it was watched. PostgreSQL can still be asked."""
        self._discarded = 0
        self._may_ask = self._is_postgresql()
        self._writing_statements = 0 if self._driver else 1

    def note_statement(self, _connection: object, cursor: Any, statement: object, *_rest: object) -> None:
        """Count a statement that has written. On PostgreSQL, that saves the question."""
        self._answer = None
        if self._is_postgresql():
            is_write = (cursor.statusmessage or "").startswith(_WRITING_COMMANDS)
            is_write |= cursor.statusmessage == "CALL" and not self._may_ask
        else:
            is_write = _WRITING_STATEMENT.match(str(statement)) is not None
        self._writing_statements += is_write and cursor.rowcount != 0

    def holds_sqlite_lock(self, has_store: Callable[[Database], bool]) -> bool:
        """Return whether it has the write lock of the store's file, as after BEGIN IMMEDIATE or a refused INSERT."""
        is_open = (
            self._driver == "sqlite3" and not self.connection.invalidated and self._driver_connection.in_transaction
        )
        return is_open and has_store(describe_database(self.connection.engine)) and _is_writer(self._driver_connection)

    def pending(self) -> int:
        """Return a number that grows with the transaction's known writes, and is 0 if there are none."""
        return self._count() - self._discarded

    def roll_back_to(self, pending: int) -> None:
        """Forget the writes since `pending()` had this value."""
        self._discarded = self._count() - pending
        self._answer = None

    def exist(self) -> bool:
        """Return whether a commit would save anything. On PostgreSQL, this can take a round trip."""
        if self.connection.invalidated:
            return self._writing_statements > 0
        if self._driver == "sqlite3":
            return bool(self._driver_connection.in_transaction) and self.pending() > 0
        if not self._driver or self._status() > _IN_TRANSACTION:
            return self.pending() > 0
        return self._status() == _IN_TRANSACTION and (self.pending() > 0 or self._ask_postgresql())

    def _ask_postgresql(self) -> bool:
        """Ask on the driver's connection, so that the application's listeners see no statement of ours."""
        if self._may_ask and self._answer is None:
            try:
                self._answer = self._select(_HAS_ID) and self._select(_HAS_WRITE_LOCK)
            except self.connection.dialect.loaded_dbapi.Error:
                if not self._driver_connection.closed:  # A lost transaction has nothing left to commit.
                    raise
        return bool(self._answer)

    def _select(self, query: str) -> bool:
        with self._driver_connection.cursor() as cursor:
            cursor.execute(query)
            return bool(cursor.rowcount)

    def _is_postgresql(self) -> bool:
        return self._driver in ("psycopg", "psycopg2")

    def _status(self) -> int:
        return int(self._driver_connection.info.transaction_status)

    def _count(self) -> int:
        if self._driver == "sqlite3" and not self.connection.invalidated:
            return int(self._driver_connection.total_changes)
        return self._writing_statements


class Assignments:
    """Tells whether a session's objects have new values. `session.dirty` also has those that were given their old ones.

    A loop can assign to thousands of objects, and ask after each. So an object is compared again only if it holds other
    values than at its last comparison.
    """

    def __init__(self) -> None:
        self._unchanged: dict[int, list[object]] = {}

    def have_changes(self, session: Any) -> bool:
        state_of = import_module("sqlalchemy.orm.attributes").instance_state
        for each in session.dirty:
            old_values = state_of(each).committed_state
            values = [each, *vars(each).values(), *old_values.values()]
            known = self._unchanged.get(id(each), ())
            if len(known) == len(values) and all(map(operator.is_, known, values, strict=True)):
                continue
            if session.is_modified(each):
                return True
            if not any(isinstance(value, list | set | dict) for value in old_values.values()):  # These change in place.
                self._unchanged[id(each)] = values
        return False
