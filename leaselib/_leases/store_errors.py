"""Store errors that only leaselib itself tells apart."""

from leaselib.errors import StoreError


class RejectionError(StoreError):
    """A server refused a request because of its configuration, but another server may take its place.

    An example is a PostgreSQL proxy that rejects a connection. Stores raise this error with `transient=True`, so an
    instance retries as quickly as in an outage. But unlike other transient errors, it can make the health check report
    `store_misconfigured` if the store has never answered the instance.
    """
