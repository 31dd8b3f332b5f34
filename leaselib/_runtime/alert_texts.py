"""Decides which events need an operator, and says what happened and what to do."""

from __future__ import annotations

import re
from typing import NamedTuple

from leaselib._model.lost_slots import NEEDS_NO_RERUN
from leaselib._model.metadata import LOST_REASONS, format_skip_count
from leaselib._model.records import Record
from leaselib._monitoring.causes import format_utc
from leaselib._monitoring.display import SKIP_REASONS
from leaselib._runtime.failures import Failure
from leaselib._util.clock import from_ms
from leaselib._util.formatting import escape
from leaselib._util.suggestions import suggest_command
from leaselib.events import Event

TRANSIENT_STORE_ERRORS = ("unreachable", "locked")

_SECRETS = (
    re.compile(r"(://[^\s:/]*:)(?!\d+/)\S+(?=@)"),  # Digits before a slash are a port.
    re.compile(r"([?&][\w-]*(?:key|secret|sig|signature|token)=)[^\s&'\"]+", re.IGNORECASE),
    re.compile(r"""(password=)(?:'[^'\n]*'|"[^"\n]*"|[^\s&'"]+)""", re.IGNORECASE),
)


class Incident(NamedTuple):
    """An event, with what the instance knew about its run and job at that moment."""

    event: Event
    failure: Failure | None = None
    record: Record | None = None
    covers_missed: bool = False


class Problem(NamedTuple):
    """Something that needs an operator. The stored jobs of one handler share a subject."""

    subject: str
    summary: str
    advice: str


def find_problem(incident: Incident) -> Problem | None:
    """Return the problem that an event stands for, or None if nobody has to act."""
    event = incident.event
    if _is_harmless(incident):
        return None
    if event.name == "store_error":
        return _store_problem(event)
    predicate, summary, advice = _describe_job_problem(incident)
    return Problem(_clean_line(f"{event.handler or event.job} {predicate}"), summary, advice)


def format_text(problem: Problem, incident: Incident) -> str:
    """Return an alert's text, without control characters and recognizable credentials."""
    event = incident.event
    origin = f"Reported by instance {event.runner}. This subject is held back for the next hour."
    traceback = None if incident.failure is None else incident.failure.traceback
    paragraphs = (problem.summary, event.error, problem.advice, traceback, origin)
    return "\n".join(map(_clean_line, "\n\n".join(filter(None, paragraphs)).split("\n")))


def as_one_of_many(problem: Problem, event: Event) -> Problem:
    """Return a problem under the subject that all further problems of its kind share."""
    kind = {"skip": "lost slots", "lost": "lost leases"}.get(event.name, event.name)
    summary = (
        f"Too many jobs have this kind of problem to report each one. {suggest_command('status')} lists them all."
        f"\n\n{problem.summary}"
    )
    return Problem(f"More jobs have problems ({kind})", summary, problem.advice)


def _clean_line(line: str) -> str:
    for secret in _SECRETS:
        line = secret.sub(r"\1***", line)
    return escape(line)


def _is_harmless(incident: Incident) -> bool:
    event = incident.event
    if event.name == "skip":
        return event.reason not in LOST_REASONS or incident.covers_missed or event.error == NEEDS_NO_RERUN
    if event.name == "interrupted":
        return event.handed_over or (event.reason == "superseded" and incident.covers_missed)
    if event.name == "failed":
        is_ctrl_c = incident.failure is not None and isinstance(incident.failure.exception, KeyboardInterrupt)
        return event.reason == "cancelled" or (is_ctrl_c and _is_extra_run(incident.record))
    return False


def _is_extra_run(record: Record | None) -> bool:
    return record is not None and record.reason == "manual" and record.rerun_of_ms is None


