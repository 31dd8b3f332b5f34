"""Minimal WSGI request and response types."""

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Any
from urllib.parse import parse_qsl

MAX_FORM_BYTES = 16_384
MAX_FORM_FIELDS = 20
REDIRECT_BODY = b"Redirecting."
"""Every response needs a body. hypercorn 0.19 fails on an empty chunk, and earlier versions fail without a chunk."""
DEFAULT_HEADERS = {
    "Content-Security-Policy": (
        "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; "
        "connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'"
    ),
    "X-Content-Type-Options": "nosniff",
    "X-Frame-Options": "DENY",
    "Referrer-Policy": "same-origin",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Cache-Control": "no-store",
    "Content-Type": "text/html; charset=utf-8",
}


class Request:
    """A parsed WSGI request."""

    def __init__(self, environ: dict[str, Any]) -> None:
        self.environ = environ
        self.method: str = environ["REQUEST_METHOD"]
        self.path: str = environ.get("PATH_INFO", "")
        self.route = self.path.rpartition("/")[2]  # Only the last segment counts, so that any prefix works.
        query = environ.get("QUERY_STRING", "")
        self.is_too_long = len(query) > MAX_FORM_BYTES
        self.query = {} if self.is_too_long else _parse_fields(query)
        self.hostname = re.sub(r":[0-9]+\Z", "", environ.get("HTTP_HOST", "").lower())

    def read_form(self) -> dict[str, str]:
        """Return the submitted fields, or no fields if the body is not a form. Raise `HttpError` if it is too large."""
        length = parse_int(str(self.environ.get("CONTENT_LENGTH"))) or 0
        is_form = str(self.environ.get("CONTENT_TYPE")).startswith("application/x-www-form-urlencoded")
        if not is_form:
            return {}
        if length > MAX_FORM_BYTES:
            raise HttpError(
                HTTPStatus.REQUEST_ENTITY_TOO_LARGE,
                f"The form is too large: it has {length:,} bytes, and the limit is {MAX_FORM_BYTES:,}. Nothing was "
                "changed. Go back and shorten your input.",
            )
        flask_request = self.environ.get("werkzeug.request")
        if flask_request is not None:  # A Flask hook may have consumed the body already.
            return dict(flask_request.form.items())
        return _parse_fields(self.environ["wsgi.input"].read(length).decode("utf-8", "replace"))


@dataclass(frozen=True)
class Response:
    """An HTTP response. Its headers override `DEFAULT_HEADERS`."""

    status: HTTPStatus
    body: bytes
    headers: Mapping[str, str] = field(default_factory=dict)

    def send(self, request: Request, start_response: Callable[..., Any]) -> list[bytes]:
        """Start the response, and return the chunks of its body. For HEAD, return none rather than an empty one."""
        headers = {**DEFAULT_HEADERS, "Content-Length": str(len(self.body)), **self.headers}
        start_response(f"{self.status.value} {self.status.phrase}", list(headers.items()))
        return [] if request.method == "HEAD" else [self.body]


@dataclass(frozen=True)
class Redirect:
    """The page that the user sees next, such as the one on which they can follow an action."""

    url: str

    def response(self) -> Response:
        return Response(HTTPStatus.SEE_OTHER, REDIRECT_BODY, {"Location": self.url})


class HttpError(Exception):
    """An error whose message is safe to show. If `job` is given, the error page links back to that job."""

    def __init__(self, status: HTTPStatus, message: str, job: str | None = None) -> None:
        super().__init__(message)
        self.status = status
        self.job = job


def plain_text(status: HTTPStatus, text: str) -> Response:
    """Return a response that contains only the text."""
    return Response(status, text.encode(), {"Content-Type": "text/plain; charset=utf-8"})


def parse_int(text: str) -> int | None:
    """Parse a non-negative integer that is small enough to be a time in milliseconds, or return None."""
    return int(text) if re.fullmatch("[0-9]{1,14}", text) else None


def _parse_fields(text: str) -> dict[str, str]:
    try:
        pairs = parse_qsl(text, keep_blank_values=True, max_num_fields=MAX_FORM_FIELDS)
    except ValueError:  # There are too many fields.
        return {}
    return dict(pairs)
