"""The document that surrounds every page."""

from dataclasses import dataclass
from datetime import datetime
from http import HTTPStatus

from leaselib._util.formatting import format_iso
from leaselib.dashboard._assets import asset_url
from leaselib.dashboard._html import Html, element, join
from leaselib.dashboard._views.components import absolute_time, alert, empty_state, heading
from leaselib.dashboard._views.graphics import logo

TABS = {
    "./": "Jobs",
    "handlers": "Handlers",
    "upcoming": "Upcoming",
    "failures": "Failures",
    "instances": "Instances",
    "store": "Store",
    "audit": "Audit log",
}
_DESTINATIONS = {"job": "the job", "failures": "the failures", "handlers": "the handlers", "repair": "the repair"}


@dataclass(frozen=True)
class Page:
    """A page's title and main content, and the key in `TABS` to highlight. A final page does not refresh."""

    title: str
    content: Html
    tab: str | None = None
    is_final: bool = False
    status: HTTPStatus = HTTPStatus.OK


def message_page(title: str, message: str, back_url: str | None = None) -> Page:
    return Page(title=title, content=join(heading(title), empty_state(message), _back_link(back_url)))


def refusal_page(
    title: str,
    message: str,
    form: Html | None,
    job: str | None,
    status: HTTPStatus,
    *,
    back_url: str | None = None,
    reason: str = "",
) -> Page:
    """Say why a form was refused, and show it again with the user's input if sending it again can help.

    Without a form, quote the `reason` that the user has typed for the audit log, so that they can copy it.
    """
    typed = form
    if form is None and reason:
        typed = element("p", "Your reason was not recorded: “", element("bdi", reason), "”", class_="muted")
    content = join(heading(title, count=job), alert("refusal", message), typed, _back_link(back_url))
    return Page(title=title, content=content, is_final=True, status=status)


def _back_link(url: str | None) -> Html | None:
    """Return the link that leads on from a message. After a form, `static/live.js` makes a reload lead there too."""
    if url is None:
        return None
    destination = _DESTINATIONS.get(url.partition("?")[0], "the overview")
    return element("p", element("a", f"Back to {destination}", href=url, id="back"))


def outage_page() -> Page:
    """Say that the store is unavailable.

    If a refresh returns this page, `static/live.js` keeps the old content, and shows the text of `#outage` as an error.
    """
    text = element("span", "The store is unavailable. The server log has the cause.", id="outage")
    message = element("p", text, " This page retries automatically.", class_="empty")
    content = join(heading("Store unavailable"), message)
    return Page(title="Store unavailable", content=content, status=HTTPStatus.SERVICE_UNAVAILABLE)


def render_document(page: Page, store_label: str, now: datetime | None) -> Html:
    body = element(
        "body",
        element("a", "Skip to content", class_="skip-link", href="#page"),
        _header(page.tab, store_label),
        element("p", id="refresh-error", role="status"),
        element("main", page.content, id="page", tabindex="-1", data_final=page.is_final),
        _footer(now),
    )
    return join(Html("<!doctype html>\n"), element("html", _head(page.title), body, lang="en"))


def _head(title: str) -> Html:
    return element(
        "head",
        element("meta", charset="utf-8"),
        element("meta", name="viewport", content="width=device-width, initial-scale=1"),
        element("meta", name="color-scheme", content="light dark"),
        element("title", f"{title} · leaselib"),
        element("link", rel="icon", href=asset_url("icon.svg"), type="image/svg+xml"),
        element("link", rel="stylesheet", href=asset_url("style.css")),
        element("script", src=asset_url("timezone.js"), defer=True),
        element("script", src=asset_url("live.js"), defer=True),
    )


def _header(current_tab: str | None, store_label: str) -> Html:
    tabs = [
        element("li", element("a", label, href=url, aria_current="page" if url == current_tab else None))
        for url, label in TABS.items()
    ]
    return element(
        "header",
        element("a", logo(), "leaselib", class_="brand", href="./"),
        element("nav", element("ul", *tabs), aria_label="Main"),
        element("p", store_label, class_="store-label"),
        element("select", element("option", "UTC", value="utc"), id="time-zone", aria_label="Time zone", hidden=True),
    )


def _footer(now: datetime | None) -> Html:
    store_time = None
    if now is not None:
        store_time = join("Store time: ", element("time", absolute_time("span", now, now), datetime=format_iso(now)))
    toggle = element("button", "Pause updates", type="button", id="toggle-updates", hidden=True)
    return element("footer", element("p", store_time, id="clock"), toggle)
