"""What a store's URL tells without being opened: what is meant, what messages may show, and what its hosts are."""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import Any

from leaselib._util.validation import clean_text, closest_name
from leaselib.errors import ConfigurationError

URL_LENGTH = 10_000
_HOST = re.compile(r"(?!:|[0-9]+$)(?:\[[0-9A-Fa-f:.]*)?[^:;]*(?::([0-9]{0,9}))?")


def clean_url(url: Any) -> Any:
    """The URL without what stands around it; a ConfigurationError if it is longer than any. What is no text stays."""
    if not isinstance(url, str):
        return url
    if len(url) > URL_LENGTH:
        raise ConfigurationError(f"a store's URL may have {URL_LENGTH} characters; this has {len(url)}")
    return clean_text(url)


def unknown_parameter(query: str, known: Collection[str]) -> str:
    """The first unknown parameter, with advice; empty if it may be the rest of a password, having no name or an @."""
    for name, equals, value in (pair.partition("=") for pair in query.split("&")):
        if name not in known and equals and "@" not in value and re.fullmatch("[A-Za-z_]+", name):
            near = closest_name(name, known)
            return f"{name!r}; " + (f"do you mean {near!r}?" if near else "leave it out, if it is another program's")
    return ""


def may_hold_a_password(hosts: str) -> bool:
    """Whether a message must not show this part of a URL: as in `user:secret`, whose `@host` was forgotten."""
    found = [_HOST.fullmatch(host) for host in hosts.split(",")]
    return not all(host and int(host[1] or 0) < 65536 for host in found)


def is_this_machine(host: str) -> bool:
    """Whether nothing that is sent to that host leaves this machine: a socket's path, a loopback address or name."""
    name = host.strip("[]").lower().rstrip(".")
    return bool(re.fullmatch(r"|(.+\.)?localhost|::1|127\.[0-9.]+|[/@].*", name))


def mask_url(url: str) -> str:
    """The URL without its secrets and parameters, for messages.

    Everything between the user's name and the last @ may be a password: an unescaped / or ? in one is a common mistake.
    """
    scheme, separator, rest = str(url).partition("://")
    if not separator or "=" in scheme:  # perhaps parameters as libpq writes them, with a password
        return re.split("[:=?]", scheme)[0]
    credentials, at, after = rest.rpartition("@")
    user, colon, _ = credentials.partition(":")
    if set("/?&") & set(user):
        user = "***"
    if "?" in credentials:  # an @ of a parameter, perhaps of a password's
        after = "***"
    hosts, slash, path = after.partition("?")[0].partition("/")
    if may_hold_a_password(hosts):
        hosts = "***"
    return f"{scheme}://{user}{':***' if colon else ''}{at}{hosts}{slash}{path}"
