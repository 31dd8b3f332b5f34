"""The WSGI application: routing, authorization and error handling."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import replace
from datetime import datetime
from http import HTTPStatus
from typing import Any

from leaselib._util import clock
from leaselib._util.logs import get_logger
from leaselib._util.validation import suggest_name
from leaselib.dashboard._actions import ACTIONS, ActionRejectedError, Submission
from leaselib.dashboard._assets import CONTENT_TYPES, serve_asset
from leaselib.dashboard._csrf import TokenSigner, is_same_origin
from leaselib.dashboard._http import HttpError, Request, Response, parse_int
from leaselib.dashboard._queries import Queries
from leaselib.dashboard._views.audit import audit_page
from leaselib.dashboard._views.components import job_url
from leaselib.dashboard._views.forms import JobForms
from leaselib.dashboard._views.instances import instances_page
from leaselib.dashboard._views.job import job_page
from leaselib.dashboard._views.jobs import jobs_page
from leaselib.dashboard._views.layout import Page, message_page, render_document
from leaselib.dashboard._views.store import store_page
from leaselib.errors import ConfigurationError, StoreError
from leaselib.stores import NotInitializedError, Store

_log = get_logger("leaselib.dashboard")

Authorize = Callable[[dict[str, Any], str, str], str | None]
"""A function of (environ, action, job) that returns the user's name, or None to deny the action."""
OUTAGE_LOG_INTERVAL_MS = 60_000
"""Every open page polls once a second, so an outage is logged only this often."""


