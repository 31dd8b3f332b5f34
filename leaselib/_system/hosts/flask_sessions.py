"""Give Flask-SQLAlchemy's `db.session` commit callbacks like Django's, so that stored jobs can follow it.

A session has a transaction open after any read, as in the usual `commit()` and `enqueue(user.id)`. So a session is
followed only if it has *changes*, or is inside `begin()`. Its callbacks then share the fate of its rows: a commit calls
them, and any other end of the transaction discards them.
"""

import atexit
import os
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import cache, partial
from importlib import import_module
from typing import Any, NamedTuple
from weakref import WeakSet

from leaselib._system.hosts.commit_callbacks import ROLLED_BACK, Callback, Committing, Database, Observer
from leaselib._system.hosts.internals import best_effort
from leaselib._system.hosts.sqlalchemy_writes import Assignments, Writes, describe_database
from leaselib._util.logs import get_logger
from leaselib.errors import LeaselibError

_FOLLOWING = ("Flask-SQLAlchemy or SQLAlchemy", "let the changes of jobs wait for the commit")
_KEY = "leaselib.transaction"  # A key of `session.info`.
_WITHDRAWN = "%s of db.session has withdrawn %s. To keep such a call, commit or roll back before it."
_FAILED_COMMIT = "A failed commit of db.session has withdrawn %s, together with its rows."
_NEVER_COMMITTED = (
    "db.session had changes, but has ended with neither a commit nor a rollback. That has withdrawn %s. To keep the "
    "rows and the jobs, call db.session.commit(). To discard the rows, call db.session.rollback(): before the call to "
    "keep its job, or after it to withdraw the job on purpose."
)

_log = get_logger("leaselib.scheduler")

Commits = dict[tuple[Any, object], bool]
"""Whether changes remain unsaved, by the session and the transaction that have begun to flush or commit."""
_commits: ContextVar[Commits | None] = ContextVar("leaselib.commits", default=None)


class _Entry(NamedTuple):
    """A callback, with the savepoints that were open when it was added."""

    savepoints: tuple[object, ...]
    callback: Callback


