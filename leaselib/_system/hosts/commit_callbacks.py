"""What Django and Flask-SQLAlchemy each provide of an open transaction, so that stored jobs can follow it."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from typing import Any, NamedTuple, Protocol

ROLLED_BACK = "The transaction has been rolled back, because its jobs could not be stored."
_IN_ERROR = 3  # A status of libpq.


class Callback(ABC):
    """A commit callback of leaselib, as opposed to one of the application."""

    @abstractmethod
    def __call__(self) -> None:
        """Follow the commit."""


class Database(NamedTuple):
    """One of the application's databases, as its settings describe it. A store compares that with its own URL.

    Attributes:
        driver: `sqlite3`, `psycopg` or `psycopg2`. No store can write through another driver.
        parameters: What the driver connects to. For SQLite, that is `path`. Otherwise, these are libpq's parameters,
            and `role` if the connections assume one.
    """

    driver: str
    parameters: Mapping[str, Any]


class Committing(NamedTuple):
    """The driver's connection of a transaction that is about to commit. Any error rolls that transaction back."""

    connection: Any

    @property
    def is_aborted(self) -> bool:
        """Whether a statement has failed on PostgreSQL. Its COMMIT then rolls back, and reports no error."""
        return getattr(getattr(self.connection, "info", None), "transaction_status", None) == _IN_ERROR


class Observer(NamedTuple):
    """Is told how a transaction ends for its callbacks, which may include those of the application.

    Attributes:
        before_commit: Receives the transaction when it has made all its own writes, and the driver's connection.
        around_commit: Surrounds the calls of the callbacks that no rollback has discarded.
        after_discard: Receives the callbacks that will never be called, and a function that logs the changes lost.
    """

    before_commit: Callable[[Transaction, Database, Committing], None]
    around_commit: Callable[[list[Any]], AbstractContextManager[None]]
    after_discard: Callable[[list[Any], Callable[[str], None]], None]


class Transaction(Protocol):
    """An open transaction of this thread."""

    @property
    def name(self) -> str:
        """Tells a thread's transactions apart."""

    @property
    def entries(self) -> list[Any]:
        """A tuple for each callback: its open savepoints, and the callback. A commit or rollback replaces the list."""

    @property
    def savepoint_count(self) -> object:
        """A value that changes whenever a savepoint is created."""

    def connections(self) -> list[tuple[Database, Any]]:
        """Return the connections on which it has begun, as `connection=` takes them, each with its database."""

    def on_commit(self, callback: Callback, observer: Observer) -> None:
        """Call a function after the commit."""
