"""The WSGI application: which page an address means, what every answer has, and what happens when something fails.

Each request is served by a thread of the server's; they share what `_looks` remembers, and when trouble was logged.
Nothing that was raised reaches a browser: it is logged.
"""

from __future__ import annotations

import hashlib
import logging
import re
from collections.abc import Callable, Iterable, Mapping
from importlib import resources
from typing import Any, NamedTuple
from urllib.parse import parse_qsl

from leaselib._util import clock as _clock
from leaselib._util.validation import suggest_name
from leaselib.dashboard import _acts, _pages
from leaselib.dashboard._html import Html, element, join
from leaselib.dashboard._job import job as job_page
from leaselib.dashboard._looks import Looks
from leaselib.dashboard._parts import PAGES, heading, layout, link_to
from leaselib.errors import ConfigurationError, StoreError
from leaselib.stores import Store
from leaselib.stores._connection import NotInitializedError

_log = logging.getLogger("leaselib.dashboard")
ASSETS = {"style.css": "text/css", "live.js": "text/javascript", "icon.svg": "image/svg+xml"}
FILES = {name: (resources.files("leaselib.dashboard") / name).read_bytes() for name in ASSETS}
VERSION = hashlib.sha256(b"".join(FILES.values())).hexdigest()[:12]
MOST_BYTES = 16_384
"""Forms are smaller."""
QUIET_MS = 60_000
"""Each open page asks once a second; that the store fails them is logged once in so long."""
HEADERS = {
    "Content-Security-Policy": "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; "
    "connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
    "X-Content-Type-Options": "nosniff",
    "X-Frame-Options": "DENY",
    "Referrer-Policy": "same-origin",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Cache-Control": "no-store",
}
"""With every answer: nothing runs, loads or sends but what is the dashboard's own, and nobody keeps a copy."""


class Answer(NamedTuple):
    """What goes back."""

    status: str
    body: bytes = b""
    headers: Mapping[str, str] = {}


class Request(NamedTuple):
    """What was asked."""

    environ: dict[str, Any]
    page: str  # the last part of the address
    given: Mapping[str, str]  # behind its question mark