class SessionTransaction:
    """The outermost transaction of a session. It implements `commit_callbacks.Transaction`."""

    name = "db.session"
    savepoint_count = 0
    _observer: Observer

    def __init__(self, scope: Any) -> None:
        self._is_explicit = scope.origin.name != "AUTOBEGIN"
        self._entries: list[_Entry] = []
        self._process_id = os.getpid()
        self._writes: dict[Any, Writes] = {}
        self._savepoints: dict[object, dict[Writes, int]] = {}  # The pending writes at the start of each open one.
        self._assignments = Assignments()
        self._is_committing = False
        self._is_decided = False

    @property
    def entries(self) -> list[_Entry]:
        # A forked child leaves the inherited callbacks to its parent.
        return self._entries if self._process_id == os.getpid() else []

    def connections(self) -> list[tuple[Database, Any]]:
        return [(describe_database(connection.engine), connection) for connection in self._writes]

    def has_connection(self, connection: Any) -> bool:
        """Return whether this transaction will commit what is written on a connection."""
        return any(connection is each for each in self._writes)

    def on_commit(self, callback: Callback, observer: Observer) -> None:
        self._entries.append(_Entry(tuple(self._savepoints), callback))
        self._observer = observer
        _with_callbacks.add(self)

    def is_followed(self, session: Any, has_store: Callable[[Database], bool] | None) -> bool:
        """Return whether a job's change must wait for the commit."""
        if self._is_decided or self._process_id != os.getpid():
            return False
        if self._is_explicit or self._savepoints or self.has_changes(session):
            return True
        # While the session has the write lock of the store's SQLite file, nothing else can write to the store.
        return has_store is not None and any(each.holds_sqlite_lock(has_store) for each in self._writes.values())

    def has_changes(self, session: Any) -> bool:
        """Return whether a commit would save rows or jobs."""
        if self._entries or session.new or session.deleted:
            return True
        return self._assignments.have_changes(session) or any(each.exist() for each in self._writes.values())

    # The events of the session and of its connections

    def watch_connection(self, connection: Any) -> Writes:
        if connection not in self._writes:
            self._writes[connection] = Writes(connection)
            self._for_each_listener(connection, import_module("sqlalchemy.event").listen)
        return self._writes[connection]

    def _for_each_listener(self, connection: Any, function: Callable[..., None]) -> None:
        function(connection, "after_cursor_execute", self._writes[connection].note_statement)
        function(connection, "commit", self._make_last_write)

    def begin_savepoint(self, savepoint: Any) -> None:
        # `begin_nested()` calls `begin()` if there is no transaction. That is no block of the application.
        if not self._writes and getattr(savepoint.session, "_trans_context_manager", None) is None:
            self._is_explicit = False
        self._savepoints[savepoint] = {}
        self.savepoint_count += 1

    def note_savepoint_on(self, savepoint: object, writes: Writes) -> None:
        self._savepoints.get(savepoint, {}).setdefault(writes, writes.pending())

    def end_savepoint(self, savepoint: object) -> None:
        self._savepoints.pop(savepoint, None)

    def roll_back(self, savepoint: object | None) -> None:
        for writes, pending in self._savepoints.get(savepoint, {}).items():
            writes.roll_back_to(pending)
        self._is_decided = self._is_decided or savepoint is None
        self._discard(partial(_log.warning, _WITHDRAWN, "A rollback"), savepoint)

    def _make_last_write(self, connection: Any) -> None:
        """Let the observer write just before the connection's COMMIT, which follows every flush and listener."""
        self._is_committing = True
        if not self.entries:
            return
        committing = Committing(connection.connection.driver_connection)
        if committing.is_aborted:
            self._discard(partial(_log.warning, _WITHDRAWN, "A failed statement"))
        # A session commits its databases one after another, so a job must not be committed ahead of another's rows.
        if not self.entries or any(each.exist() for each in self._writes.values() if each.connection is not connection):
            return
        database, driver_error = describe_database(connection.engine), connection.dialect.loaded_dbapi.Error
        try:
            self._observer.before_commit(self, database, committing)
        except BaseException as error:
            connection.invalidate()  # This rolls back. After a failed commit, SQLAlchemy would assume that it is done.
            # Raise what a failed commit raises. A StoreError would mean that the rows are committed.
            errors = import_module("sqlalchemy.exc")
            if isinstance(error, driver_error):
                raise errors.DBAPIError.instance(None, None, error, driver_error, dialect=connection.dialect) from error
            if isinstance(error, LeaselibError):
                raise errors.OperationalError(None, None, Exception(f"{ROLLED_BACK} {error}")) from error
            raise

    def note_commit(self) -> None:
        self._is_decided = True

    def end(self) -> None:
        for connection in self._writes:  # A session can be bound to a connection that outlives it.
            self._for_each_listener(connection, import_module("sqlalchemy.event").remove)
        if not self._is_decided:
            self.abandon()
        elif callbacks := [entry.callback for entry in self.entries]:
            self._entries = []
            with self._observer.around_commit(callbacks):
                for callback in callbacks:
                    callback()

    def abandon(self) -> None:
        """Discard the callbacks of a transaction that was neither committed nor rolled back."""
        if self._is_committing:  # The database has refused the commit, as for a deferred constraint.
            self._discard(partial(_log.warning, _FAILED_COMMIT))
        else:
            self._discard(partial(_log.error, _NEVER_COMMITTED))

    def _discard(self, log: Callable[[str], None], savepoint: object | None = None) -> None:
        """Discard the callbacks of a savepoint, or else all. Those of a savepoint are the last ones in the list."""
        entries = self.entries
        count = len(entries) if savepoint is not None else 0
        while count and savepoint in entries[count - 1].savepoints:
            count -= 1
        if discarded := entries[count:]:
            self._entries = entries[:count]
            self._observer.after_discard([entry.callback for entry in discarded], log)


_with_callbacks: WeakSet[SessionTransaction] = WeakSet()


def _abandon_at_exit() -> None:
    """Log the changes of an application context that is never popped, as in a script."""
    for transaction in list(_with_callbacks):
        transaction.abandon()


def watch() -> bool:
    """Begin to watch the sessions if the application has imported Flask-SQLAlchemy. Return whether they are watched."""
    # Look for the class, because another thread may still be importing the package.
    return hasattr(sys.modules.get("flask_sqlalchemy"), "SQLAlchemy") and _listen()


def watch_any_session() -> None:
    """Begin to watch the sessions even if the Flask application uses plain SQLAlchemy, for `recording_commits`."""
    if hasattr(sys.modules.get("sqlalchemy.orm"), "Session"):
        _listen()


@contextmanager
def recording_commits() -> Iterator[Commits]:
    """Record the flushes and commits of all sessions in the block."""
    watch_any_session()
    commits: Commits = {}
    with _commits.set(commits):
        yield commits


def current() -> SessionTransaction | None:
    """Return the open transaction of `db.session`, if any. This creates no session."""
    session = _current_session()
    return None if session is None else _transaction_of(session)


def followed(has_store: Callable[[Database], bool] | None = None) -> SessionTransaction | None:
    """Return the open transaction of `db.session`, if a job's change must wait for its commit.

    `has_store` tells whether the job's store is in a database.
    """
    if (session := _current_session()) is not None:
        with best_effort(*_FOLLOWING):
            transaction = _transaction_of(session)
            return transaction if transaction.is_followed(session, has_store) else None
    return None


