"""Report the commits and rollbacks of a Django connection to an `Observer`.

Django has a hook only for the time after a commit, so this module wraps methods of the connection object.
"""

from collections.abc import Callable
from functools import partial
from importlib import import_module
from typing import Any

from leaselib._system.hosts.commit_callbacks import ROLLED_BACK, Callback, Committing, Observer, Transaction
from leaselib._system.hosts.internals import best_effort
from leaselib._util.logs import get_logger
from leaselib.errors import LeaselibError

_log = get_logger("leaselib.scheduler")


class Endings:
    """The wrappers of one connection. Each takes the original method as its first argument."""

    def __init__(
        self, connection: Any, transaction: Transaction, observer: Observer, is_open: Callable[[], bool]
    ) -> None:
        self._connection = connection
        self._transaction = transaction
        self._observer = observer
        self._is_open = is_open
        self._earlier_callbacks: dict[str, int] = {}  # How many callbacks precede each open savepoint.
        rollbacks = "notice the changes of jobs that a rollback withdraws"
        self._wrap("commit", self._commit, "store jobs together with the rows of their transaction")
        self._wrap("rollback", self._rollback, rollbacks)
        self._wrap("close", self._close, rollbacks)
        self._sees_savepoints = self._wrap("savepoint", self._savepoint, rollbacks)
        self._wrap("savepoint_commit", self._savepoint_commit, rollbacks)
        self._wrap("savepoint_rollback", self._savepoint_rollback, rollbacks)
        self._wrap(
            "run_and_clear_commit_hooks",
            self._run_callbacks,
            "write the changes of a transaction together, and after a callback has raised",
        )

    def _wrap(self, method: str, wrapper: Callable[..., Any], purpose: str) -> bool:
        with best_effort("Django", purpose):
            setattr(self._connection, method, partial(wrapper, getattr(self._connection, method)))
            return True
        return False

    def _commit(self, commit: Callable[[], None]) -> None:
        if self._transaction.entries and not self._is_open():  # Inside `atomic()`, Django refuses the commit.
            try:
                self._make_last_write()
            except BaseException as error:
                # `atomic()` rolls back by itself only after a DatabaseError. It would commit after any other.
                if not isinstance(error, import_module("django.db").DatabaseError):
                    self._connection.rollback()
                raise
        self._earlier_callbacks.clear()
        commit()

    def _make_last_write(self) -> None:
        """Raise only the errors of `django.db`, as a failed commit does. A StoreError means that rows are committed."""
        try:
            with self._connection.wrap_database_errors:
                for database, connection in self._transaction.connections():
                    inner = connection.connection  # A backend with SQLAlchemy's pool has a proxy here.
                    if (committing := Committing(getattr(inner, "driver_connection", inner))).is_aborted:
                        self._report(self._remove_callbacks(0), "The failure of a statement in", _log.warning)
                    else:
                        self._observer.before_commit(self._transaction, database, committing)
        except LeaselibError as error:
            raise import_module("django.db").OperationalError(f"{ROLLED_BACK} {error}") from error

    def _run_callbacks(self, run: Callable[[], None]) -> None:
        """Read the callbacks first, because Django empties its list before it calls them."""
        entries = [] if self._is_open() else self._transaction.entries  # Some tests call this method by hand.
        with self._observer.around_commit([entry[1] for entry in entries]):
            run()

    def _rollback(self, roll_back: Callable[[], None]) -> None:
        before = self._transaction.entries
        self._earlier_callbacks.clear()
        try:
            roll_back()
        finally:  # If the connection is lost, its transaction is gone too.
            if not self._is_open():
                self._report(before)

    def _close(self, close: Callable[[], None]) -> None:
        before = self._transaction.entries
        try:
            close()
        finally:
            if before and not self._transaction.entries:
                self._report(before, "Closing the connection to", _log.warning)

    def _savepoint(self, create: Callable[[], str]) -> str:
        savepoint = create()
        self._earlier_callbacks[savepoint] = len(self._transaction.entries)
        return savepoint

    def _savepoint_commit(self, release: Callable[[str], None], savepoint: str) -> None:
        release(savepoint)
        self._earlier_callbacks.pop(savepoint, None)

    def _savepoint_rollback(self, roll_back: Callable[[str], None], savepoint: str) -> None:
        """Discard our callbacks since the savepoint. Django does so only if it is the savepoint of an `atomic()`."""
        before = self._transaction.entries
        roll_back(savepoint)
        # An unknown savepoint is older than our first callback.
        count = self._earlier_callbacks.get(savepoint, 0) if self._sees_savepoints else len(self._transaction.entries)
        self._remove_callbacks(count)
        self._report(before[count:])

    def _remove_callbacks(self, start: int) -> list[Any]:
        """Remove our callbacks from a position of Django's list onwards, and return the entries that were there."""
        entries = self._transaction.entries
        later = entries[start:]
        entries[start:] = [entry for entry in later if not isinstance(entry[1], Callback)]
        return later

    def _report(self, discarded: list[Any], cause: str = "A rollback of", log: Callable[..., None] = _log.info) -> None:
        log_changes = partial(log, "%s database %r has withdrawn %s.", cause, self._transaction.name)
        self._observer.after_discard([entry[1] for entry in discarded], log_changes)
