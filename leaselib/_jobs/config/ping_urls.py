"""Turn the `ping` option into the URLs to request when a run starts, succeeds or fails.

The URLs belong to a *check*, which is one monitor at a service such as healthchecks.io.
They may contain secrets, so error messages and reprs never show them.
"""

import hashlib
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import cache
from typing import TYPE_CHECKING, Any
from urllib.parse import SplitResult, quote, urlsplit
from uuid import UUID

from leaselib._jobs.config.ping_services import (
    JOB,
    RUN_ID,
    SLUG,
    as_service_reads,
    explicit_template,
    slugify,
    templates_for,
)
from leaselib._util.hidden import hide
from leaselib._util.validation import clean_text
from leaselib.errors import ConfigurationError

if TYPE_CHECKING:
    from urllib.request import OpenerDirector

MAX_URL_LENGTH = 8_000
_PLACEHOLDER = re.compile("|".join(map(re.escape, (JOB, SLUG, RUN_ID))))
_HOST = re.compile(r"(\[[0-9A-Fa-f:.]+\]|[A-Za-z0-9._-]+)(:[0-9]*)?")
_EXAMPLE = "ping='https://hc-ping.com/your-uuid' or ping={'start': url, 'success': url, 'failed': url}"


@dataclass(frozen=True, slots=True)
class PingURLs:
    """The URL template for each event, if any."""

    start: str | None = field(default=None, repr=False)
    success: str | None = field(default=None, repr=False)
    failed: str | None = field(default=None, repr=False)

    @property
    def uses_slug(self) -> bool:
        """Whether the URLs identify a job only by its slug."""
        templates = " ".join(self._templates().values())
        return SLUG in templates and JOB not in templates

    @property
    def names_job(self) -> bool:
        """Whether each job has URLs of its own."""
        return any(JOB in template or SLUG in template for template in self._templates().values())

    def for_check(self, name: str) -> PingURLs:
        """Return the URLs with this name in place of each job's."""
        return PingURLs(**{event: _expand(template, name, RUN_ID) for event, template in self._templates().items()})

    def check_of(self, job: str) -> str:
        """Return text that identifies a job's check. Jobs with equal text ping the same check at the service."""
        return as_service_reads(_expand(" ".join(self._templates().values()), job, run_id=""))

    def of(self, job: str, slot_ms: int) -> dict[str, str]:
        """Return a run's URLs by event name.

        All attempts of a run have the same run ID. After a takeover, the service can therefore match the success or
        failure ping of the new attempt with the start ping of the attempt that crashed.
        """
        identity = f"{self.check_of(job)} {slot_ms} {job}".encode(errors="surrogatepass")
        run_id = str(UUID(bytes=hashlib.sha256(identity).digest()[:16], version=4))
        return {event: hide(_expand(template, job, run_id)) for event, template in self._templates().items()}

    def _templates(self) -> dict[str, str]:
        templates = {"start": self.start, "success": self.success, "failed": self.failed}
        return {event: template for event, template in templates.items() if template is not None}


def _expand(template: str, job: str, run_id: str) -> str:
    if SLUG in template:
        template = template.replace(SLUG, slugify(job))
    return template.replace(JOB, quote(job, safe="", errors="surrogatepass")).replace(RUN_ID, run_id)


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


def hide_ping(options: Any) -> None:
    """Hide the URLs of `ping` among a function's own keyword arguments, because error reports show its variables."""
    value = options.get("ping")
    if isinstance(value, Mapping):
        options["ping"] = {event: hide(url) for event, url in value.items()}
    elif isinstance(value, str):
        options["ping"] = hide(value)


def ping_urls(value: object) -> PingURLs | None:
    """Parse the `ping` option, or raise ConfigurationError."""
    try:
        return _parse_option(value)
    except ConfigurationError as error:
        raise error.with_traceback(None) from None  # The parser's frames hold parts of the URL.


def _parse_option(value: object) -> PingURLs | None:
    if value is None or isinstance(value, PingURLs):
        return value
    opener()  # Create it now rather than in the ping thread.
    if isinstance(value, str):
        return _derive_urls(_parse_url("ping", value))
    if isinstance(value, Mapping) and value and set(value) <= set(PingURLs.__slots__):
        templates = {}
        for event, url in value.items():
            if url is not None:
                templates[event] = explicit_template(_parse_url(f"ping's {event!r}", url))
        return PingURLs(**templates)
    if isinstance(value, Mapping):
        kind = "a mapping with other keys"
    else:
        kind = f"a value of type {type(value).__name__:.100}"
    raise ConfigurationError(f"ping must be a URL or a mapping of events to URLs, got {kind}. Use {_EXAMPLE}")


def _derive_urls(parts: SplitResult) -> PingURLs:
    if not parts.path.strip("/"):
        raise ConfigurationError(f"ping names a host but no check. Use the full URL: {_EXAMPLE}")
    return PingURLs(**templates_for(parts))


def _parse_url(what: str, url: object) -> SplitResult:
    """Split and validate one URL."""
    if isinstance(url, str) and len(url) > MAX_URL_LENGTH:
        raise ConfigurationError(f"{what} is limited to {MAX_URL_LENGTH} characters, got {len(url)}. Use {_EXAMPLE}")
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
    elif not re.fullmatch(r"[!-z|~]*", _PLACEHOLDER.sub("", text)):  # Printable ASCII, except spaces and braces.
        problem = (
            f"has characters that must be percent-encoded, such as %20; placeholders are {JOB}, {SLUG} and {RUN_ID}"
        )
    else:
        return parts
    raise ConfigurationError(f"{what} {problem}. The URL is not shown because it may be secret. Use {_EXAMPLE}")
