"""Describe runs and jobs as unescaped text."""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from datetime import datetime
from enum import Enum, auto

from leaselib._model.fleet import WorkerCount
from leaselib._model.views import Instance, Override, Run
from leaselib._monitoring.display import (
    LEFT_TO_NEXT_SUCCESS,
    age_s,
    describe_error,
    describe_failed_slots,
    describe_next_try,
    format_lost,
    format_run_duration,
    format_skip,
    format_slot_count,
    format_state,
    has_earlier_failures,
    last_harmless_skip,
    last_progress,
    pluralize,
)
from leaselib._monitoring.rerun_advice import advice_for, next_success_is_enough
from leaselib._monitoring.status import has_hung_call
from leaselib._monitoring.views import JobDefinition, JobView, ProgressView
from leaselib._util.formatting import format_duration, format_time

PROGRESS_BAR_WIDTH = 20
MAX_ARGUMENTS_LENGTH = 200
MAX_DEFINITIONS = 5


class Condition(Enum):
    """A state of a job that gets a line of its own below the job's row."""

    STORED = auto()
    NEXT_TRY = auto()
    FAILED = auto()
    FAILED_SLOTS = auto()
    QUEUED = auto()
    OVERDUE = auto()
    OVERDUE_CAUSE = auto()
    BLOCKED = auto()
    PAUSED = auto()
    RESCHEDULED = auto()
    DEFINITIONS_DIFFER = auto()
    NO_INSTANCE = auto()
    HANDLER_PAUSED = auto()
    HUNG = auto()
    UNRUNNABLE = auto()
    LOST = auto()
    SKIPPED = auto()


def describe_conditions(job: JobView, now: datetime) -> dict[Condition, str]:
    """Describe each condition that applies to the job."""
    stored = {} if job.handler is None else {Condition.STORED: _describe_stored(job)}
    return stored | _describe_problems(job, now) | _describe_settings(job, now) | _describe_skips(job, now)


def _describe_problems(job: JobView, now: datetime) -> dict[Condition, str]:
    lines = {}
    if job.next_try:
        lines[Condition.NEXT_TRY] = describe_next_try(job)
    if job.last_error:
        lines[Condition.FAILED] = f"error: {job.last_error}"
    if has_earlier_failures(job):
        lines[Condition.FAILED_SLOTS] = describe_failed_slots(job, advice_for(job, now))
    if job.queued_reruns:
        lines[Condition.QUEUED] = f"{pluralize(job.queued_reruns, 'rerun')} queued"
    if job.overdue_since:
        last_run = f"last run: {format_time(job.last.slot, now)}" if job.last else "no runs recorded"
        lines[Condition.OVERDUE] = f"overdue since slot {format_time(job.overdue_since, now)}; {last_run}"
    if job.overdue_cause:
        lines[Condition.OVERDUE_CAUSE] = job.overdue_cause
    if job.blocked_since:
        lines[Condition.BLOCKED] = f"blocked by an unfinished run since slot {format_time(job.blocked_since, now)}"
    # `hung_calls_on` lists the instances on which a call of this job is hung. `hung_on` lists those that no longer
    # start the job because of too many hung calls. For a stored job, these can be calls of its handler's other jobs.
    if job.hung_on and has_hung_call(job):
        lines[Condition.HUNG] = f"too many calls are hung on {abbreviate_names(job.hung_on)}"
    elif job.hung_calls_on:
        lines[Condition.HUNG] = f"a call is hung; to end it, restart {abbreviate_names(job.hung_calls_on)}"
    elif job.hung_on:
        lines[Condition.HUNG] = f"cannot start on {abbreviate_names(job.hung_on)}, where other jobs' calls are hung"
    if job.unrunnable and job.unrunnable not in (job.overdue_cause or ""):  # The overdue cause may already quote it.
        lines[Condition.UNRUNNABLE] = f"an instance cannot run it: {job.unrunnable}"
    return lines


def _describe_settings(job: JobView, now: datetime) -> dict[Condition, str]:
    lines = {}
    active = [definition for definition in job.versions if definition.alive]
    if job.paused and job.has_own_pause:
        lines[Condition.PAUSED] = describe_pause(job.paused, now)
    if job.handler_paused:
        lines[Condition.HANDLER_PAUSED] = f"handler {describe_pause(job.handler_paused, now)}"
    if job.rescheduled:
        lines[Condition.RESCHEDULED] = f"rescheduled to {job.rescheduled.schedule} {_attribution(job.rescheduled, now)}"
    if len(active) > 1:
        lines[Condition.DEFINITIONS_DIFFER] = f"job definitions differ: {_describe_definitions(active)}"
    is_defined_in_code = job.handler is None and bool(job.versions)
    if job.handler_missing:
        lines[Condition.NO_INSTANCE] = f"no running instance has the handler {job.handler}"
    elif is_defined_in_code and not active:
        last_seen = max(definition.until for definition in job.versions)
        lines[Condition.NO_INSTANCE] = f"no running instance has this job; last seen {format_time(last_seen, now)}"
    return lines


