"""The list of running and recently stopped instances."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime

from leaselib._model.views import Instance
from leaselib._util.formatting import format_iso
from leaselib.dashboard._html import element, join
from leaselib.dashboard._views import graphics
from leaselib.dashboard._views.components import (
    Row,
    empty_state,
    heading,
    relative_time,
    runner_name,
    table,
)
from leaselib.dashboard._views.layout import Page

COLUMNS = ("Name", "State", "Started", "Last seen", "Workers", "Jobs", "Version")


def instances_page(instances: Sequence[Instance], now: datetime) -> Page:
    running = [instance for instance in instances if instance.alive]
    down = [instance for instance in instances if not instance.alive]
    newest = max(running, key=lambda instance: instance.since, default=None)
    if instances:
        body = table("Instances", COLUMNS, [_row(instance, newest, now) for instance in running + down], "instances")
    else:
        body = empty_state("No instances yet. Instances appear here when a scheduler starts.")
    content = join(heading("Instances", count=f"{len(running):,} running"), body)
    return Page(title="Instances", tab="instances", content=content)


def _row(instance: Instance, newest: Instance | None, now: datetime) -> Row:
    warning = None
    if instance.alive and newest is not None and _definitions_differ(instance, newest):
        warning = element("small", "Job definitions differ from the newest instance.")
    cells = [
        runner_name(instance.name),
        graphics.badge("ok", "up") if instance.alive else graphics.badge("stopped", "down"),
        relative_time(instance.since, now),
        relative_time(instance.seen, now),
        instance.workers,
        join(f"{len(instance.jobs):,}", warning),
        instance.version,
    ]
    return Row(key=f"{format_iso(instance.since)} {instance.name}", cells=cells)


def _definitions_differ(first: Instance, second: Instance) -> bool:
    if first.jobs is second.jobs:  # Instances with identical jobs share one mapping.
        return False
    shared_jobs = first.jobs.keys() & second.jobs.keys()
    return any(first.jobs[job] != second.jobs[job] for job in shared_jobs)
