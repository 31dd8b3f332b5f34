"""The first page's summary of the stored jobs that have no row of their own, by handler, state and error."""

from __future__ import annotations

from collections import defaultdict
from datetime import datetime
from typing import NamedTuple

from leaselib._monitoring.failures import cause_key, common_error
from leaselib._monitoring.listing import JobCount
from leaselib._monitoring.views import JobView
from leaselib.dashboard._home import Home
from leaselib.dashboard._html import Html, element, join
from leaselib.dashboard._status import Status, is_stored_one_off, status_of
from leaselib.dashboard._views.components import Row, handler_url, job_link, note, relative_time, table, with_actions
from leaselib.dashboard._views.forms import Forms, hidden
from leaselib.dashboard._views.graphics import badge
from leaselib.dashboard._views.status import BADGES, MAX_NAMED, restart_advice

COLUMNS = ("Handler", "State", "Jobs", "Last run", "Next run")
MAX_GROUPS = 20


class _Group(NamedTuple):
    """Jobs of one handler in one state. `cause` is the key of their error, and `jobs` are those that were read."""

    status: Status
    handler: str
    cause: str
    size: JobCount
    jobs: list[JobView]


def one_off_summary(home: Home, now: datetime, forms: Forms, *, details: bool) -> Html | None:
    groups = sorted(_groups(home, now), key=lambda group: (group.status, -group.size.value, group.handler))
    if not groups:
        return None
    rows = [_row(group, now, forms, details=details) for group in groups[:MAX_GROUPS]]
    only_one_offs = all(is_stored_one_off(job) for group in groups for job in group.jobs)
    title = "One-offs" if only_one_offs else "Other stored jobs"
    return element(
        "section",
        element("h2", title),
        table(title, with_actions(COLUMNS, rows), rows, "one-offs"),
        note(f"Showing the {MAX_GROUPS} most urgent of {len(groups):,} groups.") if len(groups) > MAX_GROUPS else None,
        data_key="one-offs",
    )


def _groups(home: Home, now: datetime) -> list[_Group]:
    members = defaultdict(list)
    for job in home.others:
        status = status_of(job, now)
        if job.handler is None:
            continue
        is_survey = home.backlogs is not None
        if is_survey and not _is_sampled_in_full(job, status):
            continue
        cause = ""
        if status is Status.FAILED and job.last_error:
            cause = cause_key(job.handler, job.last_error)
        members[status, job.handler, cause].append(job)
    groups = [_Group(*key, JobCount(len(jobs), home.capped), jobs) for key, jobs in members.items()]
    for handler, backlog in (home.backlogs or {}).items():
        groups.append(_Group(Status.WAITING, handler, "", backlog.count, [backlog.first]))
    return groups


def _is_sampled_in_full(job: JobView, status: Status) -> bool:
    """Return whether a survey looks for jobs in this state. Any others that it has read would make a wrong count."""
    return bool(job.hung_calls_on) or status in (Status.FAILED, Status.NEEDS_RERUN, Status.RERUNNING)


def _row(group: _Group, now: datetime, forms: Forms, *, details: bool) -> Row:
    jobs = group.jobs
    starts = [job.last.started_at for job in jobs if job.last]
    last_run = None
    if starts and group.size.value == len(jobs):  # Otherwise a job that was not read may have run later.
        last_run = relative_time(min(max(starts), now), now)
    next_slots = [job.next for job in jobs if job.next]
    next_run = relative_time(min(next_slots), now) if next_slots else None
    cells = [
        element("bdi", group.handler),
        _state(group, now, details=details),
        _members(group),
        last_run,
        next_run,
        _repair_button(group, forms),
    ]
    return Row(f"{group.status.name} {group.cause} {group.handler}", cells)


def _state(group: _Group, now: datetime, *, details: bool) -> Html:
    state = badge(*BADGES[group.status])
    if group.status is Status.HUNG:
        instances: list[str] = []
        for job in group.jobs:
            instances += [*job.hung_calls_on, *job.hung_on]
        return join(state, element("small", restart_advice(instances)))
    if group.cause and details:
        error = common_error(job.last_error or "" for job in group.jobs)
        return join(state, element("small", element("bdi", error)))
    if group.status is Status.WAITING:  # Of a backlog, only the job that is due first is known.
        first_status = status_of(group.jobs[0], now)
        if first_status in (Status.HUNG, Status.OVERDUE, Status.NO_INSTANCE, Status.PAUSED):
            return badge(*BADGES[first_status])
    return state


def _members(group: _Group) -> Html:
    count: object = element("strong", group.size)
    if group.size.value > MAX_NAMED and (group.cause or group.status is Status.WAITING):
        page, state = ("failures", "failed") if group.cause else ("upcoming", "waiting")
        label = f"{group.size} {state} jobs of {group.handler}"
        count = element("a", count, href=handler_url(page, group.handler), aria_label=label)
    names = [element("li", job_link(job.name)) for job in group.jobs[:MAX_NAMED]]
    more = element("li", "…") if group.size.value > len(names) else None
    return join(count, element("ul", *names, more, class_="slots"))


def _repair_button(group: _Group, forms: Forms) -> Html | None:
    if not group.cause or not any(job.needs_rerun for job in group.jobs):
        return None
    scope = hidden("handler", group.handler), hidden("cause", group.cause)
    return forms.plan_button("rerun_all_missing", "Rerun all", *scope)
