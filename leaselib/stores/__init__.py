"""The stores, and `open_store`, which makes one from a URL. Drivers are imported only when a store needs one.

Modules of this package that say nothing else own no state, and any thread may call them.
"""

from __future__ import annotations

import re
from urllib.parse import parse_qsl, unquote

from leaselib._util.validation import clean_text
from leaselib.errors import ConfigurationError
from leaselib.stores._base import Store
from leaselib.stores._memory import MemoryStore
from leaselib.stores._urls import clean_url, mask_url, unknown_parameter
from leaselib.stores.sqlite import SQLiteStore

__all__ = ["MemoryStore", "SQLiteStore", "Store", "open_store"]

_FORMS = (
    "memory://, sqlite:///relative.db, sqlite:////absolute.db, redis://host:6379/0, rediss://..., unix:///socket, "
    "redis+sentinel://host:26379/name/0, redis+cluster://host:7000, postgresql://user@host/database"
)


def open_store(url: str) -> Store:
    """A store from its URL, or a ConfigurationError that says what to write or to install. Connects to nothing.

    `memory://`, `sqlite:///relative.db`, `sqlite:////absolute.db`, `redis://`, `rediss://`, `unix://` (Redis socket),
    `redis+sentinel://host:port,host:port/master-name/db`, `redis+cluster://`, `postgresql://`; `valkey://` and
    `valkeys://` are the Redis ones. Each takes `?namespace=NAME`.
    """
    url = clean_url(url)
    if not isinstance(url, str) or ":" not in url:
        raise ConfigurationError(f"a store's URL is one of {_FORMS}; this is {mask_url(url) if url else url!r:.200}")
    scheme = url.partition(":")[0].lower()
    match scheme.partition("+")[0]:  # SQLAlchemy names a driver behind it, and we a kind of Redis
        case "memory":
            return MemoryStore(_read(url)[1])
        case "sqlite":
            path, namespace = _read(url)
            if path:
                return SQLiteStore(path, namespace)
            raise ConfigurationError(f"write sqlite:///relative.db or sqlite:////absolute.db; this is {mask_url(url)}")
        case "redis" | "rediss" | "valkey" | "valkeys" | "unix":
            from leaselib.stores.redis import RedisStore

            return RedisStore.from_url(url)
        case "postgresql" | "postgres":
            from leaselib.stores.postgres import PostgresStore

            return PostgresStore.from_url(url)
    found = re.split(r"[\s=]", scheme)[0]  # behind it may be a password, in parameters as libpq writes them
    raise ConfigurationError(f"leaselib knows no store {found!r:.50}; a store's URL is one of {_FORMS}")


def _read(url: str) -> tuple[str, str]:
    """The path and the namespace of a URL without host."""
    scheme, _, rest = url.partition("://")
    place, _, query = rest.partition("?")
    host, _, path = place.partition("/")
    if host:
        raise ConfigurationError(f"{scheme}:// takes no host; write {scheme}:///path; this is {mask_url(url)}")
    options = parse_qsl(query, keep_blank_values=True)
    if [name for name, _ in options] not in ([], ["namespace"]):
        what = unknown_parameter(query, ["namespace"]) or "twice"
        raise ConfigurationError(f"{scheme}:// knows no parameter {what}; it has only namespace, once")
    return clean_text(unquote(path)), dict(options).get("namespace", "default")
