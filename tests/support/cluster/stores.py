"""Provide, audit and intercept the stores that cluster tests use."""

import functools
import secrets
from contextlib import closing, contextmanager

from leaselib import open_store
from tests.support.history import audit
from tests.support.servers import postgres_servers, redis_servers


@contextmanager
def _sqlite(folder):
    yield f"sqlite:///{folder / 'leases.db'}"


@contextmanager
def _redis(folder):
    yield _with_unique_namespace(redis_servers.session_url())


@contextmanager
def _postgres(folder):
    yield _with_unique_namespace(postgres_servers.session_url())


def _with_unique_namespace(url):
    separator = "&" if "?" in url else "?"
    return f"{url}{separator}namespace=cluster-{secrets.token_hex(8)}"


CLUSTER_STORES = {"sqlite": _sqlite, "redis": _redis, "postgres": _postgres}
"""Context managers, by `--stores` name, that take a directory and yield the URL of an unused store."""


def start_audit(url, *, own_server=False):
    """Start recording a store's changes. Return None for a server that other tests share."""
    if not (own_server or url.startswith("sqlite")):
        return None
    with closing(open_store(url)) as store:
        store.ping()  # This creates SQLite's tables.
    return audit.attach(url)


def all_runs(store):
    return [run for job in store.jobs() for run in store.runs(job, limit=100_000)]


def intercept_requests(store, interceptor):
    """Answer each request on the store's new connections with `interceptor(request, send)`.

    Calling `send()` forwards the request and returns the real response.
    """
    open_connection = store.open_connection
    store.open_connection = lambda: _InterceptedConnection(open_connection(), interceptor)


class _InterceptedConnection:
    def __init__(self, connection, interceptor):
        self._connection = connection
        self._interceptor = interceptor

    def execute(self, requests, timeout):
        return [self._interceptor(request, functools.partial(self._send, request, timeout)) for request in requests]

    def _send(self, request, timeout):
        return self._connection.execute([request], timeout)[0]

    def close(self):
        self._connection.close()
