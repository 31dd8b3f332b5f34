"""Redis URLs as people type them: taken apart for the driver, or refused with what to write instead."""

from __future__ import annotations

import os
import re
from contextlib import suppress
from typing import Any
from urllib.parse import parse_qsl, unquote

from leaselib._util.validation import clean_text
from leaselib.errors import ConfigurationError
from leaselib.stores._urls import clean_url, mask_url, unknown_parameter

Address = tuple[str, int]  # a host and a port; for a Unix socket its path and 0
_FORMS = (
    "redis://[user:password@]host[:port][/db], rediss:// for TLS, unix:///path/to/socket[?db=N], "
    "redis+sentinel://host:port,host:port/master-name[/db] or redis+cluster://host:port,host:port"
)
_STORES = ("namespace", "wait_replicas", "wait_timeout", "max_connections")
_SENTINELS = ("sentinel_username", "sentinel_password")
_FILES = ("ssl_ca_certs", "ssl_certfile", "ssl_keyfile")
_TLS = (*_FILES, "ssl_cert_reqs", "ssl_check_hostname")
_KIND = r"(?:redis|valkey)(s?)(?:\+(sentinel|cluster))?|(unix|redis\+socket)"
_URL = re.compile(rf"(?i)(?:{_KIND})://([^/?#]*)([^?#]*)\??(.*)")
_HOST = re.compile(r"(?:\[([0-9A-Fa-f:.]+(?:%25\w+)?)\]|([\w.-]+))(?::([0-9]{1,5}))?")


class Target:
    """A URL taken apart, or a ConfigurationError that says what to write instead."""

    def __init__(self, url: str) -> None:
        url = clean_url(url)
        self.shown = mask_url(url)
        try:
            self._parse(url)
        except ValueError as error:
            raise ConfigurationError(f"{self.shown!r} {error}") from None

    def _parse(self, url: str) -> None:
        found = _URL.fullmatch(url) if isinstance(url, str) and url.isprintable() else None
        if found is None:
            raise ValueError(f"is no Redis URL; write, without blanks or line ends, {_FORMS}")
        secure, group, unix, authority, path, parameters = found.groups()
        login, _, hosts = authority.rpartition("@")
        if set("@#") & set(login + path + parameters):
            raise ValueError(
                "has an @ or # too many. Write user and password once, before the first host, and percent-encode what "
                "means something in a URL: @ / ? # % as %40 %2F %3F %23 %25"
            )
        self.tls, self.kind = bool(secure), "unix" if unix else (group or "single").lower()
        query = _query(parameters, (*(_TLS if secure else ()), *(_SENTINELS if self.kind == "sentinel" else ())))
        words = [clean_text(unquote(word)) for word in path.split("/") if word]
        if unix:
            if hosts or not words:
                raise ValueError("names no socket; write unix:///path/to/redis.sock (three slashes)")
            addresses, words = [(clean_text(unquote(path)), 0)], []
        else:
            addresses = [_address(host, 26379 if self.kind == "sentinel" else 6379) for host in hosts.split(",")]
        if self.kind == "single" and len(addresses) > 1:
            raise ValueError("names several servers; write redis+sentinel:// or redis+cluster:// for such a group")
        if self.kind == "sentinel" and not words:
            raise ValueError("lacks the master's name; write redis+sentinel://host:26379,host:26379/master-name/0")
        self.addresses = tuple(addresses)  # of the server, the sentinels, or some of the cluster's nodes
        self.master = words.pop(0) if self.kind == "sentinel" else ""  # the name that the sentinels know the primary by
        db = query.get("db") or "/".join(words) or "0"
        if re.fullmatch("[0-9]{1,9}", db) is None:
            raise ValueError("must name a database by its number, such as /0")
        user, _, password = (unquote(word) for word in login.partition(":"))
        tls = {name: query[name] for name in _TLS if name in query}
        if secure:  # by default redis-py before 6.0 doesn't
            checks = query.get("ssl_check_hostname", "").lower() not in ("false", "0", "no")
            tls["ssl_check_hostname"] = checks and query.get("ssl_cert_reqs") != "none"
        self.options: dict[str, Any] = {  # what the driver's connections to servers take
            **tls,
            "db": int(db),
            "username": user or query.get("username"),
            "password": password or query.get("password"),
        }
        self.sentinel_options = {**tls, "username": query.get(_SENTINELS[0]), "password": query.get(_SENTINELS[1])}
        self.given = {  # what the query says of the store itself
            name: query[name] if name == "namespace" else _number(query[name]) for name in _STORES if name in query
        }


def _query(text: str, more: tuple[str, ...]) -> dict[str, Any]:
    """The parameters. `more`: those that this kind of URL knows beside the common ones."""
    query, known = dict(parse_qsl(text, keep_blank_values=True)), (*_STORES, "db", "username", "password", *more)
    if not query.keys() <= set(known):
        what = unknown_parameter(text, known) or "not shown, as it may be a part of a password"
        raise ValueError(
            f"has an unknown parameter ({what}). Such a URL takes {', '.join(known)}. Those of TLS need rediss://, "
            f"those of sentinels redis+sentinel://. Time-outs and retries are leaselib's own"
        )
    if "ssl_cert_reqs" in query:  # Celery writes CERT_NONE, as Python's ssl does
        query["ssl_cert_reqs"] = query["ssl_cert_reqs"].lower().removeprefix("cert_")
        if query["ssl_cert_reqs"] not in ("none", "optional", "required"):
            raise ValueError("must have none, optional or required for ssl_cert_reqs")
    for name in _FILES:
        if name in query and not os.access(query[name], os.R_OK):
            raise ValueError(f"names a file for {name} that can't be read")
    return query


def _address(text: str, port: int) -> Address:
    found = _HOST.fullmatch(text)
    if found is None or not 0 < int(found[3] or port) < 65536:
        raise ValueError(f"has something that is no host or host:port; write {_FORMS}, an IPv6 address as [::1]:6379")
    return unquote(found[1] or found[2]), int(found[3] or port)


def _number(text: str) -> float | str:
    """What is no number stays as it is, to be refused as that."""
    for kind in (int, float):
        with suppress(ValueError):
            return kind(text)
    return text
