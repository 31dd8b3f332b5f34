"""Keep the store's tables out of the migrations that Alembic generates.

Alembic drops each table that has no model. Its `include_name` and `include_object` filters belong to the project's
`env.py`, so this module registers a comparison function, the hook for extensions, which removes those operations.
"""

import functools
import logging
import re
from collections import Counter
from typing import Any

from leaselib._system.hosts.internals import best_effort
from leaselib._system.hosts.stack import loaded_module

SQLITE_PREFIX = "leaselib_"
POSTGRES_TABLES = frozenset({"board", "job_indexes", "jobs", "namespaces", "run_inputs", "runs", "schema_version"})


def protect_tables() -> None:
    """Protect the tables of all stores, without being the first to import Alembic or Flask. Repeated calls are cheap.

    Under the `alembic` command, Alembic is already imported when the application loads, so register at once. Under
    `flask db`, it may be imported after leaselib, so try again whenever Flask pushes an application context.
    """
    _register_if_loaded()
    if signal := getattr(loaded_module("flask"), "appcontext_pushed", None):
        signal.connect(_register_if_loaded, weak=False)  # A weak reference's cleanup can raise at exit.


def _register_if_loaded(_app: object = None, **_extra: object) -> None:
    autogenerate = loaded_module("alembic.autogenerate")
    # Another thread may still be importing the module, so look for an attribute that the import defines. The test of
    # `renderers` is for a version of Alembic without `comparators`: `_register` must then still run, to log a warning.
    if hasattr(autogenerate, "comparators") or hasattr(autogenerate, "renderers"):
        _register()


@functools.cache
@best_effort("Alembic", "keep its tables out of generated migrations")
def _register() -> None:
    from alembic import util
    from alembic.autogenerate import comparators

    # `_keep_tables` must run after Alembic's own comparison functions, whose operations it removes. Before Alembic
    # 1.18, that needs no priority, because the functions run in the order of their registration.
    order: dict[str, Any] = {"priority": util.DispatchPriority.LAST} if hasattr(util, "DispatchPriority") else {}
    comparators.dispatch_for("schema", **order)(_keep_tables)
    for logger in ("compare", "compare.tables", "compare.constraints"):
        logging.getLogger(f"alembic.autogenerate.{logger}").addFilter(_is_accurate)


def _is_accurate(record: logging.LogRecord) -> bool:
    """Drop Alembic's log line about removing a SQLite store's table or index, because `_keep_tables` cancels that."""
    return re.match(rf"Detected removed (table|index) '{SQLITE_PREFIX}", record.getMessage()) is None


def _keep_tables(context: Any, upgrade: Any, _schemas: object) -> Any:
    """Remove the operations that drop the store's tables and their indexes."""
    from alembic.operations.ops import DropTableOp

    def table_of(operation: object) -> tuple[str, str]:
        schema = getattr(operation, "schema", None) or context.dialect.default_schema_name
        return schema, getattr(operation, "table_name", "")

    dropped = []
    for operation in upgrade.ops:
        if isinstance(operation, DropTableOp):
            dropped.append(table_of(operation))
    kept = _store_tables(dropped)
    upgrade.ops[:] = [operation for operation in upgrade.ops if table_of(operation) not in kept]
    if kept:
        names = ", ".join(sorted(name for _, name in kept))
        # Use Alembic's logger, because the project's `env.py` usually disables all others.
        logging.getLogger("alembic.autogenerate").info("Keeping leaselib's tables and their indexes: %s", names)


def _store_tables(tables: list[tuple[str, str]]) -> list[tuple[str, str]]:
    """Select the tables of stores from pairs of a schema and a name.

    This process may not know the store's URL, so any schema with most of a store's tables counts as that of a store.
    """
    known_tables_by_schema = Counter(schema for schema, name in tables if name in POSTGRES_TABLES)
    selected = []
    for schema, name in tables:
        if name.startswith(SQLITE_PREFIX):
            selected.append((schema, name))
        elif name in POSTGRES_TABLES:  # An application may have tables of the same names, such as `jobs`.
            has_most_tables = known_tables_by_schema[schema] > len(POSTGRES_TABLES) / 2
            if schema == "leaselib" or has_most_tables:
                selected.append((schema, name))
    return selected