class Dashboard:
    """See `leaselib.dashboard.dashboard`."""

    def __init__(
        self,
        store: Store,
        authorize: _acts.Authorize | None,
        *,
        details: bool,
        secret: str | None,
        hosts: Iterable[str] | None,
    ) -> None:
        self._store, self._looks, self._authorize, self._details = store, Looks(store), authorize, details
        self._key, self._hosts = _acts.Key(store, secret), None if hosts is None else frozenset(hosts)
        self._place = f"{type(store).__name__.removesuffix('Store')}, namespace {store.namespace}"
        self._quiet_until_ms = 0

    def __call__(self, environ: dict[str, Any], start_response: Callable[..., Any]) -> list[bytes]:
        answer = self._answer(environ)
        headers = {**HEADERS, "Content-Type": "text/html; charset=utf-8", "Content-Length": str(len(answer.body))}
        start_response(answer.status, list({**headers, **answer.headers}.items()))
        return [] if environ["REQUEST_METHOD"] == "HEAD" else [answer.body]

    def _answer(self, environ: dict[str, Any]) -> Answer:
        path, method = environ.get("PATH_INFO", ""), environ["REQUEST_METHOD"]
        request = Request(environ, path.rpartition("/")[2], _fields(environ.get("QUERY_STRING", "")))
        try:
            host = re.sub(r":[0-9]+\Z", "", environ.get("HTTP_HOST", "").lower())
            if self._hosts is not None and host not in self._hosts:
                return self._say("403 Forbidden", "This dashboard has another address.")
            if path == "" and environ.get("SCRIPT_NAME"):  # links start from the folder that the pages are in
                folder = environ["SCRIPT_NAME"].rpartition("/")[2]
                return Answer("308 Permanent Redirect", headers={"Location": f"{folder}/"})
            if method == "POST" and request.page == "act":
                return self._act(request)
            if method not in ("GET", "HEAD"):
                return self._say("405 Method Not Allowed", "This address is only for looking.", {"Allow": "GET, HEAD"})
            if request.page in ASSETS:
                return _asset(request.page, environ.get("QUERY_STRING", ""))
            return self._page(request)
        except NotInitializedError:
            return self._say("200 OK", "No instance has used this store yet. Start your program, and it shows here.")
        except StoreError as error:
            if (now_ms := _clock.SYSTEM.boot_ms()) >= self._quiet_until_ms or method == "POST":
                self._quiet_until_ms = now_ms + QUIET_MS
                _log.warning("the store doesn't answer the dashboard: %s", error)
            if method == "POST":
                words = "The store didn't confirm that. Go back to see whether it was done; it isn't tried again."
                return self._say("503 Service Unavailable", words)
            return self._say("503 Service Unavailable", "The store doesn't answer. This page goes on once it does.")
        except Exception:  # noqa: BLE001  whatever it is, browsers are told nothing of it
            _log.exception("the dashboard failed to answer %s %r", method, path)
            return self._say("500 Internal Server Error", "Something went wrong here. The program's log tells what.")

    def _page(self, request: Request) -> Answer:
        looks, given, now = self._looks, request.given, self._looks.now()
        link, title = request.page or "./", PAGES.get(request.page or "./", "")
        if request.page == "":
            search, page = given.get("q", "").strip(), _acts.number(given.get("page", "")) or 1
            body = _pages.jobs(looks.jobs(search, page, now), search, now)
        elif request.page == "job":
            name = given.get("name", "")
            if name not in (names := looks.names()):
                return self._say("404 Not Found", f"This store knows no job {name!r:.200}; {suggest_name(name, names)}")
            link, title, body = "./", name, self._job(request, name)
        elif request.page == "instances":
            body = _pages.instances(looks.instances(), now)
        elif request.page == "store":
            clock = looks.clock()
            body = _pages.store(self._place, clock, looks.answers_ms(), looks.findings())
        elif request.page == "log":
            body = _pages.log(looks.acts(), now)
        else:
            return self._say("404 Not Found", "There is no such page.")
        return _document("200 OK", layout(link, title, self._place, now, VERSION, body))

    def _job(self, request: Request, name: str) -> Html:
        now = self._looks.now()
        (view,) = self._looks.views([name], now)
        allowed = {act: by for act in _acts.ACTS if (by := self._who(request, act, name))}
        forms = _acts.Forms(allowed, self._key, name)
        done = _acts.message(request.given.get("done", "")) if allowed else None
        return join(done, job_page(view, self._looks.runs(name), now, forms, details=self._details))

    def _who(self, request: Request, act: str, job: str) -> str | None:
        """The name of the user, if he may do that."""
        name = self._authorize(request.environ, act, job) if self._authorize else None
        if name is not None and not isinstance(name, str):
            raise ConfigurationError(f"authorize returns the user's name, or None if he may not; not {name!r:.100}")
        return name or None

    def _act(self, request: Request) -> Answer:
        given = _form(request.environ)
        act, job = given.get("act", ""), given.get("job", "")
        if act not in _acts.ACTS:
            return self._say("400 Bad Request", "There is no such act.")
        if not _acts.is_own(request.environ):
            _log.warning(
                "an act from the origin %.200r was refused at the host %.200r. If that is your proxy, have it send "
                "Host or X-Forwarded-Host as the browser did, with the port",
                request.environ.get("HTTP_ORIGIN"),
                request.environ.get("HTTP_HOST"),
            )
            return self._say("403 Forbidden", "This was sent from a page elsewhere, so nothing was done.")
        by = self._who(request, act, job)
        if by is None:
            return self._say("403 Forbidden", "You may not do that to this job. Nothing was done.")
        if not self._key.holds(given.get("token", ""), by):
            return self._say("403 Forbidden", "That form was too old. Nothing was done: open the job again.", job=job)
        try:
            _acts.do(self._store, act, job, by, given)
        except _acts.Refused as refused:
            return self._say("409 Conflict", str(refused), job=job)
        return Answer("303 See Other", headers={"Location": f"{link_to(job)}&done={act}"})

    def _say(self, status: str, words: str, headers: Mapping[str, str] | None = None, job: str | None = None) -> Answer:
        """A page with nothing but that."""
        back = element("p", element("a", "Back to the job", href=link_to(job))) if job else None
        title = "Jobs" if status == "200 OK" else status.partition(" ")[2]
        body = join(heading(title), element("p", words, class_="empty"), back)
        return _document(status, layout("", title, self._place, None, VERSION, body), headers or {})


def _document(status: str, page: Html, headers: Mapping[str, str] | None = None) -> Answer:
    return Answer(status, page.encode("utf-8", "replace"), headers or {})


def _asset(name: str, version: str) -> Answer:
    """A file that never changes under the address that pages have for it."""
    keep = "public, max-age=31536000, immutable" if version == VERSION else "no-cache"
    return Answer("200 OK", FILES[name], {"Content-Type": f"{ASSETS[name]}; charset=utf-8", "Cache-Control": keep})


def _fields(text: str) -> dict[str, str]:
    try:
        return dict(parse_qsl(text[:MOST_BYTES], keep_blank_values=True, max_num_fields=20, errors="replace"))
    except ValueError:  # more fields than any page has
        return {}


def _form(environ: Mapping[str, Any]) -> dict[str, str]:
    """What a form sent; nothing if that is no form's."""
    length = _acts.number(str(environ.get("CONTENT_LENGTH")))
    is_form = str(environ.get("CONTENT_TYPE")).startswith("application/x-www-form-urlencoded") and length <= MOST_BYTES
    if is_form and (request := environ.get("werkzeug.request")) is not None:  # a hook of Flask's may have read the body
        return dict(request.form.items())
    return _fields(environ["wsgi.input"].read(length).decode("utf-8", "replace")) if is_form else {}
