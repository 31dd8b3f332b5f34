"""The searchable list of all jobs."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime
from urllib.parse import urlencode

from leaselib._model.views import Run
from leaselib._monitoring.views import JobView
from leaselib.dashboard._html import Html, element, join
from leaselib.dashboard._queries import JobList
from leaselib.dashboard._views import graphics
from leaselib.dashboard._views.components import (
    Row,
    describe_schedule,
    empty_state,
    heading,
    job_badges,
    job_link,
    live_run,
    relative_time,
    runner_name,
    success_rate,
    table,
)
from leaselib.dashboard._views.layout import Page

COLUMNS = ("Job", "State", "Next run", "Recent runs", "Success rate", "Runner")


def jobs_page(listing: JobList, now: datetime) -> Page:
    count = f"{listing.total_count:,}"
    if listing.search:
        count = f"{listing.match_count:,} of {count}"
    if listing.jobs:
        rows = [_row(job, listing.histories.get(job.name, ()), now) for job in listing.jobs]
        body = join(table("Jobs", COLUMNS, rows, "jobs"), _pagination(listing))
    elif listing.search:
        body = empty_state("No jobs match your search.")
    else:
        body = empty_state("No jobs yet. Jobs appear here when a scheduler starts.")
    return Page(title="Jobs", tab="./", content=join(heading("Jobs", _search_form(listing.search), count=count), body))


def _search_form(search: str) -> Html:
    return element(
        "form",
        element("label", "Search", for_="q"),
        element("input", type="search", id="q", name="q", value=search, autocomplete="off", spellcheck="false"),
        element("button", "Search"),
        role="search",
        method="get",
        action="./",
    )


def _row(job: JobView, history: Sequence[Run], now: datetime) -> Row:
    running = live_run(job, now)
    latest = running or job.last
    cells = [
        join(job_link(job.name), element("small", describe_schedule(job.schedule))),
        join(*job_badges(job, now), graphics.lease_bar(running, now) if running else None),
        _next_run(job, now),
        graphics.sparkline(history, now),
        success_rate(job),
        runner_name(latest.runner) if latest else None,
    ]
    return Row(key=job.name, cells=cells)


def _next_run(job: JobView, now: datetime) -> str | None:
    if job.next is not None:
        return relative_time(job.next, now)
    if job.paused:
        return "when resumed"
    if not any(definition.alive for definition in job.versions):
        return "no running instance"
    return None


def _pagination(listing: JobList) -> Html | None:
    if listing.page_count == 1:
        return None
    return element(
        "nav",
        element("a", "Previous", href=_page_url(listing, listing.page_number - 1), rel="prev"),
        element("span", f"Page {listing.page_number:,} of {listing.page_count:,}"),
        element("a", "Next", href=_page_url(listing, listing.page_number + 1), rel="next"),
        class_="pager",
        aria_label="Pagination",
    )


def _page_url(listing: JobList, page_number: int) -> str | None:
    if not 1 <= page_number <= listing.page_count:
        return None
    query = {"q": listing.search} if listing.search else {}
    return f"./?{urlencode({**query, 'page': page_number})}"
