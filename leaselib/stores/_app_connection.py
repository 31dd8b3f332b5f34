"""Access the driver's connection behind an application's Django or SQLAlchemy connection."""

from __future__ import annotations

from typing import Any


def unwrap(connection: Any) -> object:
    """Return the driver's connection, which Django wraps once and SQLAlchemy twice."""
    if hasattr(connection, "ensure_connection"):
        connection.ensure_connection()  # Django connects on first use.
    inner = getattr(connection, "connection", connection)
    return getattr(inner, "driver_connection", inner)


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
