"""The PostgreSQL store. This package can be imported without psycopg."""

from leaselib.stores.postgres._schema import VERSION, grants_sql, schema_sql
from leaselib.stores.postgres._store import PostgresStore

__all__ = ["VERSION", "PostgresStore", "grants_sql", "schema_sql"]