def _describe_skips(job: JobView, now: datetime) -> dict[Condition, str]:
    lines = {}
    if job.lost:
        earlier = sum(lost.count for lost in job.lost[1:])
        more = f"; and {format_slot_count(earlier, 'earlier slot')}" if earlier else ""
        lines[Condition.LOST] = format_lost(job.lost[0], now) + more
        if next_success_is_enough(job, now):
            lines[Condition.LOST] += f"; {LEFT_TO_NEXT_SUCCESS}"
    if skip := last_harmless_skip(job):
        lines[Condition.SKIPPED] = format_skip(skip, now)
    return lines


def describe_pause(pause: Override, now: datetime) -> str:
    until = f" until {format_time(pause.until, now)}" if pause.until else ""
    return f"paused{until} {_attribution(pause, now)}"


def describe_workers(running: list[Instance], threads: WorkerCount) -> str:
    """Count the running instances and their threads."""
    busy, total = threads
    instances = pluralize(len(running), "instance")
    if not running:
        return instances
    return f"{instances}, {busy:,} of {pluralize(total, 'thread')} busy"


def _attribution(override: Override, now: datetime) -> str:
    reason = f": {override.reason}" if override.reason else ""
    return f"by {override.actor} at {format_time(override.since, now)}{reason}"


def _describe_stored(job: JobView) -> str:
    arguments = json.dumps(job.kwargs, ensure_ascii=False)
    if len(arguments) > MAX_ARGUMENTS_LENGTH:
        arguments = f"{arguments[:MAX_ARGUMENTS_LENGTH]}… (see --json)"
    finished = " (finished)" if job.finished and not job.failed else ""
    return f"stored job{finished}: handler {job.handler}, arguments {arguments}"


def _describe_definitions(definitions: Sequence[JobDefinition]) -> str:
    """Describe the first definitions of a job. Their functions are named only if they differ."""
    known_functions = {definition.function for definition in definitions} - {None}
    texts = []
    for definition in definitions[:MAX_DEFINITIONS]:
        text = f"{definition.schedule}"
        if definition.function and len(known_functions) > 1:
            text = f"{definition.function}, {text}"
        for name, value in definition.options.items():
            text += f", {name}={value}"
        texts.append(f"{text} on {abbreviate_names(definition.running_instances)}")
    return "; ".join(texts)


def abbreviate_names(names: Sequence[str]) -> str:
    """Return the first name and the number of others, such as `api-1 + 2`."""
    if len(names) > 1:
        return f"{names[0]} + {len(names) - 1:,}"
    return names[0] if names else "-"


def describe_progress(progress: ProgressView) -> str:
    """Describe progress, with a bar if the handler reported a total."""
    done = round(progress.done, 6)
    if progress.fraction is None:
        return f"{done} {progress.text}".rstrip()
    bar = "#" * round(PROGRESS_BAR_WIDTH * progress.fraction)
    text = f"[{bar.ljust(PROGRESS_BAR_WIDTH, '.')}] {done}/{progress.total} {progress.text}".rstrip()
    if progress.left is not None:
        text += f", about {format_duration(progress.left.total_seconds())} left"
    return text


def describe_result(run: Run) -> Iterator[str]:
    """Yield the final progress and the return value of a finished run."""
    if progress := last_progress(run):
        yield f"progress: {describe_progress(progress)}"
    if run.result is not None:
        yield f"result: {json.dumps(run.result, ensure_ascii=False)}"


def run_cells(run: Run, now: datetime) -> dict[str, str]:
    """Return every table cell that describes a run, by column title."""
    return {
        "JOB": run.job,
        "SLOT": format_time(run.slot, now),
        "STATE": format_state(run, now),
        "TOKEN": run.token,
        "ATTEMPT": str(run.attempt),
        "TRIGGER": run.reason,
        "RUNNER": run.runner,
        "DELAY": format_duration((run.started_at - run.slot).total_seconds()),
        "DURATION": format_run_duration(run),
        "AGE": format_duration(age_s(run, now)),
        "ERROR": describe_error(run),
    }
