"""The PostgreSQL store.

The lease rules run on the server (`sql/functions/`). A batch of requests passes through these modules:

    _store        the public class, with its settings (`_config`)
    _connection   sends the batch as JSON (`_codec`), resends requests that met a lock, and translates `_errors`
    _session      runs a query within a deadline, on a connection that `_connector` has opened

On the server, `70_batch.sql` passes each request to its function. A claim goes to `33_claim.sql`, which calls the steps
in files 30 to 32: load, decide and apply. Heartbeat, finish and release are in `40_leases.sql`.

`_schema` assembles the SQL and explains how to change it, and `_setup` applies it. `_transactions` uses the
application's own connection, and `_reindex` rebuilds the job indexes. `_diagnostics` checks the server's settings, and
`_access` checks the privileges.

This package can be imported without psycopg.
"""

from leaselib.stores.postgres._schema import VERSION, grants_sql, schema_sql
from leaselib.stores.postgres._store import PostgresStore

__all__ = ["VERSION", "PostgresStore", "grants_sql", "schema_sql"]
