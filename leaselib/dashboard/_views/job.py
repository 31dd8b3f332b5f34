"""The page of one job: its active runs, schedule, actions and history."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from datetime import datetime

from leaselib._model.views import Override, Run
from leaselib._monitoring.display import (
    lease_left_s,
    lease_state,
    pluralize,
)
from leaselib._monitoring.overview import read_schedule
from leaselib._monitoring.views import JobDefinition, JobView, ProgressView
from leaselib._util.formatting import format_duration, format_iso
from leaselib.dashboard._html import Html, element, join
from leaselib.dashboard._queries import SPARKLINE_RUNS
from leaselib.dashboard._views import graphics
from leaselib.dashboard._views.components import (
    definition_list,
    describe_schedule,
    heading,
    job_badges,
    relative_time,
    run_badge,
    runner_name,
    success_rate,
)
from leaselib.dashboard._views.forms import JobForms
from leaselib.dashboard._views.history import run_history
from leaselib.dashboard._views.layout import Page

UPCOMING_SLOTS = 3


def job_page(job: JobView, runs: Sequence[Run], now: datetime, forms: JobForms, *, details: bool) -> Page:
    """Render a job. Without `details`, omit errors, results, checkpoints and progress texts."""
    active = [_active_run(run, job.progress.get(run.slot), now, forms, details=details) for run in job.unfinished]
    content = join(
        forms.confirmation(),
        heading(element("bdi", job.name), *job_badges(job, now)),
        _read_error(job.error, details=details) if job.error else None,
        element("section", *active, aria_label="Active runs", data_key="active") if active else None,
        definition_list(_summary(job, runs, now)),
        forms.toolbar(),
        element("h2", "Run history"),
        run_history(runs, job.skipped, now, details=details),
    )
    return Page(title=job.name, tab="./", content=content)


def _read_error(error: str, *, details: bool) -> Html:
    return element(
        "p", "Cannot read this job's records. ", error if details else None, class_="alert", data_key="alert"
    )


def _active_run(run: Run, progress: ProgressView | None, now: datetime, forms: JobForms, *, details: bool) -> Html:
    elapsed = format_duration(graphics.duration_s(run, now))
    if lease_state(run, now) == "live":
        lease = f"Its lease expires in {format_duration(lease_left_s(run, now))} unless renewed."
    else:
        lease = run_badge(run, now)
    return element(
        "div",
        element("p", f"Attempt {run.attempt} started {elapsed} ago on ", runner_name(run.runner), ". ", lease),
        graphics.lease_bar(run, now),
        _progress(progress, details=details) if progress else None,
        forms.cancel_form(run),
        class_="active-run",
        data_key=format_iso(run.slot),
    )


def _progress(progress: ProgressView, *, details: bool) -> Html:
    label = _format_amount(progress.done)
    if progress.total is not None:
        label += f" of {_format_amount(progress.total)}"
    if progress.left is not None:
        label += f", about {format_duration(progress.left.total_seconds())} left"
    if details and progress.text:
        label += f": {progress.text}"
    bar = None if progress.fraction is None else graphics.progress_bar(progress.fraction)
    return element("div", bar, element("span", label), class_="progress")


def _format_amount(amount: float) -> str:
    return f"{round(amount, 3):,.15g}"


def _summary(job: JobView, runs: Sequence[Run], now: datetime) -> Iterator[tuple[str, object]]:
    override = join("; set ", _attribution(job.rescheduled, now)) if job.rescheduled else None
    yield "Schedule", join(element("strong", describe_schedule(job.schedule)), override)
    if job.paused:
        end = join("; resumes ", relative_time(job.paused.until, now)) if job.paused.until else None
        yield "Paused", join(_attribution(job.paused, now), end)
    if slots := _upcoming_slots(job):
        yield "Next runs", element("ul", *(element("li", relative_time(slot, now)) for slot in slots), class_="slots")
    if job.overdue:
        yield "Overdue", join("The run due ", relative_time(job.overdue, now), " did not start.")
    if runs:
        yield "Recent runs", graphics.sparkline(runs[:SPARKLINE_RUNS], now)
        yield "Success rate", success_rate(job)
    for definition in job.versions:
        yield "Defined as", _definition(definition)


def _attribution(override: Override, now: datetime) -> Html:
    reason = join(": “", element("bdi", override.reason), "”") if override.reason else None
    return join("by ", element("bdi", override.actor), ", ", relative_time(override.since, now), reason)


def _upcoming_slots(job: JobView) -> list[datetime]:
    schedule = read_schedule(job.schedule)
    if job.next is None or schedule is None:
        return []
    slots = [job.next]
    with suppress(OverflowError):  # The schedule has no further slots.
        while len(slots) < UPCOMING_SLOTS:
            slots.append(schedule.next(slots[-1]))
    return slots


def _definition(definition: JobDefinition) -> Html:
    options = [_format_option(name, value) for name, value in definition.options.items()]
    running = f"{definition.alive} of {pluralize(len(definition.instances), 'instance')} running"
    return join(", ".join([definition.schedule, *options]), element("small", running))


def _format_option(name: str, value: object) -> str:
    if name.endswith("_ms") and isinstance(value, int):
        value = format_duration(value / 1000)
    return f"{name.removesuffix('_ms')} {value}"
