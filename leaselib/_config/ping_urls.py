"""Ping URLs: what the option `ping` may say, and which URL that means at a run's start, success and failure.

Asks for none. The URLs may hold secrets, so neither messages nor a repr show them.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import cache
from typing import TYPE_CHECKING
from urllib.parse import SplitResult, quote, urlsplit

from leaselib._util.validation import clean_text
from leaselib.errors import ConfigurationError

if TYPE_CHECKING:
    from urllib.request import OpenerDirector

JOB = "{job}"
"""Stands for the job's name in a URL."""
_STATES = ("run", "complete", "fail")
_HOST = re.compile(r"(\[[0-9A-Fa-f:.]+\]|[A-Za-z0-9._-]+)(:[0-9]*)?")
_EXAMPLE = "ping='https://hc-ping.com/your-uuid' or ping={'start': url, 'success': url, 'failed': url}"


@dataclass(frozen=True, slots=True)
class PingURLs:
    """What is asked for at each of these events of a run, if anything."""

    start: str | None = field(default=None, repr=False)
    success: str | None = field(default=None, repr=False)
    failed: str | None = field(default=None, repr=False)

    def of(self, job: str) -> dict[str, str]:
        """By event, for that job."""
        urls = {name: getattr(self, name) for name in self.__slots__}
        return {name: url.replace(JOB, quote(job, safe="")) for name, url in urls.items() if url is not None}


@cache
def opener() -> OpenerDirector:
    """What asks for URLs; it follows the proxies that the environment names.

    Made where the first option is read, with all that it needs: a process that was forked while another thread imported
    a module, or held a lock of OpenSSL, would wait for that for ever.
    """
    import encodings.idna  # noqa: F401  for the hosts' names
    import ssl
    from urllib.request import HTTPSHandler, build_opener

    return build_opener(HTTPSHandler(context=ssl.create_default_context()))


def ping_urls(value: object) -> PingURLs | None:
    """What the option says.

    Raises:
        ConfigurationError: it can't be asked for, and why.
    """
    if value is None or isinstance(value, PingURLs):
        return value
    opener()
    if isinstance(value, str):
        return _usual(_read("ping", value))
    if isinstance(value, Mapping) and value and set(value) <= set(PingURLs.__slots__):
        given = {name: url for name, url in value.items() if url is not None}
        return PingURLs(**{name: _read(f"ping's {name!r}", url).geturl() for name, url in given.items()})
    kind = "a mapping with other keys" if isinstance(value, Mapping) else f"of type {type(value).__name__:.100}"
    raise ConfigurationError(f"ping must be a URL, or a mapping of some of these three: {_EXAMPLE}; this is {kind}")


def _usual(parts: SplitResult) -> PingURLs:
    """As Cronitor's telemetry takes them; any other is taken for one of healthchecks.io, or of a server of its kind."""
    if parts.hostname == "cronitor.link":
        others = [pair for pair in parts.query.split("&") if pair and not pair.startswith("state=")]
        return PingURLs(*(parts._replace(query="&".join([*others, f"state={state}"])).geturl() for state in _STATES))
    path = parts.path.rstrip("/")
    if not path:
        raise ConfigurationError(f"ping names a host, but no check there: write all of its URL, as in {_EXAMPLE}")
    return PingURLs(*(parts._replace(path=path + end).geturl() for end in ("/start", "", "/fail")))


def _read(what: str, url: object) -> SplitResult:
    """A URL's parts."""
    text = clean_text(url) if isinstance(url, str) else ""
    try:
        parts = urlsplit(text)._replace(fragment="")
        usable = parts.port != 0 and _HOST.fullmatch(parts.netloc)  # reading a port that there can't be raises
    except ValueError:
        parts, usable = SplitResult("", "", "", "", ""), None
    if parts.scheme not in ("https", "http"):
        trouble = "is no URL that begins with https:// or http://"
    elif not usable:
        trouble = "has no host that can be asked; a user name and a password can't stand before it"
    elif not re.fullmatch(r"[!-z|~]*", text.replace(JOB, "")):
        trouble = f"has characters that must be written as %20 and the like; only {JOB} stands for the job's name"
    else:
        return parts
    raise ConfigurationError(f"{what} {trouble} (it isn't shown, as it may hold a secret); write {_EXAMPLE}")
