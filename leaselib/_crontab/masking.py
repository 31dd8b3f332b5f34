"""Hide the credentials in the URLs of a command, which `leaselib cron --check` shows.

An alert hides the rest of the line after `password=`. In a command, the shell's quoting shows where a value ends, so
the arguments after it stay readable.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from leaselib._notifications.alerts.masking import (
    BEFORE_REDIS_LOGIN,
    SECRET_PARAMETER_NAME,
    find_url_passwords,
    mask_spans,
)

_LOGIN = re.compile(rf"(?:://[^\s/:]*:(?!\d+/)|{BEFORE_REDIS_LOGIN})(?P<rest>\S+)")
"""Matches up to the next space, because a password can hold the `://` or `",` at which alerts end a URL."""
_PORT = re.compile(
    r"\w*://[^:]+:\d{1,5}/[^?@]*\?[\w-]+="  # postgresql://db:5432/shop?user=ann@example.com
    r"|(?:ssh|docker)://[^:]+:\d{1,5}/"  # docker://registry:5000/shop@sha256:1a2b
)
"""Matches a URL whose `@` ends no password. Alerts make this exception only for web addresses."""

_SHELL_WORD = re.compile(
    r"&?(?:"  # The & of a URL that lacks its quotes,
    r"\\."  # and then escaped characters,
    r"|'[^']*'?"  # single quotes,
    r'|"(?:\\.|[^"\\])*"?'  # double quotes,
    r"|[^\s&;|<>()`])+"  # or anything but a space or an operator.
)
_BEFORE_VALUE = (
    r"[?&;](?:[\w-]*passw(?:or)?d=|pass=|pwd="
    rf"|{SECRET_PARAMETER_NAME}=(?!\d(?![^\s&'\"])))"  # A single digit, as in `use_token=1`, is a switch.
    r"""['"]?"""
)
_END_OF_VALUE = r"""\\?&[\w.-]+=|\\?['"]{1,2}(?![^\s;|&)>%])"""
"""Matches the next parameter, or closing quotes before a space, an operator or the `%` that ends the command."""
_PARAMETER_IN_URL = re.compile(rf"{_BEFORE_VALUE}(?P<secret>(?:(?!{_END_OF_VALUE}).)+)", re.IGNORECASE)
_PARAMETER_IN_SCRIPT = re.compile(rf"{_BEFORE_VALUE}(?P<secret>(?:(?!{_END_OF_VALUE})\S)+)", re.IGNORECASE)
_SCRIPT = re.compile(r"(?:(?!://)[^?\s])*\s")
"""Matches a word with a space before its URL, such as the argument in `sh -c 'psql URL --file report.sql'`."""


def mask_command(text: str) -> str:
    """Replace the passwords and the secret query parameters of a command's URLs with `***`."""
    return mask_spans(text, [*_find_logins(text), *_find_parameters(text)])


def _find_logins(text: str) -> Iterator[tuple[int, int]]:
    for match in _LOGIN.finditer(text):
        if "@" in match["rest"]:
            yield match.start("rest"), text.rindex("@", *match.span("rest"))
    for match in find_url_passwords(text):  # `_LOGIN` takes the 12 in `redis://:12/secret@cache` for a port.
        if not _PORT.match(match[0]):
            yield match.span("secret")


def _find_parameters(text: str) -> Iterator[tuple[int, int]]:
    for word in _SHELL_WORD.finditer(text):
        pattern = _PARAMETER_IN_SCRIPT if _SCRIPT.match(word[0]) else _PARAMETER_IN_URL
        for match in pattern.finditer(text, *word.span()):
            yield match.span("secret")
