"""Confirm or finish a run on the caller's connection. This module never commits or rolls back."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

import psycopg
from psycopg import pq, sql
from psycopg.rows import tuple_row

from leaselib.errors import ConfigurationError, StoreError
from leaselib.stores.postgres._config import PostgresConfig
from leaselib.stores.postgres._errors import INSUFFICIENT_PRIVILEGE, MISSING_OBJECT

CONFIRM = "confirm_8"
FINISH = "finish_in_transaction_8"

_CALL = sql.SQL(
    "SELECT {schema}.{function}(%s, {values}), (SELECT epoch FROM {schema}.namespaces WHERE namespace = %s)"
)


def call(
    config: PostgresConfig, connection: Any, function: str, arguments: Sequence[object], fetch_epoch: Callable[[], str]
) -> bool:
    """Call CONFIRM or FINISH and return whether the attempt holds its run.

    Args:
        config: The store's settings.
        connection: The caller's psycopg, Django or SQLAlchemy connection.
        function: The name of the SQL function.
        arguments: The function's arguments after the namespace.
        fetch_epoch: Reads the epoch through the store's own connection.

    Raises:
        ConfigurationError: The connection is unsupported, has no transaction, or belongs to another store.
        StoreError: The connection cannot access the schema.
        psycopg.Error: The caller's transaction failed and must be rolled back.
    """
    driver_connection = _unwrap(connection)
    _require_transaction(connection, driver_connection)
    holds_run, epoch = _execute(config, driver_connection, function, arguments)
    # In the wrong database, every run would appear to be lost.
    if not holds_run and epoch != fetch_epoch():
        info = driver_connection.info
        raise ConfigurationError(
            f"The connection uses database {info.dbname!r} at {info.host}:{info.port}, which belongs to another "
            f"store. Use a connection to {config.display_url}."
        )
    return bool(holds_run)


def _execute(
    config: PostgresConfig, connection: psycopg.Connection[Any], function: str, arguments: Sequence[object]
) -> tuple[Any, ...]:
    statement = _CALL.format(
        schema=sql.Identifier(config.schema),
        function=sql.Identifier(function),
        values=sql.SQL(", ").join(sql.Placeholder() for _ in arguments),
    )
    try:
        # Bypass the caller's cursor and row factories, and avoid prepared statements, which break some poolers.
        with psycopg.Cursor(connection, row_factory=tuple_row) as cursor:
            cursor.execute(statement, (config.namespace, *arguments, config.namespace), prepare=False)
            return cursor.fetchall()[0]
    except psycopg.Error as error:
        if error.sqlstate not in (*MISSING_OBJECT, INSUFFICIENT_PRIVILEGE):
            raise
        raise StoreError(
            f"The connection cannot call leaselib's functions in schema {config.schema!r} (SQLSTATE {error.sqlstate}). "
            "Connect to the store's own database, as a role with the grants from `leaselib schema URL --grant ROLE`."
        ) from error


def _unwrap(connection: Any) -> psycopg.Connection[Any]:
    """Return the psycopg connection, which Django wraps once and SQLAlchemy twice."""
    inner = getattr(connection, "connection", connection)
    inner = getattr(inner, "driver_connection", inner)
    if not isinstance(inner, psycopg.Connection):
        raise ConfigurationError(
            "Expected a psycopg.Connection, or a Django or SQLAlchemy connection that uses psycopg 3 "
            f"(postgresql+psycopg://), got {type(connection).__module__}.{type(connection).__qualname__}. "
            "For a SQLAlchemy Session, pass session.connection()."
        )
    return inner


def _require_transaction(connection: Any, driver_connection: psycopg.Connection[Any]) -> None:
    # SQLAlchemy commits only the transactions that it began itself.
    wrapper_is_idle = hasattr(connection, "in_transaction") and not connection.in_transaction()
    driver_is_idle = driver_connection.info.transaction_status == pq.TransactionStatus.IDLE
    if wrapper_is_idle or (driver_connection.autocommit and driver_is_idle):
        raise ConfigurationError(
            "The connection has no open transaction or is in autocommit mode, so it cannot protect the run. Use "
            "`with connection.transaction():` in psycopg or `with engine.begin() as connection:` in SQLAlchemy."
        )
