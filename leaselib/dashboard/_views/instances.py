"""The list of running and recently stopped instances."""

from __future__ import annotations

import math
from collections.abc import Sequence
from datetime import datetime

from leaselib._model.views import Instance
from leaselib._util.formatting import format_iso
from leaselib.dashboard._html import Html, element, join
from leaselib.dashboard._views import graphics
from leaselib.dashboard._views.components import (
    Row,
    empty_state,
    heading,
    pager,
    relative_time,
    runner_name,
    table,
)
from leaselib.dashboard._views.layout import Page

COLUMNS = ("Name", "State", "Started", "Last seen", "Workers", "Jobs", "Version")

INSTANCES_PER_PAGE = 50
MAX_NAMED_HANDLERS = 5


def instances_page(instances: Sequence[Instance], page_number: int, now: datetime) -> Page:
    # The order must not depend on the latest report, or instances would move between pages.
    ordered = sorted(instances, key=lambda instance: (instance.alive, instance.since, instance.name), reverse=True)
    page_count = max(1, math.ceil(len(ordered) / INSTANCES_PER_PAGE))
    page_number = min(page_number, page_count)
    start = (page_number - 1) * INSTANCES_PER_PAGE
    rows = [_row(instance, ordered[0], now) for instance in ordered[start : start + INSTANCES_PER_PAGE]]
    if rows:
        body = table("Instances", COLUMNS, rows, "instances")
    else:
        body = empty_state("No instances yet. Instances appear here when a scheduler starts.")
    content = join(
        heading("Instances", count=f"{sum(instance.alive for instance in instances):,} running"),
        body,
        pager(
            f"Page {page_number:,} of {page_count:,}",
            f"instances?page={page_number - 1}" if page_number > 1 else None,
            f"instances?page={page_number + 1}" if page_number < page_count else None,
        ),
    )
    return Page(title="Instances", tab="instances", content=content)


def _row(instance: Instance, newest: Instance, now: datetime) -> Row:
    warning = None
    if instance.alive and _definitions_differ(instance, newest):
        warning = element("small", "Job definitions differ from the newest instance.")
    cells = [
        runner_name(instance.name),
        graphics.badge("ok", "up") if instance.alive else graphics.badge("stopped", "down"),
        relative_time(instance.since, now),
        relative_time(instance.seen, now),
        instance.workers,
        join(f"{instance.job_count:,}", _handlers(instance.handlers), warning),
        instance.version,
    ]
    return Row(key=f"{format_iso(instance.since)} {instance.name}", cells=cells)


def _handlers(names: Sequence[str]) -> Html | None:
    if not names:
        return None
    unlisted = f" and {len(names) - MAX_NAMED_HANDLERS} more" if len(names) > MAX_NAMED_HANDLERS else None
    return element("small", "Handlers: ", element("bdi", ", ".join(names[:MAX_NAMED_HANDLERS])), unlisted)


def _definitions_differ(first: Instance, second: Instance) -> bool:
    """Return whether two instances share jobs but define them differently, without reading any job."""
    if first.report and second.report and (first.report.group or second.report.group):
        related = (
            first.report.group in second.report.related_groups or second.report.group in first.report.related_groups
        )
        return related and first.report.group != second.report.group
    if first.jobs is second.jobs:  # Instances of older releases with identical jobs share one mapping.
        return False
    shared_jobs = first.jobs.keys() & second.jobs.keys()
    return any(first.jobs[job] != second.jobs[job] for job in shared_jobs)
