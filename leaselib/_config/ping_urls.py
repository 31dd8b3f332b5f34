"""Turn the `ping` option into the URLs to request when a run starts, succeeds or fails.

The URLs may contain secrets, so error messages and reprs never show them.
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
"""The placeholder for the job's name in a URL."""
_CRONITOR_STATES = ("run", "complete", "fail")
_HOST = re.compile(r"(\[[0-9A-Fa-f:.]+\]|[A-Za-z0-9._-]+)(:[0-9]*)?")
_EXAMPLE = "ping='https://hc-ping.com/your-uuid' or ping={'start': url, 'success': url, 'failed': url}"


@dataclass(frozen=True, slots=True)
class PingURLs:
    """The URL to request for each event, if any."""

    start: str | None = field(default=None, repr=False)
    success: str | None = field(default=None, repr=False)
    failed: str | None = field(default=None, repr=False)

    def of(self, job: str) -> dict[str, str]:
        """Return a job's URLs by event name."""
        urls = {name: getattr(self, name) for name in self.__slots__}
        return {name: url.replace(JOB, quote(job, safe="")) for name, url in urls.items() if url is not None}


@cache
def opener() -> OpenerDirector:
    """Return the shared URL opener, which uses the proxies set in the environment.

    It is created when the option is parsed rather than in the ping thread. A process that forks while another thread is
    importing a module or holds an OpenSSL lock would deadlock.
    """
    import encodings.idna  # noqa: F401  Imported lazily to encode host names.
    import ssl
    from urllib.request import HTTPSHandler, build_opener

    return build_opener(HTTPSHandler(context=ssl.create_default_context()))


def ping_urls(value: object) -> PingURLs | None:
    """Parse the `ping` option, or raise ConfigurationError."""
    if value is None or isinstance(value, PingURLs):
        return value
    opener()
    if isinstance(value, str):
        return _derive_urls(_parse_url("ping", value))
    if isinstance(value, Mapping) and value and set(value) <= set(PingURLs.__slots__):
        given = {name: url for name, url in value.items() if url is not None}
        return PingURLs(**{name: _parse_url(f"ping's {name!r}", url).geturl() for name, url in given.items()})
    kind = "a mapping with other keys" if isinstance(value, Mapping) else f"a value of type {type(value).__name__:.100}"
    raise ConfigurationError(f"ping must be a URL or a mapping of events to URLs, got {kind}. Use {_EXAMPLE}")


def _derive_urls(parts: SplitResult) -> PingURLs:
    """Derive the three URLs from one, in Cronitor's form for its host and in healthchecks.io's form otherwise."""
    if parts.hostname == "cronitor.link":
        others = [pair for pair in parts.query.split("&") if pair and not pair.startswith("state=")]
        return PingURLs(
            *(parts._replace(query="&".join([*others, f"state={state}"])).geturl() for state in _CRONITOR_STATES)
        )
    path = parts.path.rstrip("/")
    if not path:
        raise ConfigurationError(f"ping names a host but no check. Use the full URL: {_EXAMPLE}")
    return PingURLs(*(parts._replace(path=path + end).geturl() for end in ("/start", "", "/fail")))


def _parse_url(what: str, url: object) -> SplitResult:
    """Split and validate one URL."""
    text = clean_text(url) if isinstance(url, str) else ""
    try:
        parts = urlsplit(text)._replace(fragment="")
        usable = parts.port != 0 and _HOST.fullmatch(parts.netloc)  # An invalid port raises ValueError.
    except ValueError:
        parts = SplitResult("", "", "", "", "")
        usable = None
    if parts.scheme not in ("https", "http"):
        problem = "must begin with https:// or http://"
    elif not usable:
        problem = "needs a valid host, without a user name or password"
    elif not re.fullmatch(r"[!-z|~]*", text.replace(JOB, "")):
        problem = f"has characters that must be percent-encoded, such as %20; the only placeholder is {JOB}"
    else:
        return parts
    raise ConfigurationError(f"{what} {problem}. The URL is not shown because it may be secret. Use {_EXAMPLE}")
