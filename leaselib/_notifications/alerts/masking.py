"""Hide the recognizable credentials in an alert's error. Job names are not masked, because commands need them."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from itertools import groupby

BEFORE_REDIS_LOGIN = r"(?i:(?:redis|valkey)s?(?:\+\w+)?://|unix://(?!/))(?=[^\s:]+@)"
"""The start of a URL such as `redis://secret@host`. redis-cli reads a login without a colon as a password."""
SECRET_PARAMETER_NAME = r"[\w-]*(?:key|secret|sig|signature|token)"  # noqa: S105
"""The name of a query parameter that holds a credential other than a password."""
_UP_TO_LAST_AT_SIGN = r"""(?P<secret>(?:(?!["'][,}\]]|://)\S)+)(?=@)"""
"""Captures the text up to the URL's last `@`. A URL ends at a space, at the next URL, or at a JSON string's end."""
_WEB_PORT = re.compile(r"https?://[^:]+:\d{1,5}[/?#]")
"""Matches a web address with a port. `_URL_PASSWORD` would take that port for a password if an `@` follows."""

_URL_PASSWORD = re.compile(r"\w{0,20}://[^\s:/\[]*:" + _UP_TO_LAST_AT_SIGN)
_SECRET_QUERY_PARAMETER = re.compile(rf"""[?&]{SECRET_PARAMETER_NAME}=(?P<secret>[^\s&'"]+)""", re.IGNORECASE)
_PASSWORD_ASSIGNMENT = re.compile(r"password=(?P<secret>\S.*)", re.IGNORECASE)
"""Matches the rest of the line, because quotes, escapes and truncation make the end of the value unknowable."""
_REDIS_LOGIN = re.compile(BEFORE_REDIS_LOGIN + _UP_TO_LAST_AT_SIGN)


def mask_secrets(text: str) -> str:
    """Replace everything that any of the patterns finds with `***`."""
    spans: list[tuple[int, int]] = []
    for pattern in (_URL_PASSWORD, _SECRET_QUERY_PARAMETER, _PASSWORD_ASSIGNMENT, _REDIS_LOGIN):
        # Search a copy in which the secrets found so far are blanked out, because an `&` or a quote inside one of them
        # could end this pattern's match too early.
        # Search the original too, because blanking can erase a name that this pattern needs, such as `password=`.
        is_hidden = _hidden_positions(text, spans)
        blanked = "".join("*" if hidden else character for character, hidden in zip(text, is_hidden, strict=True))
        spans += [match.span("secret") for match in (*_find(pattern, text), *_find(pattern, blanked))]
    return mask_spans(text, spans)


def find_url_passwords(text: str) -> Iterator[re.Match[str]]:
    """Yield each URL up to the end of its password, which is the group `secret`."""
    return _find(_URL_PASSWORD, text)


def mask_spans(text: str, spans: Iterable[tuple[int, int]]) -> str:
    """Replace the text between each start and end with `***`. Spans that overlap or touch get a single mask."""
    parts = []
    for hidden, positions in groupby(range(len(text)), key=_hidden_positions(text, spans).__getitem__):
        parts.append("***" if hidden else "".join(text[position] for position in positions))
    return "".join(parts)


def _find(pattern: re.Pattern[str], text: str) -> Iterator[re.Match[str]]:
    return (match for match in pattern.finditer(text) if not _WEB_PORT.match(match[0]))


def _hidden_positions(text: str, spans: Iterable[tuple[int, int]]) -> list[bool]:
    is_hidden = [False] * len(text)
    for start, end in spans:
        is_hidden[start:end] = [True] * (end - start)
    return is_hidden
