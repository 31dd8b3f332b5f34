"""The store that a command is about: how it is opened without making one, and what it holds, in words and as JSON."""

from __future__ import annotations

import argparse
import contextlib
import json
from collections.abc import Collection, Iterator
from datetime import datetime
from typing import Any

from leaselib._model.views import JobStatus, Override, Run
from leaselib._monitoring.display import format_run_duration, format_skip, format_state, lease_state
from leaselib._monitoring.overview import JobView, Progress, Version, job_names
from leaselib._util.clock import to_ms
from leaselib._util.formatting import SECOND, format_duration, format_time
from leaselib._util.validation import suggest_name
from leaselib.cli._text import fields
from leaselib.errors import ConfigurationError, StoreError
from leaselib.stores import MemoryStore, SQLiteStore, Store, open_store
from leaselib.stores._admin import Instance
from leaselib.stores._connection import NotInitializedError

BAR = 20
"""So many characters long is a run's progress."""


@contextlib.contextmanager
def opened(args: argparse.Namespace) -> Iterator[Store]:
    """The store that the arguments name, closed afterwards. Nothing is made where none was."""
    store = open_store(args.url)
    if isinstance(store, MemoryStore):
        raise ConfigurationError("memory:// is seen by its own program alone; write the URL of a shared store")
    store.only_looks = True
    with contextlib.closing(store):
        if isinstance(store, SQLiteStore):  # a path is easily mistyped; a server says itself that it isn't one
            try:
                store.ping(timeout=args.timeout)
            except StoreError as error:
                if isinstance(
                    error, NotInitializedError
                ):  # any other is met by the command, which tells of it in its own way
                    raise
        yield store


def job_of(store: Store, args: argparse.Namespace) -> JobStatus:
    """The job that the arguments name, or a StoreError if the store doesn't know it: it is misspelt, or new."""
    (job,) = store.status([args.job], timeout=args.timeout)
    if job.last is None and job.error is None:
        names = job_names(store, store.instances(timeout=args.timeout), timeout=args.timeout)
        if job.job not in names:
            raise unknown_job(job.job, names)
    return job


def unknown_job(name: str, names: Collection[str]) -> StoreError:
    return StoreError(f"this store knows no job {name!r:.100} from any run or instance; {suggest_name(name, names)}")


def chosen(text: str | None, names: list[str]) -> list[str]:
    """Those of these jobs that are asked for: all, the one of that name, or those whose names hold it."""
    if text is None or text in names:
        return names if text is None else [text]
    found = [name for name in names if text.casefold() in name.casefold()]
    if not found:
        raise unknown_job(text, names)
    return found


def on_words(job: JobView) -> str:
    """Which of the instances that live have a job."""
    names = [name for version in job.versions for name in version.instances[: version.alive]]
    return f"{names[0]} + {len(names) - 1}" if len(names) > 1 else "".join(names) or "-"


def notes(job: JobView, now: datetime) -> dict[str, str]:
    """What else there is to say of a job, by what it is about."""
    found: dict[str, str] = {}
    alive = [version for version in job.versions if version.alive]
    if job.overdue_since:
        ran = f"the last run is that of {format_time(job.last.slot, now)}" if job.last else "no run is kept"
        found["overdue"] = f"overdue since slot {format_time(job.overdue_since, now)}; {ran}"
    if job.paused:
        until = f" until {format_time(job.paused.until, now)}" if job.paused.until else ""
        found["paused"] = f"paused{until} {_set_words(job.paused, now)}"
    if job.rescheduled:
        found["rescheduled"] = f"due {job.rescheduled.schedule}, as set {_set_words(job.rescheduled, now)}"
    if len(alive) > 1:
        found["versions"] = f"instances differ: {'; '.join(map(_version_words, alive))}"
    if job.versions and not alive:
        gone = max(version.until for version in job.versions)
        found["nobody"] = f"no instance that lives has it, since {format_time(gone, now)}"
    if job.skipped:
        found["skipped"] = format_skip(job.skipped, now)
    return found


def _set_words(setting: Override, now: datetime) -> str:
    return f"by {setting.by} at {format_time(setting.since, now)}{f': {setting.why}' if setting.why else ''}"


def _version_words(version: Version) -> str:
    options = "".join(f", {name}={value}" for name, value in version.options.items())
    more = f" + {version.alive - 1}" if version.alive > 1 else ""
    return f"{version.schedule}{options} on {version.instances[0]}{more}"


def progress_words(told: Progress) -> str:
    """How far a run is; with a bar, if it told how much there is to do."""
    if told.part is None:
        return f"{round(told.done, 6)} {told.text}".rstrip()
    full = round(BAR * told.part)
    left = f", {format_duration(told.left / SECOND)} left" if told.left is not None else ""
    return f"[{'#' * full}{'.' * (BAR - full)}] {round(told.done, 6)}/{told.total} {told.text}".rstrip() + left


def last_words(run: Run) -> Iterator[str]:
    """How far the handler of an ended run came, and what it returned."""
    with contextlib.suppress(TypeError, ValueError, OverflowError):  # it told nothing, or others wrote there
        done, total, text, _ = run.progress
        yield f"progress: {progress_words(Progress(done, total, text, run.started_at))}"
    if run.result is not None:
        yield f"result: {json.dumps(run.result, ensure_ascii=False)}"


def instance_json(instance: Instance) -> dict[str, Any]:
    """An instance for programs, with the number of its jobs."""
    return {**fields(instance), "jobs": len(instance.jobs)}


def run_row(run: Run, now: datetime) -> dict[str, str]:
    """What tables may show of a run, by their titles."""
    return {
        "JOB": run.job,
        "SLOT": format_time(run.slot, now),
        "STATE": format_state(run, now),
        "TOKEN": run.token,
        "ATT": str(run.attempt),
        "REASON": run.reason,
        "RUNNER": run.runner,
        "STARTED": f"+{format_duration((run.started_at - run.slot) / SECOND)}",
        "TOOK": format_run_duration(run),
        "AGE": format_duration((now - (run.ended_at or run.started_at)) / SECOND),
        "ERROR": run.error or "",
    }


def run_json(run: Run, now: datetime, told: Progress | None = None, *, tokens: bool) -> dict[str, Any]:
    """A run for programs, with its progress; its token only if asked for: who has it can end the run."""
    (lease, left_s), age_s = lease_state(run, now), (now - (run.ended_at or run.started_at)) / SECOND
    more: dict[str, Any] = {"lease_state": lease, "lease_left": round(left_s, 3) if lease else None}
    more["age"] = round(age_s, 3)
    if told is not None:
        more["progress"] = [told.done, told.total, told.text, to_ms(told.at)]
        more["progress_left"] = None if told.left is None else round(told.left / SECOND, 3)
    value = {**fields(run), **more}
    return value if tokens else {name: part for name, part in value.items() if name != "token"}
