"""The same fixtures as in the other tests of PostgreSQL."""

from tests.integration.postgres.conftest import (
    admin,
    app_connection,
    effects,
    make_store,
    module_server,
    proxied_store,
    proxy,
    role,
    server,
    store,
)

__all__ = [
    "admin",
    "app_connection",
    "effects",
    "make_store",
    "module_server",
    "proxied_store",
    "proxy",
    "role",
    "server",
    "store",
]
