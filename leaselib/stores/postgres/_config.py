"""Parse a PostgreSQL URL into leaselib's own options and libpq's connection parameters."""

import inspect
import math
import os
import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import zip_longest
from typing import Any
from urllib.parse import unquote

from psycopg import Error, pq
from psycopg.conninfo import conninfo_to_dict

from leaselib._util.hidden import hide_passwords
from leaselib._util.validation import check_bool, check_int, check_name
from leaselib.errors import ConfigurationError
from leaselib.stores._pool import MAX_IDLE_CONNECTIONS
from leaselib.stores._tcp import KEEPALIVE_IDLE_S, KEEPALIVE_INTERVAL_S
from leaselib.stores._urls import clean_url, may_hold_a_password, unknown_parameter
from leaselib.stores.postgres._schema import DEFAULT_SCHEMA, UNCONFIRMED_PUBLIC_SCHEMA, check_schema

_EXAMPLE_URL = "postgresql://user:password@host:5432/database?namespace=myapp"
_INVALID_URL = (
    f"Cannot parse the PostgreSQL URL (not shown, because it may contain a password). Use the form {_EXAMPLE_URL}, "
    "and join further parameters with &. In the user name, the password and a parameter's value, write the characters "
    "@ / ? # % = as %40 %2F %3F %23 %25 %3D, and a space as %20."
)
_STORE_OPTIONS = ("namespace", "schema", "create", "max_connections", "role")
_LOGIN = {
    "host": "PGHOST",
    "hostaddr": "PGHOSTADDR",
    "port": "PGPORT",
    "dbname": "PGDATABASE",
    "user": "PGUSER",
    "service": "PGSERVICE",
}
_DEFAULT_PARAMETERS = {
    "fallback_application_name": "leaselib",
    "keepalives_idle": str(KEEPALIVE_IDLE_S),
    "keepalives_interval": str(KEEPALIVE_INTERVAL_S),
}
# SQLAlchemy URLs name a driver, as in postgresql+psycopg://.
_SCHEME = re.compile(r"postgres(ql)?(\+\w+)?://", re.IGNORECASE)
# asyncpg and JDBC URLs use `ssl` in place of `sslmode`.
_SSL_ALIAS = re.compile("(^|&)ssl=(?=true|require|verify-|prefer|allow|disable)")
# Without its "?", a password parameter would be taken for a part of the host or database, which messages show.
_MISPLACED_PASSWORD = re.compile(r"(password|pwd)\s*=", re.IGNORECASE)


@dataclass(frozen=True)
class PostgresConfig:
    """The validated settings of a PostgresStore.

    Attributes:
        display_url: The URL without its password and parameters, for use in messages.
        connect_timeout_s: The time limit for connecting to one address; infinite if none is configured.
        parameters: The connection parameters for libpq, which may include the URL's password.
        password: The store's `password` argument: text, or a function that returns it for each new connection.
        role: The role to assume in each transaction, if any.
        needs_confirmation: Whether the URL has `schema=public` without `create`. Such a URL may have been copied from
            another program, such as Prisma. So leaselib opens an existing store in `public`, but does not create one.
    """

    namespace: str
    schema: str
    create: bool
    max_connections: int
    display_url: str
    connect_timeout_s: float
    parameters: Mapping[str, str] = field(repr=False)
    password: str | Callable[[], str] | None = field(default=None, repr=False)
    role: str | None = None
    needs_confirmation: bool = False

    @property
    def hosts(self) -> list[str]:
        """The hosts that the URL or the environment names, but not those in libpq's `pg_service.conf`."""
        return list_hosts(
            self.parameters.get("host", os.environ.get("PGHOST", "")),
            self.parameters.get("hostaddr", os.environ.get("PGHOSTADDR", "")),
        )

    def has_same_login_as(self, parameters: Mapping[str, Any]) -> bool:
        """Return whether libpq's parameters, and `role`, name the store's server, database, user and role."""
        return _login(parameters) == _login({**self.parameters, "role": self.role})


def _login(parameters: Mapping[str, Any]) -> list[str]:
    """Return what selects a server, a database and a role, with the defaults that libpq would use."""
    given = {key: str(parameters.get(key) or os.environ.get(name, "")).strip() for key, name in _LOGIN.items()}
    if not given["service"]:  # A service file can set any of these.
        given["port"] = given["port"] or "5432"
    return [*given.values(), parameters.get("role") or ""]


def parse_config(
    url: str,
    *,
    namespace: str = "default",
    schema: str = DEFAULT_SCHEMA,
    create: bool = True,
    max_connections: int = MAX_IDLE_CONNECTIONS,
    password: str | Callable[[], str] | None = None,
) -> PostgresConfig:
    """Validate a store's arguments. Options in the URL override the keyword arguments."""
    credentials, location, query = _split_url(url)
    options, libpq_query = _split_query(query)
    parameters = _parse_libpq_parameters(credentials, location, libpq_query)
    if password is not None:
        _check_password_argument(password, parameters)
    connect_timeout = parameters.pop("connect_timeout", None) or os.environ.get("PGCONNECT_TIMEOUT")
    user_prefix = credentials.partition(":")[0] + "@" if credentials else ""
    return PostgresConfig(
        namespace=check_name("namespace", options.get("namespace", namespace)),
        schema=check_schema(options.get("schema", schema)),
        create=check_bool("create", options.get("create", create)),
        max_connections=_parse_max_connections(options.get("max_connections", max_connections)),
        display_url=f"postgresql://{user_prefix}{location}",
        connect_timeout_s=_parse_connect_timeout(connect_timeout),
        parameters=hide_passwords(parameters),
        password=password,  # The field has no repr. The connector converts and hides the value.
        role=check_name("role", options["role"]) if "role" in options else None,
        needs_confirmation=options.get("schema") == "public" and "create" not in options,
    )


