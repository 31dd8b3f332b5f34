"""The statements that are particular to a transaction's last write. The connection is psycopg's or psycopg2's."""

import sys
from collections.abc import Collection, Sequence
from typing import Any

import psycopg
from psycopg import sql

from leaselib.stores.postgres._config import PostgresConfig

_SERIALIZATION_FAILURE = "40001"

# Every transaction locks its jobs after its own rows, and in the order of their names, so two cannot deadlock here.
# Deferred foreign keys lock rows too, so they are checked first. If that check fails, it is undone and left to COMMIT,
# which can still succeed: a deferred trigger may insert a child before its parent only while constraints are deferred.
#
# A job without a row is locked by inserting one. Others wait for that insertion even if the row is deleted again.
# The INSERT also fails if a row is newer than the snapshot of a transaction at REPEATABLE READ.
#
# At SERIALIZABLE, nothing is locked. Reading jobs there would make unrelated transactions fail, because PostgreSQL
# tracks reads by the page of an index.
_LOCK = sql.SQL("""
    DO 'BEGIN SET CONSTRAINTS ALL IMMEDIATE; EXCEPTION WHEN OTHERS THEN NULL; END';
    SELECT pg_catalog.set_config('lock_timeout', {timeout_ms}, true)
    WHERE pg_catalog.current_setting('lock_timeout') = '0';
    SAVEPOINT leaselib_lock;
    INSERT INTO {schema}.jobs AS j (namespace, job, fence, kept)
    SELECT {namespace}, name, 0, 0 FROM pg_catalog.unnest({names}::text[]) name
    WHERE {can_lock} ORDER BY name COLLATE "C"
    ON CONFLICT (namespace, job) DO UPDATE SET kept = j.kept WHERE false;
    DELETE FROM {schema}.jobs j
    WHERE {can_lock} AND j.namespace = {namespace} AND j.job = ANY ({names}::text[])
        AND j.notes = '{{}}' AND j.fence = 0 AND j.kept = 0 AND j.floor_ms IS NULL;
    RELEASE leaselib_lock;
    SELECT WHERE {can_lock}
""")
_CAN_LOCK = sql.SQL("pg_catalog.current_setting('transaction_isolation') <> 'serializable'")
_UNDO_LOCK = "ROLLBACK TO leaselib_lock; RELEASE leaselib_lock"


def lock_jobs(config: PostgresConfig, connection: Any, names: Collection[str], timeout: float) -> bool:
    """Lock jobs in one round trip. Return False without a transaction, or if its isolation level stands in the way."""
    if connection.autocommit and connection.info.transaction_status == psycopg.pq.TransactionStatus.IDLE:
        return False
    statements = _LOCK.format(
        schema=sql.Identifier(config.schema),
        namespace=config.namespace,
        names=list(names),
        can_lock=_CAN_LOCK,
        timeout_ms=str(max(1, round(min(timeout, 86_400) * 1000))),
    )
    try:
        return _execute_script(connection, statements.as_string()) > 0
    except Exception as error:
        if getattr(getattr(error, "diag", None), "sqlstate", None) != _SERIALIZATION_FAILURE:
            raise
        _execute_script(connection, _UNDO_LOCK)
        return False


def _execute_script(connection: Any, statements: str) -> int:
    """Return how many rows the last statement has."""
    if isinstance(connection, psycopg.Connection):
        with psycopg.Cursor(connection) as cursor:
            return cursor.execute(statements.encode(), prepare=False).set_result(-1).rowcount
    with _psycopg2_cursor(connection) as cursor:
        cursor.execute(statements)
        return int(cursor.rowcount)


def execute_on_psycopg2(
    connection: Any, statement: str, arguments: Sequence[object], *, hides_last: bool
) -> list[tuple[Any, ...]]:
    """Execute a statement whose last argument is JSON, and return its rows.

    psycopg2 puts the arguments into the statement's text, which the server logs after a failure. So with `hides_last`,
    that argument travels ahead, in a setting that lasts for the transaction.
    """
    with _psycopg2_cursor(connection) as cursor:
        if hides_last and not connection.autocommit:
            cursor.execute("SELECT pg_catalog.set_config('leaselib.requests', %s, true) IS NULL", arguments[-1:])
            before, _, after = statement.rpartition("%s")
            statement = f"{before}pg_catalog.current_setting('leaselib.requests')::jsonb{after}"
            arguments = arguments[:-1]
        cursor.execute(statement, arguments)
        return list(cursor.fetchall())


def _psycopg2_cursor(connection: Any) -> Any:
    """Return a cursor whose rows are tuples, whatever the application's cursor factory is."""
    return connection.cursor(cursor_factory=sys.modules["psycopg2.extensions"].cursor)