def _describe_job_problem(incident: Incident) -> tuple[str, str, str]:
    """Return the end of the subject, the summary and the advice."""
    event, failure, record, _ = incident
    slot = format_utc((event.slot or event.at) if record is None else from_ms(record.original_ms))
    # Without its record, a rerun is known only by the time of its request, and not by the slot that it repeats.
    may_be_rerun = record is None and event.name in ("interrupted", "blocked")
    run = f"The run of job {event.job!r} {'that was due or requested at' if may_be_rerun else 'for'} {slot}"
    if event.name == "failed":
        predicate = "failed" if failure is None else f"failed ({type(failure.exception).__name__})"
        return predicate, f"{run} failed.", f"Fix the cause first. {_advise_on_run(incident)}"
    if event.name == "interrupted":
        cause = (
            "It was cut off, and the job's next run started before an instance could take it over."
            if event.reason == "superseded"
            else "Each attempt hung or ended with its process. Check for restarts and a lack of memory."
        )
        restart = "If the function hung, restart its process first, because that call may still do the work."
        return "did not finish", f"{run} did not finish. {cause}", f"{restart} {_advise_on_run(incident)}"
    if event.name == "lost":
        return _describe_lost_lease(event, run)
    if event.name == "skip":
        count = event.count or 1
        slots = f"its slot at {slot}" if count == 1 else f"{format_skip_count(count)} slots, the first at {slot}"
        summary = f"Job {event.job!r} did not run for {slots}: {SKIP_REASONS[str(event.reason)]}."
        return "has lost slots", summary, _advise_rerun()
    if event.name == "blocked":
        advice = f"If the run is stuck, stop it with {suggest_command('cancel', str(event.job))}, and set max_runtime."
        return "is blocked by a long run", f"{run} is still running, so later slots are skipped.", advice
    advice = f"Check the job and its instances with {suggest_command('status')}."
    return "has not started", f"{run} is overdue.", advice


def _describe_lost_lease(event: Event, run: str) -> tuple[str, str, str]:
    check = f"Check the run's outcome with {suggest_command('runs', str(event.job))}."
    if event.reason == "cancelled":
        return "hangs", f"{run} was cancelled, but its function is still running.", check
    advice = f"If the run has attempts left, the function may be called again. {check}"
    if event.reason == "timeout":
        return "hangs", f"{run} has exceeded max_runtime, and its function is still running.", advice
    return "lost its lease", f"{run} lost its lease, so the store may not record this attempt's outcome.", advice


def _advise_on_run(incident: Incident) -> str:
    if _is_extra_run(incident.record):
        return "This was an extra run, outside the schedule. Start it again if you still need it."
    if incident.covers_missed:
        return f"The job's next success makes up for this run. {_advise_rerun('If that is too late')}"
    return _advise_rerun()


def _advise_rerun(occasion: str = "To redo the missing work") -> str:
    return f"{occasion}, use {suggest_command('rerun --missing')}. It shows its plan before it calls anything."


def _store_problem(event: Event) -> Problem:
    scope = "" if event.job is None else f" for job {event.job!r}"
    since = format_utc(event.at)
    if event.reason == "reset":
        advice = "Check the store's persistence settings. Restore your stored jobs from an export, or put them again."
        return Problem("The job store has lost data", f"A loss of data{scope} was noticed at {since}.", advice)
    if event.reason in TRANSIENT_STORE_ERRORS:
        summary = f"The store has been {event.reason}{scope} since {since}, which keeps runs from starting."
        action = "End the transaction that holds the lock" if event.reason == "locked" else "Check the store's server"
        advice = f"{action}. Jobs resume automatically. {_advise_rerun('Afterwards')}"
        return Problem("The job store is unavailable", summary, advice)
    summary = f"The store has reported an error{scope} since {since}, which can keep runs from starting."
    advice = f"This error lasts until you fix its cause. {_advise_rerun('Afterwards')}"
    return Problem(f"The job store has {'an error' if event.job is None else 'a malformed job'}", summary, advice)