def list_hosts(host: str, hostaddr: str) -> list[str]:
    """Return the address, name or socket directory of each host. An empty string means libpq's default."""
    return [address or name for address, name in zip_longest(hostaddr.split(","), host.split(","), fillvalue="")]


def is_valid_password(value: object) -> bool:
    """Return whether a value is a non-empty string that libpq can receive whole."""
    return isinstance(value, str) and re.fullmatch("[^\0\ud800-\udfff]+", value) is not None


def _check_password_argument(password: object, parameters: Mapping[str, str]) -> None:
    if inspect.iscoroutinefunction(password) or not (callable(password) or is_valid_password(password)):
        raise ConfigurationError(
            "password must be non-empty text or a synchronous function that returns it, "
            f"got a value of type {type(password).__name__}."
        )
    if parameters.get("password"):
        raise ConfigurationError("The PostgreSQL URL already contains a password. Remove it or the password argument.")


def _split_url(url: str) -> tuple[str, str, str]:
    """Split `scheme://credentials@location?query`, rejecting URLs in which a password may be misplaced."""
    url = clean_url(url)
    if not isinstance(url, str) or not _SCHEME.match(url):
        raise ConfigurationError(f"PostgresStore requires a URL such as {_EXAMPLE_URL}.")
    base, _, query = url.partition("://")[2].partition("?")
    credentials, _, location = base.rstrip().rpartition("@")
    hosts = location.partition("/")[0]
    if re.search("[/@#]", credentials) or may_hold_a_password(hosts) or _MISPLACED_PASSWORD.search(location):
        raise ConfigurationError(_INVALID_URL)
    return credentials, location, query


def _split_query(query: str) -> tuple[dict[str, str], str]:
    """Return leaselib's own options and the rest of the query string."""
    query = _SSL_ALIAS.sub(r"\1sslmode=", query).replace("sslmode=true", "sslmode=require")
    if re.search("(^|&)unix_sock=", query):  # Removing it, like other unknown parameters, would select another server.
        raise ConfigurationError(
            "unix_sock is a parameter of the driver pg8000. Replace unix_sock=FOLDER/.s.PGSQL.5432 with host=FOLDER."
        )
    libpq_names = [option.keyword.decode() for option in pq.Conninfo.get_defaults()]
    if unknown := unknown_parameter(query, [*_STORE_OPTIONS, *libpq_names]):
        raise ConfigurationError(f"The PostgreSQL URL has an unknown parameter {unknown}")

    options = {}
    remaining = []
    for pair in query.split("&"):
        name, _, value = pair.partition("=")
        if name in _STORE_OPTIONS:
            options[name] = unquote(value)
        elif pair:
            remaining.append(pair)

    # Refuse `schema=public` if it is the only option of leaselib, because the URL was probably copied from Prisma.
    # Accept it with further options, because the URL may then name an existing store. Even so, `needs_confirmation`
    # keeps such a URL from creating a new store, unless it has `create`.
    if options == {"schema": "public"}:
        raise ConfigurationError(UNCONFIRMED_PUBLIC_SCHEMA)
    return options, "&".join(remaining)


def _parse_libpq_parameters(credentials: str, location: str, query: str) -> dict[str, str]:
    if "/" not in location:
        # Without a path, libpq mistakes an @ in the query for the end of the credentials.
        location += "/"
    parsed = None
    # libpq's error may quote the password, so it must not become the context of ours.
    with suppress(Error, ValueError):
        parsed = conninfo_to_dict(f"postgresql://{credentials}@{location}?{query}")
    if parsed is None:
        raise ConfigurationError(_INVALID_URL)

    parameters = _DEFAULT_PARAMETERS | {name: str(value) for name, value in parsed.items()}
    parameters["client_encoding"] = "utf8"
    if _may_have_several_hosts(parameters):
        # The store refuses even reads on a standby, so select the primary, whatever the URL asks for.
        parameters["target_session_attrs"] = "read-write"
    return parameters


def _may_have_several_hosts(parameters: Mapping[str, str]) -> bool:
    uses_pghost = "PGHOST" in os.environ and not parameters.get("host")
    if "service" in parameters or "PGSERVICE" in os.environ or uses_pghost:
        return True
    return any("," in parameters.get(name, "") for name in ("host", "hostaddr", "port"))


def _parse_max_connections(value: str | int) -> int:
    return check_int("max_connections", value, minimum=1, maximum=10_000)


def _parse_connect_timeout(text: str | None) -> float:
    """Return the timeout in seconds. As in libpq, zero or a negative value means no limit."""
    try:
        seconds = float(text or 0)
    except ValueError:
        raise ConfigurationError("connect_timeout must be a number of seconds, as in connect_timeout=5.") from None
    return seconds if seconds > 0 else math.inf
