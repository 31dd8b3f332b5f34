"""The SQLite store.

The lease rules run in Python (`_leases.rules`), inside a transaction. A batch of requests passes through these modules:

    _store          the public class, with its settings (`_config`)
    _connection     takes the write lock (`_locking`), runs the batch in one transaction, and translates `_errors`
    stores._table   applies the rules to each request, as it does for the memory store
    _table          reads and writes the rows (`_queries`, `_codec`)

`_file` opens the database, `_filesystem` detects unsafe locations, and `_schema` creates the tables. `_handle` keeps a
forked child from inheriting the open file. `_transactions` uses the application's own connection, `_reindex` rebuilds
the job indexes, and `_diagnostics` checks the file.

An application may copy the file, as for a backup. On Linux, `_pins` keeps that from corrupting the database. If the
application also has tables in the file, `_checkpointer` moves recent commits into the file, so that a copy usually has
them.
"""

from leaselib.stores.sqlite._store import SQLiteStore

__all__ = ["SQLiteStore"]
