"""Keep the store's tables out of the migrations that Alembic generates.

Alembic drops each table that has no model. Its `include_name` and `include_object` filters belong to the project's
`env.py`, so this module registers a comparison function, the hook for extensions, which removes those operations.
"""

from __future__ import annotations

import functools
import logging
import re
from typing import Any

from leaselib import Store
from leaselib._process import detection

SQLITE_PREFIX = "leaselib_"
POSTGRES_TABLES = frozenset({"board", "job_indexes", "jobs", "namespaces", "run_inputs", "runs", "schema_version"})

_postgres_schemas = {"leaselib"}


def protect_tables(store: Store) -> None:
    """Protect a store's tables if this process has imported Alembic. Repeated calls are cheap."""
    if detection.loaded_module("alembic.autogenerate") is not None:
        _postgres_schemas.add(getattr(store, "schema", "leaselib"))
        _register()


@functools.cache
def _register() -> None:
    from alembic import util
    from alembic.autogenerate import comparators

    # Before Alembic 1.18, comparison functions run in the order of their registration.
    order: dict[str, Any] = {"priority": util.DispatchPriority.LAST} if hasattr(util, "DispatchPriority") else {}
    comparators.dispatch_for("schema", **order)(_keep_tables)
    for logger in ("compare", "compare.tables", "compare.constraints"):
        logging.getLogger(f"alembic.autogenerate.{logger}").addFilter(_is_accurate)


def _is_accurate(record: logging.LogRecord) -> bool:
    """Reject Alembic's announcement of a removal that `_keep_tables` is about to cancel."""
    return re.match(rf"Detected removed (table|index) '{SQLITE_PREFIX}", record.getMessage()) is None


def _keep_tables(context: Any, upgrade: Any, _schemas: object) -> Any:
    """Remove the operations that drop the store's tables and their indexes."""
    from alembic.operations.ops import DropTableOp

    def table_of(operation: object) -> tuple[str, str]:
        schema = getattr(operation, "schema", None) or context.dialect.default_schema_name
        return schema, getattr(operation, "table_name", "")

    dropped = [table_of(operation) for operation in upgrade.ops if isinstance(operation, DropTableOp)]
    kept = [table for table in dropped if _belongs_to_store(*table)]
    upgrade.ops[:] = [operation for operation in upgrade.ops if table_of(operation) not in kept]
    if kept:  # The project's `env.py` usually disables all loggers but Alembic's.
        names = ", ".join(sorted(name for _, name in kept))
        logging.getLogger("alembic.autogenerate").info("Keeping leaselib's tables and their indexes: %s", names)


def _belongs_to_store(schema: str, table: str) -> bool:
    return table.startswith(SQLITE_PREFIX) or (schema in _postgres_schemas and table in POSTGRES_TABLES)
