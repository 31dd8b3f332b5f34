"""The list of jobs, with its counts, filters and search."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import datetime

from leaselib._model.views import Run
from leaselib._monitoring.display import describe_failed_slots, has_earlier_failures
from leaselib._monitoring.listing import JobFilter
from leaselib._monitoring.views import JobView
from leaselib.dashboard._html import Html, element, join
from leaselib.dashboard._queries import JobList, Selection
from leaselib.dashboard._views import graphics
from leaselib.dashboard._views.components import (
    Row,
    alert,
    describe_schedule,
    filter_bar,
    filter_link,
    fleet_alerts,
    heading,
    job_badges,
    job_link,
    job_url,
    live_run,
    note,
    overdue_cause,
    pager,
    relative_time,
    run_url,
    runner_name,
    success_rate,
    table,
    worker_summary,
)
from leaselib.dashboard._views.forms import DISMISS_NOTE, Forms, hidden, toolbar
from leaselib.dashboard._views.layout import Page

COLUMNS = ("Job", "State", "Next run", "Recent runs", "Success rate", "Runner")

FILTER_CLASSES = {"failed": "failed", "overdue": "overdue", "lost": "overdue", "blocked": "overdue", "hung": "overdue"}
"""How each filter that finds trouble is highlighted."""
FILTER_LABELS = {"lost": "With lost slots", "code": "In code"}
FILTER_SUBJECTS = {"all": "jobs", "lost": "jobs with lost slots", "code": "jobs in code"}


def jobs_page(listing: JobList, now: datetime, forms: Forms, *, details: bool) -> Page:
    selection = listing.selection
    rows = [_row(job, listing.histories.get(job.name, ()), now, details=details) for job in listing.jobs]
    notice = "Only some of the jobs were examined. Search for a job's full name under All to find it."
    content = join(
        heading("Jobs", _search_form(selection), count=worker_summary(listing.fleet)),
        *fleet_alerts(listing.fleet, has_stored_jobs=listing.counts["all"] != listing.counts["code"]),
        _overdue_alert(listing, details=details),
        filter_bar("Job filters", [_filter_link(listing, job_filter) for job_filter in listing.counts]),
        _lost_slot_actions(listing, forms) if rows else None,
        table("Jobs", COLUMNS, rows, "jobs", _empty_message(selection)),
        note(notice) if listing.incomplete else None,
        pager(selection.page_number, listing.page_count, selection.url, has_next=listing.has_next),
    )
    return Page(title="Jobs", tab="./", content=content)


def _overdue_alert(listing: JobList, *, details: bool) -> Html | None:
    """Explain one overdue job, because a backlog may be on no visible row. Without instances, the cause is known."""
    job = listing.first_overdue
    cause = overdue_cause(job, details=details) if job and listing.fleet.running else None
    if job is None or cause is None:
        return None
    return alert("overdue", "Job ", job_link(job.name), " is overdue. ", cause)


def _lost_slot_actions(listing: JobList, forms: Forms) -> Html | None:
    if listing.lost_slots is None:
        return None
    search = listing.selection.search
    jobs = f"every job whose name contains “{search}”" if search else "every job"
    scope = join(note(f"This covers {jobs}, on all pages."), hidden("q", search))
    total = f"{listing.lost_slots.of('lost slot')} in total. Rerun or dismiss them."
    return join(
        element("p", total, data_key="lost"),
        toolbar(
            forms.form("rerun_all_missing", scope, hidden("lost", 1)),
            forms.form("dismiss_all", scope, note(DISMISS_NOTE)),
        ),
    )


def _empty_message(selection: Selection) -> str:
    subject = FILTER_SUBJECTS.get(selection.job_filter, f"{selection.job_filter} jobs")
    if selection.page_number > 1:
        return f"There are no more {subject}."
    if selection.search:
        return f"No {subject} match your search."
    if selection.job_filter == "all":
        return "No jobs yet. Jobs appear here when a scheduler starts."
    return f"No {subject}."


def _filter_link(listing: JobList, job_filter: JobFilter) -> Html:
    count = listing.counts[job_filter]
    return filter_link(
        FILTER_LABELS.get(job_filter, job_filter.capitalize()),
        count,
        Selection(job_filter, listing.selection.search).url(1),
        selected=job_filter == listing.selection.job_filter,
        css_class=FILTER_CLASSES.get(job_filter) if count.value else None,
    )


def _search_form(selection: Selection) -> Html:
    job_filter, search, _ = selection
    return element(
        "form",
        element("label", "Search", for_="q"),
        element("input", type="search", id="q", name="q", value=search, autocomplete="off", spellcheck="false"),
        element("button", "Search"),
        None if job_filter == "all" else element("input", type="hidden", name="filter", value=job_filter),
        role="search",
        method="get",
        action="./",
    )


def _row(job: JobView, history: Sequence[Run], now: datetime, *, details: bool) -> Row:
    latest = live_run(job, now) or job.last
    handler = None if job.handler is None else join("; handler ", element("bdi", job.handler))
    cells = [
        join(job_link(job.name), element("small", describe_schedule(job.schedule), handler)),
        join(*job_badges(job, now), *_trouble(job, details=details)),
        _next_run(job, now),
        graphics.sparkline(history, now),
        success_rate(job),
        runner_name(latest.runner) if latest else None,
    ]
    return Row(key=job.name, cells=cells)


def _trouble(job: JobView, *, details: bool) -> Iterator[Html]:
    if details and job.last_error:
        yield element("small", element("bdi", job.last_error))
    if job.failed and job.failures and not job.missed:
        yield element("small", element("a", "View the failure", href=run_url(job.name, job.failures[0])))
    if has_earlier_failures(job):
        yield element("small", element("a", describe_failed_slots(job.failed_slots), href=job_url(job.name)))
    if cause := overdue_cause(job, details=details):
        yield element("small", cause)


def _next_run(job: JobView, now: datetime) -> str | None:
    if job.next is not None:
        return relative_time(job.next, now)
    if job.finished:
        return None
    if job.paused:
        return "when resumed"
    if not job.has_instance:
        return "no running instance"
    return None