def enter_savepoints(connection: Any) -> None:
    """Make sure that the rollback of an open `begin_nested()` undoes a write on one of the session's connections.

    SQLAlchemy sends SAVEPOINT only when the session next asks for that connection.
    """
    session = None if connection is None else _current_session()
    if session is None or (savepoint := session.get_nested_transaction()) is None:
        return
    if savepoint.is_active and _transaction_of(session).has_connection(connection):  # It is inactive in its rollback.
        session.connection(bind_arguments={"bind": connection.engine})


def databases() -> dict[str, Database]:
    """Return the databases of the current application's Flask-SQLAlchemy by their bind keys. The default has ""."""
    db = _current_extension()
    return {} if db is None else {key or "": describe_database(each.engine) for key, each in db.engines.items()}


def commit_mode() -> str:
    """Return how `db.session` commits on PostgreSQL: `two-phase`, `autocommit`, or its isolation level."""
    db: Any = _current_extension()
    if db.session().twophase:
        return "two-phase"
    with db.engine.connect() as connection:
        return "autocommit" if connection.connection.autocommit else str(connection.get_isolation_level()).lower()


def _current_extension() -> Any | None:
    if not watch() or not (flask := sys.modules["flask"]).has_app_context():
        return None
    return flask.current_app.extensions.get("sqlalchemy")


def _current_session() -> Any | None:
    """Return `db.session` if it has a transaction."""
    scoped: Any = getattr(_current_extension(), "session", None)
    session = scoped() if hasattr(scoped, "registry") and scoped.registry.has() else None  # Tests replace it.
    is_real = session is not None and isinstance(session, sys.modules["sqlalchemy.orm"].Session)
    return session if session is not None and is_real and session.in_transaction() else None


def _transaction_of(session: Any) -> SessionTransaction:
    transaction: SessionTransaction | None = session.info.get(_KEY)
    if transaction is None:  # It began before `watch`.
        transaction = session.info[_KEY] = SessionTransaction(session.get_transaction())
        if savepoint := session.get_nested_transaction():
            transaction.begin_savepoint(savepoint)
        with best_effort(*_FOLLOWING):
            # The public `connections` needs SQLAlchemy 2.1.7.
            for connection, *_ in session.get_transaction()._connections.values():
                transaction.watch_connection(connection).allow_for_earlier_writes()
    return transaction


@cache
def _listen() -> bool:
    with best_effort(*_FOLLOWING):
        # Listen to all sessions, because tests replace `db.session` with one of another class.
        listen = partial(import_module("sqlalchemy.event").listen, import_module("sqlalchemy.orm").Session)
        import_module("flask")
        listen("after_transaction_create", _on_transaction_create)
        listen("after_begin", _on_begin, insert=True)  # Precede the statements of other listeners.
        listen("before_flush", _on_saving, insert=True)
        listen("before_commit", _on_saving, insert=True)
        listen("after_rollback", _on_rollback)
        listen("after_commit", _on_commit, insert=True)  # An earlier listener that raises would skip this one.
        listen("after_transaction_end", _on_transaction_end)
        atexit.register(_abandon_at_exit)
        return True
    return False


@best_effort(*_FOLLOWING)
def _on_transaction_create(session: Any, scope: Any) -> None:
    if scope.parent is None:
        session.info[_KEY] = SessionTransaction(scope)
    elif scope.nested and _KEY in session.info:
        session.info[_KEY].begin_savepoint(scope)


@best_effort(*_FOLLOWING)
def _on_begin(session: Any, scope: Any, connection: Any) -> None:
    if (transaction := session.info.get(_KEY)) is not None:
        writes = transaction.watch_connection(connection)
        if scope.nested:
            transaction.note_savepoint_on(scope, writes)


@best_effort(*_FOLLOWING)
def _on_saving(session: Any, *_rest: object) -> None:
    if (commits := _commits.get()) is not None and session.in_transaction():
        commits[session, session.get_transaction()] = _transaction_of(session).has_changes(session)


def _on_rollback(session: Any) -> None:
    if (transaction := session.info.get(_KEY)) is not None:
        transaction.roll_back(session.get_nested_transaction())


def _on_commit(session: Any) -> None:
    """Only take note. An error of a callback would break the session here, so `end` calls them."""
    if not session.in_nested_transaction() and _KEY in session.info:
        session.info[_KEY].note_commit()
        if (commits := _commits.get()) is not None:
            commits[session, session.get_transaction()] = False


def _on_transaction_end(session: Any, scope: Any) -> None:
    if (transaction := session.info.get(_KEY)) is None:
        return
    if scope.parent is None:
        del session.info[_KEY]
        transaction.end()
    else:
        transaction.end_savepoint(scope)
