"""The running or the finished jobs of one handler."""

from __future__ import annotations

from datetime import datetime

from leaselib.dashboard._html import Html, element, join
from leaselib.dashboard._queries import HandlerSelection, JobList
from leaselib.dashboard._views.components import handler_lists, heading, note, pager, table
from leaselib.dashboard._views.jobs import COLUMNS, INCOMPLETE_NOTE, job_row
from leaselib.dashboard._views.layout import Page


def handler_jobs_page(selection: HandlerSelection, job_list: JobList, now: datetime, *, details: bool) -> Page:
    title = f"{selection.state.capitalize()} jobs"
    rows = [job_row(job, job_list, now, details=details) for job in job_list.jobs]
    content = join(
        heading(join(f"{title} of ", element("bdi", selection.handler)), _search_form(selection)),
        handler_lists(selection.handler, selected=selection.state),
        table(title, COLUMNS, rows, "jobs", _why_empty(selection)),
        note(INCOMPLETE_NOTE) if job_list.incomplete else None,
        pager(selection.page_number, None, selection.url, has_next=job_list.has_next),
    )
    return Page(title=title, tab="handlers", content=content)


def _why_empty(selection: HandlerSelection) -> str:
    if selection.page_number > 1:
        return "There are no more jobs to list."
    if selection.search:
        return f"No {selection.state} jobs match your search."
    if selection.state == "finished":
        return "No finished jobs found. A finished job is deleted when its retention ends."
    return "No jobs are running."


def _search_form(selection: HandlerSelection) -> Html:
    return element(
        "form",
        element("label", "Search", for_="q"),
        element("input", type="search", id="q", name="q", value=selection.search, autocomplete="off"),
        element("button", "Search"),
        element("input", type="hidden", name="handler", value=selection.handler),
        role="search",
        method="get",
        action=selection.state,
    )
