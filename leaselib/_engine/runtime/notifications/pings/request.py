"""Send one ping to a monitoring service, and classify the response. Errors never contain the URL.

A *check* is what the service tracks with the pings, usually one job.
"""

import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext, suppress
from http import HTTPStatus
from urllib.parse import urlsplit

from leaselib._jobs.config.ping_urls import opener

_RETRYABLE_CLIENT_ERRORS = (HTTPStatus.REQUEST_TIMEOUT, HTTPStatus.TOO_EARLY)
_MAX_RETRY_AFTER_S = 300
_MAX_BODY_BYTES = 64


class PingError(Exception):
    """A ping was not delivered."""


class TransientPingError(PingError):
    """A ping was not delivered, but a retry may succeed.

    Attributes:
        retry_after_s: The delay that the service asked for, or 0.
    """

    def __init__(self, message: str, retry_after_s: int = 0) -> None:
        super().__init__(message)
        self.retry_after_s = retry_after_s


class RateLimitError(TransientPingError):
    """The service has received too many pings for one check."""


def send_ping(url: str, timeout_s: float) -> None:
    """Request a URL once, or raise PingError."""
    # healthchecks.io answers with status 200 when it ignores a ping to a UUID.
    body = _fetch(url, timeout_s).strip()
    if body == b"OK (not found)":
        raise PingError("the check was not found")
    if body == b"OK (rate limited)":
        raise RateLimitError("the check is rate limited")


def _fetch(url: str, timeout_s: float) -> bytes:
    """Return the beginning of a successful response's body."""
    # These modules are slow to import. Parsing the `ping` option has already loaded them.
    from urllib.error import HTTPError
    from urllib.request import Request

    body, ends_on_other_page = b"", False
    try:
        request = Request(url, headers={"User-Agent": "leaselib"})  # noqa: S310  The scheme has been validated.
        # The status has confirmed the delivery, so an unreadable body must not cause a retry.
        with _without_tracing(), opener().open(request, timeout=timeout_s) as response, suppress(Exception):
            is_page = response.headers.get_content_type() == "text/html"
            ends_on_other_page = is_page and _path(response.url) != _path(url)
            body = response.read(_MAX_BODY_BYTES)
    except HTTPError as error:
        error.close()
        raise _status_error(error.code, error.headers.get("Retry-After", "")) from None
    except Exception as error:  # noqa: BLE001  A malformed response can raise almost anything.
        reason = getattr(error, "reason", None)
        cause = reason if isinstance(reason, OSError) else error
        if refusal := re.match("Tunnel connection failed: ([0-9]{3})", str(cause)):
            advice = "Check the proxy's rules and login, or add the host to no_proxy"
            raise TransientPingError(f"the proxy answered with HTTP status {refusal[1]}. {advice}") from None
        raise TransientPingError(getattr(cause, "strerror", None) or type(cause).__name__) from None
    if ends_on_other_page:
        raise PingError("it was redirected to a web page. If that is a login page, exempt the ping URL from the login")
    return body


@contextmanager
def _without_tracing() -> Iterator[None]:
    """Keep the URL from the tools that record each HTTP request, if the application has loaded them."""
    opentelemetry = sys.modules.get("opentelemetry.instrumentation.utils")
    without_span = getattr(opentelemetry, "suppress_instrumentation", nullcontext)
    # Sentry adds a breadcrumb to its current scope, so give it one that is then discarded.
    temporary_scope = getattr(sys.modules.get("sentry_sdk"), "isolation_scope", nullcontext)
    with without_span(), temporary_scope():
        yield


def _path(url: str) -> str:
    return urlsplit(url).path.rstrip("/")


def _status_error(status: int, retry_after: str) -> PingError:
    message = f"HTTP status {status}"
    retry_after_s = 0
    if re.fullmatch("[0-9]{1,9}", retry_after):  # The header may also be missing, or hold a date.
        retry_after_s = min(int(retry_after), _MAX_RETRY_AFTER_S)
    if status == HTTPStatus.TOO_MANY_REQUESTS:
        return RateLimitError(f"the check is rate limited ({message})", retry_after_s)
    if status >= HTTPStatus.INTERNAL_SERVER_ERROR or status in _RETRYABLE_CLIENT_ERRORS:
        return TransientPingError(message, retry_after_s)
    return PingError(message)
