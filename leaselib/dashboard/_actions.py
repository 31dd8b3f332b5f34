"""Carry out the actions that an authorized user submits."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta

from leaselib._model.views import Run
from leaselib._util.clock import from_ms
from leaselib.dashboard._http import parse_int
from leaselib.errors import StoreError
from leaselib.schedules import Schedule
from leaselib.schedules._typed import parse_typed_schedule
from leaselib.stores import RunRefusedError, Store

PAUSE_HOURS = {"": "Until resumed", "1": "1 hour", "8": "8 hours", "24": "1 day", "168": "1 week"}
"""The values and labels of the pause form's duration field."""
RUN_WAIT_S = 10.0
"""How long "Run now" waits for an instance to start the run. Instances poll for requests several times meanwhile."""
IMPLIED_ACTIONS = {"rerun": "run", "delete": "purge"}
"""These actions also need the other one's permission, so that a policy which denies only that one covers them."""


class ActionRejectedError(Exception):
    """The action is not possible as requested. The message is shown to the user."""


@dataclass(frozen=True)
class Submission:
    """A submitted form and the user who sent it."""

    job: str
    actor: str
    reason: str
    fields: Mapping[str, str]


@dataclass(frozen=True)
class Action:
    """An action's implementation and its texts. If `perform` returns a run, the user is taken to its page."""

    perform: Callable[[Store, Submission], Run | None]
    title: str
    button: str
    confirmation: str
    audit_phrase: str


def _run(store: Store, form: Submission) -> None:
    store.run_now(form.job, wait=RUN_WAIT_S, reason=form.reason, actor=form.actor)


def _rerun(store: Store, form: Submission) -> Run:
    slot = _slot(form)
    try:
        return store.rerun(form.job, slot, wait=RUN_WAIT_S, reason=form.reason, actor=form.actor)
    except RunRefusedError:
        raise
    except StoreError as error:
        if not error.transient and store.get(form.job, slot) is None:
            raise ActionRejectedError("The run has been deleted, so it cannot be rerun.") from error
        raise


def _slot(form: Submission) -> datetime:
    slot_ms = parse_int(form.fields.get("slot", ""))
    if slot_ms is None:
        raise ActionRejectedError("The form does not identify a run. Reload the job page and try again.")
    return from_ms(slot_ms)


def _pause(store: Store, form: Submission) -> None:
    hours = form.fields.get("hours", "")
    if hours not in PAUSE_HOURS:
        raise ActionRejectedError(f"Unknown pause duration {hours!r:.100}. Choose one from the list.")
    until = store.now() + timedelta(hours=int(hours)) if hours else None
    store.pause(form.job, until=until, reason=form.reason, actor=form.actor)


def _resume(store: Store, form: Submission) -> None:
    store.resume(form.job, reason=form.reason, actor=form.actor)


def _reschedule(store: Store, form: Submission) -> None:
    schedule = parse_schedule_input(form.fields.get("schedule", ""))
    store.reschedule(form.job, schedule, reason=form.reason, actor=form.actor)


def _cancel(store: Store, form: Submission) -> None:
    if not store.cancel(form.job, _slot(form), reason=form.reason, actor=form.actor):
        raise ActionRejectedError("The run has already finished.")


def _purge(store: Store, form: Submission) -> None:
    store.purge_and_log(form.job, reason=form.reason, actor=form.actor)


def _delete(store: Store, form: Submission) -> None:
    if not store.delete_job_and_log(form.job, reason=form.reason, actor=form.actor):
        raise ActionRejectedError("This job does not exist. It may have been deleted already.")


ACTIONS = {
    "run": Action(
        perform=_run,
        title="Run now",
        button="Start run",
        confirmation="Run started.",
        audit_phrase="ran",
    ),
    "rerun": Action(
        perform=_rerun,
        title="Rerun",
        button="Run again for this scheduled time",
        confirmation="Rerun started.",
        audit_phrase="reran",
    ),
    "pause": Action(
        perform=_pause,
        title="Pause",
        button="Pause job",
        confirmation="Job paused.",
        audit_phrase="paused",
    ),
    "resume": Action(
        perform=_resume,
        title="Resume",
        button="Resume job",
        confirmation="Job resumed.",
        audit_phrase="resumed",
    ),
    "reschedule": Action(
        perform=_reschedule,
        title="Change schedule",
        button="Save schedule",
        confirmation="Schedule changed.",
        audit_phrase="rescheduled",
    ),
    "cancel": Action(
        perform=_cancel,
        title="Cancel",
        button="Cancel this run",
        confirmation="Cancellation requested.",
        audit_phrase="cancelled a run of",
    ),
    "purge": Action(
        perform=_purge,
        title="Delete history",
        button="Delete all finished runs",
        confirmation="History deleted.",
        audit_phrase="deleted the history of",
    ),
    "delete": Action(
        perform=_delete,
        title="Delete job",
        button="Delete the job and its runs",
        confirmation="Job deleted.",
        audit_phrase="deleted",
    ),
}


def parse_schedule_input(text: str) -> Schedule | None:
    """Parse an interval, or a cron expression with an optional time zone. Return None for empty input.

    Raises:
        ConfigurationError: The text is neither.
    """
    return parse_typed_schedule(text) if text.strip() else None
