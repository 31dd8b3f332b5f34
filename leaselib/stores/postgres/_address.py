"""The URL of a PostgresStore: takes off what is leaselib's, and leaves the rest to libpq."""

from __future__ import annotations

import os
import re
from contextlib import suppress
from typing import Any
from urllib.parse import unquote

from psycopg import Error, pq
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from leaselib.errors import ConfigurationError
from leaselib.stores._urls import clean_url, may_hold_a_password, unknown_parameter

EXAMPLE = "postgresql://user:password@host:5432/database?namespace=myapp"
OWN = ("namespace", "schema", "create", "max_connections")
_DEFAULTS: dict[str, Any] = {"fallback_application_name": "leaselib", "keepalives_idle": 15, "keepalives_interval": 5}
_SSL = re.compile("(^|&)ssl=(?=true|require|verify-|prefer|allow|disable)")  # asyncpg's word for `sslmode`, and JDBC's


class Address:
    """Where to connect to.

    Attributes:
        own: leaselib's parameters, as the URL has them.
        targets: what libpq is given for each host, so that each gets its share of the time.
        hosts: where each leads: an address, a name, a socket's folder, or "" if that is left to libpq.
        connect_timeout: the longest that a host is tried, in seconds.
        shown: the URL without password and parameters, for messages.

    Raises:
        ConfigurationError: libpq doesn't take this URL. Its own words may quote the password, so they aren't repeated.
    """

    def __init__(self, url: str) -> None:
        url = clean_url(url)
        if not isinstance(url, str) or not re.match(r"(?i)postgres(ql)?(\+\w+)?://", url):
            raise ConfigurationError(f"a PostgresStore needs a URL such as {EXAMPLE}")
        place, _, query = url.partition("?")
        query = _SSL.sub(r"\1sslmode=", query).replace("sslmode=true", "sslmode=require")
        user, at, hosts = place.rstrip().partition("://")[2].rpartition("@")  # SQLAlchemy names a driver before it
        self.shown = f"postgresql://{user.partition(':')[0]}{at}{hosts}"
        pairs = [pair.partition("=") for pair in query.split("&") if pair]
        self.own = {key: unquote(value) for key, _, value in pairs if key in OWN}
        known = [*OWN, *(option.keyword.decode() for option in pq.Conninfo.get_defaults())]
        given: dict[str, Any] | None = None
        if not set("/@#") & set(user) and not may_hold_a_password(hosts.partition("/")[0]):
            if unknown := unknown_parameter(query, known):
                raise ConfigurationError(f"PostgreSQL's client library knows no parameter {unknown}")
            if self.own == {"schema": "public"}:  # without another word for leaselib
                raise ConfigurationError(
                    "schema=public in a URL is mostly Prisma's, and leaselib would keep its own tables there, out of "
                    "sight of instances whose URL lacks it. Leave it out, or write schema=public&create=1 to mean that"
                )
            hosts += "" if "/" in hosts else "/"  # or libpq takes what is before an @ of a parameter's for the user
            rest = "&".join("".join(pair) for pair in pairs if pair[0] not in OWN)
            with suppress(Error, ValueError):
                given = conninfo_to_dict(f"postgresql://{user}{at}{hosts}?{rest}")
        if given is None:
            raise ConfigurationError(
                f"PostgreSQL's client library can't read this URL (it isn't shown, as it may hold a password). Write it"
                f" as {EXAMPLE}, and characters such as @ / ? # % in the password as %40 %2F %3F %23 %25"
            )
        self.sslmode = given.get("sslmode") or os.environ.get("PGSSLMODE") or "prefer"
        try:
            self.connect_timeout = float(given.pop("connect_timeout", 0)) or float("inf")
        except ValueError:
            raise ConfigurationError("connect_timeout in the URL must be a number of seconds") from None
        lists = [str(given.get(key) or "").split(",") for key in ("hostaddr", "host", "port")]
        count = max(map(len, lists))
        if count > 1 or "service" in given or {"PGSERVICE", "PGHOST"} & set(os.environ):  # there may be several
            given["target_session_attrs"] = "read-write"
        each = [[values[n % len(values)] or None for values in lists] for n in range(count)]
        self.hosts = [hostaddr or host or "" for hostaddr, host, _ in each]
        given = {**_DEFAULTS, **given, "client_encoding": "utf8"}
        self.targets = [
            make_conninfo("", **{**given, "hostaddr": hostaddr, "host": host, "port": port}).encode()
            for hostaddr, host, port in each
        ]
