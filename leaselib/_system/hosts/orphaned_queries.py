"""Make PostgreSQL end the statements of a job's process when that process is killed.

By default, the server notices a closed connection only when it has a result to send. A killed export's statement would
then run beside the next attempt, and commit too if it is outside a transaction.
"""

from importlib import import_module
from typing import Any

from leaselib._system.hosts.django.connections import uses_django
from leaselib._system.hosts.stack import loaded_module

_FIRST_VERSION = 140000
_STATEMENT = "SET client_connection_check_interval = '250ms'"


def end_queries_with_process() -> None:
    """Apply the setting to each connection that Django or SQLAlchemy has opened in this process, or will open."""
    if uses_django() and (db := loaded_module("django.db")):
        import_module("django.db.backends.signals").connection_created.connect(_on_django_connection)
        for connection in db.connections.all(initialized_only=True):
            _on_django_connection(connection)
    if sqlalchemy := loaded_module("sqlalchemy"):
        sqlalchemy.event.listen(sqlalchemy.pool.Pool, "checkout", _on_checkout)


def _on_django_connection(connection: Any, **_extra: object) -> None:
    _apply(connection.connection)


def _on_checkout(connection: Any, record: Any, _proxy: object) -> None:
    if __name__ not in record.info:
        record.info[__name__] = True
        _apply(connection)


def _apply(connection: Any) -> None:
    """Change a connection of psycopg or psycopg2 that is outside a transaction. Leave any other alone."""
    is_postgres = type(connection).__module__.partition(".")[0] in ("psycopg", "psycopg2")
    if not is_postgres or connection.info.server_version < _FIRST_VERSION or connection.info.transaction_status:
        return
    try:
        with connection.cursor() as cursor:
            cursor.execute(_STATEMENT)
        connection.commit()
    except connection.Error:  # A server on Windows refuses the setting, and the job must run all the same.
        connection.rollback()
