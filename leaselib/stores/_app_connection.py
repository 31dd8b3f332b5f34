"""Access the driver's connection behind an application's Django or SQLAlchemy connection.

An application passes its own connection, as in `put_job(connection=...)`, to make a write part of its transaction.
"""

import inspect
from typing import Any

from leaselib.errors import ConfigurationError


def unwrap[T](connection: Any, driver_type: type[T], driver_name: str) -> T:
    """Return the driver's connection, which Django wraps once and SQLAlchemy twice, or raise ConfigurationError."""
    _refuse_asynchronous(connection)
    if hasattr(connection, "close_if_health_check_failed") and hasattr(connection, "ensure_connection"):
        # Do what Django does before a query: replace a connection that has died, and connect on first use.
        connection.close_if_health_check_failed()
        connection.ensure_connection()
    elif getattr(connection, "connection", connection) is None:
        # In case Django drops these undocumented methods, connect in the documented way, by opening a cursor.
        # This is the second choice, because a third-party backend may send a query for each new cursor.
        connection.cursor().close()
    inner = getattr(connection, "connection", connection)
    driver_connection = getattr(inner, "driver_connection", inner)
    _refuse_asynchronous(driver_connection)  # SQLAlchemy's run_sync() only hides an asynchronous driver.
    if not isinstance(driver_connection, driver_type):
        raise ConfigurationError(
            f"Expected a {driver_type.__module__}.Connection, or a Django or SQLAlchemy connection that uses "
            f"{driver_name}, got {type(connection).__module__}.{type(connection).__qualname__}. "
            "For a SQLAlchemy Session, pass session.connection()."
        )
    return driver_connection


def _refuse_asynchronous(connection: object) -> None:
    if inspect.iscoroutinefunction(getattr(connection, "close", None)):
        raise ConfigurationError(
            f"{type(connection).__module__}.{type(connection).__qualname__} is asynchronous, and leaselib can join "
            "only the transaction of a synchronous connection. Use one in a thread, with asyncio.to_thread(). To put "
            "a job, you can also omit connection= and make the call after your commit."
        )


def is_idle_sqlalchemy_connection(connection: Any) -> bool:
    """Return whether this is a SQLAlchemy connection that has not begun a transaction, and so would not commit."""
    return callable(getattr(connection, "in_transaction", None)) and not connection.in_transaction()


def is_in_sqlalchemy_transaction(connection: Any) -> bool:
    """Return whether this is a SQLAlchemy connection that has begun a transaction. Its driver may not have done so."""
    return callable(getattr(connection, "in_transaction", None)) and connection.in_transaction()


def autobegin(connection: Any) -> None:
    """Begin a SQLAlchemy connection's transaction, as its own first statement would."""
    if is_idle_sqlalchemy_connection(connection):
        connection.begin()