class Dashboard:
    """The thread-safe WSGI application that `dashboard()` returns. See that function for the arguments."""

    def __init__(
        self,
        store: Store,
        authorize: Authorize | None,
        *,
        details: bool,
        secret: str | None,
        hosts: Iterable[str] | None,
    ) -> None:
        self._store = store
        self._queries = Queries(store)
        self._authorize = authorize
        self._details = details
        self._signer = TokenSigner(store, secret)
        self._allowed_hosts = None if hosts is None else frozenset(hosts)
        self._store_label = f"{type(store).__name__.removesuffix('Store')}, namespace {store.namespace}"
        self._next_outage_log_ms = clock.SYSTEM.boot_ms()
        self._routes: dict[tuple[str, str], Callable[[Request], Response]] = {
            ("GET", ""): self._show_jobs,
            ("GET", "job"): self._show_job,
            ("GET", "instances"): self._show_instances,
            ("GET", "store"): self._show_store,
            ("GET", "audit"): self._show_audit_log,
            ("GET", "log"): self._show_audit_log,
            ("POST", "act"): self._perform_action,
            **{("GET", name): serve_asset for name in CONTENT_TYPES},
        }

    def __call__(self, environ: dict[str, Any], start_response: Callable[..., Any]) -> list[bytes]:
        """Handle one WSGI request."""
        request = Request(environ)
        response = self._handle(request)
        start_response(f"{response.status.value} {response.status.phrase}", response.all_headers())
        return [] if request.method == "HEAD" else [response.body]

    def _handle(self, request: Request) -> Response:
        """Turn exceptions into error pages. Unexpected messages may contain secrets, so they are only logged."""
        try:
            return self._dispatch(request)
        except HttpError as error:
            return self._error(error.status, str(error), error.job)
        except NotInitializedError:
            return self._render(message_page("Jobs", "This store has not been used yet. Start a scheduler on it."))
        except StoreError as error:
            return self._store_unavailable(request, error)
        except Exception:  # noqa: BLE001
            _log.exception("Dashboard request failed: %s %r", request.method, request.path)
            return self._error(HTTPStatus.INTERNAL_SERVER_ERROR, "The request failed. See the server log for details.")

    def _dispatch(self, request: Request) -> Response:
        if self._allowed_hosts is not None and request.hostname not in self._allowed_hosts:
            raise HttpError(HTTPStatus.FORBIDDEN, "The dashboard is not available under this host name.")
        mount_point = request.environ.get("SCRIPT_NAME")
        if mount_point and not request.path:  # Relative links need the trailing slash.
            return Response(HTTPStatus.PERMANENT_REDIRECT, headers={"Location": f"{mount_point.rpartition('/')[2]}/"})
        method = "GET" if request.method == "HEAD" else request.method
        handler = self._routes.get((method, request.route))
        if handler is not None:
            return handler(request)
        if method == "GET":
            raise HttpError(HTTPStatus.NOT_FOUND, "This page does not exist.")
        response = self._error(HTTPStatus.METHOD_NOT_ALLOWED, "This page accepts only GET and HEAD requests.")
        return replace(response, headers={"Allow": "GET, HEAD"})

    def _show_jobs(self, request: Request) -> Response:
        now = self._queries.now()
        search = request.query.get("q", "").strip()
        page_number = parse_int(request.query.get("page", "")) or 1
        return self._render(jobs_page(self._queries.job_list(search, page_number, now), now), now)

    def _show_job(self, request: Request) -> Response:
        now = self._queries.now()
        name = request.query.get("name", "")
        names = self._queries.job_names()
        if name not in names:
            raise HttpError(HTTPStatus.NOT_FOUND, f"Unknown job {name!r:.200}. {suggest_name(name, names)}")
        (job,) = self._queries.job_views([name], now)
        users = {action: self._authorized_user(request, action, name) for action in ACTIONS}
        tokens = {action: self._signer.sign(user) for action, user in users.items() if user is not None}
        forms = JobForms(job=job, tokens=tokens, completed_action=request.query.get("done"))
        return self._render(job_page(job, self._queries.runs(name), now, forms, details=self._details), now)

    def _show_instances(self, _request: Request) -> Response:
        now = self._queries.now()
        return self._render(instances_page(self._queries.instances(), now), now)

    def _show_store(self, _request: Request) -> Response:
        report = self._queries.store_report()
        return self._render(store_page(self._store_label, report), report.clock.now)

    def _show_audit_log(self, _request: Request) -> Response:
        now = self._queries.now()
        return self._render(audit_page(self._queries.audit_log(), now), now)

    def _perform_action(self, request: Request) -> Response:
        fields = request.read_form()
        action = fields.get("act", "")
        job = fields.get("job", "")
        if action not in ACTIONS:
            raise HttpError(HTTPStatus.BAD_REQUEST, "The form is invalid or names an unknown action.")
        _require_same_origin(request)
        user = self._authorized_user(request, action, job)
        if user is None:
            raise HttpError(HTTPStatus.FORBIDDEN, "You do not have permission for this action. Nothing was changed.")
        if not self._signer.verify(fields.get("token", ""), user):
            raise HttpError(HTTPStatus.FORBIDDEN, "The form has expired. Reload the job page and try again.", job)
        submission = Submission(job=job, actor=user, reason=fields.get("why", ""), fields=fields)
        try:
            ACTIONS[action].perform(self._store, submission)
        except (ActionRejectedError, ConfigurationError) as error:
            raise HttpError(HTTPStatus.CONFLICT, str(error), job) from error
        return Response(HTTPStatus.SEE_OTHER, headers={"Location": f"{job_url(job)}&done={action}"})

    def _authorized_user(self, request: Request, action: str, job: str) -> str | None:
        """Return the user's name if they may perform the action. Any false value from `authorize` denies it."""
        user = self._authorize(request.environ, action, job) if self._authorize else None
        if not user:
            return None
        if not isinstance(user, str):
            raise ConfigurationError(f"authorize must return the user's name or None, got {user!r:.100}.")
        return user

    def _store_unavailable(self, request: Request, error: StoreError) -> Response:
        is_action = request.method == "POST"
        now_ms = clock.SYSTEM.boot_ms()
        if is_action or now_ms >= self._next_outage_log_ms:
            self._next_outage_log_ms = now_ms + OUTAGE_LOG_INTERVAL_MS
            _log.warning("The dashboard cannot access the store: %s", error)
        if is_action:
            message = "The store did not confirm the action. It will not be retried; check whether it took effect."
        else:
            message = "The store is unavailable. This page retries automatically."
        return self._error(HTTPStatus.SERVICE_UNAVAILABLE, message)

    def _error(self, status: HTTPStatus, message: str, job: str | None = None) -> Response:
        return self._render(message_page(status.phrase, message, job), status=status)

    def _render(self, page: Page, now: datetime | None = None, status: HTTPStatus = HTTPStatus.OK) -> Response:
        return Response(status, render_document(page, self._store_label, now).encode("utf-8", "replace"))


def _require_same_origin(request: Request) -> None:
    if is_same_origin(request.environ):
        return
    _log.warning(
        "Rejected a dashboard action from origin %.200r at host %.200r. If you use a reverse proxy, make it forward "
        "the original host and port in the Host or X-Forwarded-Host header.",
        request.environ.get("HTTP_ORIGIN"),
        request.environ.get("HTTP_HOST"),
    )
    raise HttpError(HTTPStatus.FORBIDDEN, "The request came from another site. Nothing was changed.")
