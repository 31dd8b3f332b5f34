"""Parts of pages: the document around them, tables, instants, states. Pure.

Links and forms lead to the last part of the address alone, so that the pages work under any prefix, also behind a proxy
that doesn't tell of it.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from datetime import datetime
from urllib.parse import urlencode

from leaselib._model.views import Run
from leaselib._monitoring.display import lease_state
from leaselib._monitoring.overview import JobView, read_schedule
from leaselib._util.formatting import SECOND, format_duration, format_iso, format_time
from leaselib.dashboard import _drawing as draw
from leaselib.dashboard._html import Html, element, join
from leaselib.schedules._words import in_words

PAGES = {"./": "Jobs", "instances": "Instances", "store": "Store", "log": "Log"}
Row = tuple[str, Sequence[object]]
"""The key by which a row keeps its place on the page, and its cells."""


def layout(page: str, title: str, where: str, now: datetime | None, version: str, *inside: object) -> Html:
    """The whole document. `page` is the link that it belongs to."""
    links = [
        element("li", element("a", name, href=href, aria_current="page" if href == page else None))
        for href, name in PAGES.items()
    ]
    clock = (
        join("store's clock ", element("time", f"{now:%H:%M:%S}", datetime=format_iso(now)), " UTC") if now else None
    )
    live = element("button", "Pause updates", type="button", id="live", hidden=True)
    head = element(
        "head",
        element("meta", charset="utf-8"),
        element("meta", name="viewport", content="width=device-width, initial-scale=1"),
        element("meta", name="color-scheme", content="light dark"),
        element("title", f"{title} · leaselib"),
        element("link", rel="icon", href=f"icon.svg?{version}", type="image/svg+xml"),
        element("link", rel="stylesheet", href=f"style.css?{version}"),
        element("script", src=f"live.js?{version}", defer=True),
    )
    body = element(
        "body",
        element("a", "Skip to content", class_="skip", href="#page"),
        element(
            "header",
            element("a", draw.logo(), "leaselib", class_="brand", href="./"),
            element("nav", element("ul", *links), aria_label="Pages"),
            element("p", where, class_="where"),
        ),
        element("p", id="trouble", role="status"),
        element("main", *inside, id="page", tabindex="-1"),
        element("footer", element("p", clock, id="clock"), live),
    )
    return join(Html("<!doctype html>\n"), element("html", head, body, lang="en"))


def heading(title: object, count: str | None = None, *more: object) -> Html:
    """A page's first line."""
    told = element("span", count, class_="count") if count else None
    return element("div", element("h1", title), told, *more, class_="head")


def facts(told: Iterable[tuple[str, object]]) -> Html:
    return element("dl", *(element("div", element("dt", name), element("dd", how)) for name, how in told))


def job_link(name: str) -> Html:
    return element("a", element("bdi", name), href=link_to(name))


def link_to(job: str) -> str:
    """The address of a job's own page, seen from any other."""
    return f"job?{urlencode({'name': job}, errors='replace')}"


def at_work(view: JobView, now: datetime) -> Run | None:
    """The latest run whose lease is live."""
    return next((run for run in reversed(view.unfinished) if lease_state(run, now)[0] == "live"), None)


def states(view: JobView, now: datetime) -> list[Html]:
    """How the job is, and what is special about it."""
    found = []
    if view.error:
        found.append(draw.badge("trouble", "unreadable"))
    elif view.unfinished:
        found.append(run_state(at_work(view, now) or view.unfinished[-1], now))
    elif view.last:
        found.append(run_state(view.last, now))
    else:
        found.append(draw.badge("waiting", "no run yet"))
    if view.overdue_since:
        found.append(draw.badge("overdue", f"overdue {format_duration((now - view.overdue_since) / SECOND)}"))
    if view.paused:
        found.append(draw.badge("paused", "paused"))
    if view.rescheduled:
        found.append(draw.badge("changed", "rescheduled"))
    return found


def run_state(run: Run, now: datetime) -> Html:
    """How a run is, or ended."""
    lease, left_s = lease_state(run, now)
    if lease is None:
        return draw.badge(run.status, run.status)
    if lease == "live":
        return draw.badge("running", "running")
    what = "lease ran out" if lease == "expired" else "handed over"
    return draw.badge(lease, f"{what} {format_duration(-left_s)} ago")


def success(view: JobView) -> object:
    ended = sum(view.counts.get(status, 0) for status in ("success", "failed", "interrupted"))
    if not ended:
        return "–"
    part = view.counts.get("success", 0) / ended
    words = f"{100 if part == 1 else min(99, round(100 * part))} %"
    return element("span", words, class_="rate" if part == 1 else "rate low", title=f"of the newest {ended} runs")


def words_of(schedule: str | None) -> str:
    """When a job is due, as one says it."""
    known = read_schedule(schedule)
    return in_words(known) if known else schedule or "no instance has it now"


def when(instant: datetime, now: datetime) -> Html:
    """An instant as its distance from now, and to the second; programs find all of it."""
    seconds = (instant - now) / SECOND
    words = f"in {format_duration(seconds)}" if seconds >= 0 else f"{format_duration(-seconds)} ago"
    exact = format_time(instant.replace(microsecond=0), now).replace("Z", " UTC")
    return element("time", words, " ", element("small", exact), datetime=format_iso(instant))


def table(caption: str, titles: Sequence[str], rows: Iterable[Row], kind: str) -> Html:
    """A table. Roles are written out, as the narrow layout takes them away in some browsers."""
    heads = [element("th", title, scope="col", role="columnheader") for title in titles]
    return element(
        "table",
        element("caption", caption),
        element("thead", element("tr", *heads, role="row"), role="rowgroup"),
        element("tbody", *(_row(titles, *row) for row in rows), role="rowgroup"),
        class_=kind,
        role="table",
    )


def _row(titles: Sequence[str], key: str, cells: Sequence[object]) -> Html:
    first, *others = cells
    head = element("th", first, scope="row", role="rowheader")
    told = (element("td", cell, role="cell", data_title=title) for title, cell in zip(titles[1:], others, strict=True))
    return element("tr", head, *told, role="row", data_key=key)
