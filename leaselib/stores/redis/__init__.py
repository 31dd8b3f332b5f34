"""The Redis and Valkey store.

The lease rules run on the server as one Lua script (`lua/`). A batch of requests passes through these modules:

    _connection   turns requests into script operations (`_codec`) and results into responses
    _executor     groups the operations into script calls (`_script`)
    _transport    sends each call to its node and follows redirects

The script keeps the job indexes too. `_indexes` searches, repairs and rebuilds them.
`_reclaim` makes room on a full server. `_hints` tells dedicated workers about new jobs.

`leaselib check` reads the settings (`_diagnostics`, `_permissions`), looks for jobs that the indexes lack
(`_indexes.other_scheme`), and runs a job (`_trial`).

redis-py is not imported until a store is created.
"""

from leaselib.stores.redis._store import RedisStore

__all__ = ["RedisStore"]
