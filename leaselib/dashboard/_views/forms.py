"""The action forms on the pages of a job and its runs.

During a deploy, a form may be submitted to a process of another release, so field names must not change.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from leaselib._model.views import Run
from leaselib._monitoring.overview import read_schedule
from leaselib._monitoring.views import JobView
from leaselib._util.clock import to_ms
from leaselib.dashboard._actions import ACTIONS, PAUSE_HOURS
from leaselib.dashboard._html import Html, element
from leaselib.schedules import Cron
from leaselib.stores import MAX_REASON_LENGTH

SCHEDULE_LABEL = "Schedule, such as “every 5 min” or “0 6 * * 1-5 Europe/Paris”."
RESET_HINT = "Leave empty to use the schedule in code."


@dataclass(frozen=True)
class JobForms:
    """Renders the forms that one user may submit for one job."""

    job: JobView
    tokens: Mapping[str, str]  # A CSRF token for each permitted action.
    completed_action: str  # The action that redirected to this page, if any.

    def confirmation(self) -> Html | None:
        return confirmation(self.completed_action) if self.completed_action in self.tokens else None

    def toolbar(self) -> Html | None:
        """Return the forms that apply to the whole job."""
        if self.job.removed:
            return _toolbar(self._form("purge"))
        missed = self.job.skipped if self.job.missed else None
        return _toolbar(
            self._form("run"),
            None if missed is None else self._form("rerun", _hidden("slot", to_ms(missed.slot))),
            self._form("resume") if self.job.paused else self._form("pause", _duration_field()),
            self._form("reschedule", _schedule_field(self.job)),
            self._form("purge"),
            None if self.job.handler is None else self._form("delete"),
        )

    def run_toolbar(self, run: Run) -> Html | None:
        """Return the forms that apply to a finished run."""
        return None if self.job.removed else _toolbar(self._form("rerun", _hidden("slot", to_ms(run.slot))))

    def cancel_form(self, run: Run) -> Html | None:
        return self._form("cancel", _hidden("slot", to_ms(run.slot)))

    def _form(self, name: str, *fields: Html) -> Html | None:
        """Return a form if the action is permitted. It starts collapsed, so that no single click changes anything."""
        if name not in self.tokens:
            return None
        action = ACTIONS[name]
        reason = element("input", name="why", maxlength=MAX_REASON_LENGTH, autocomplete="off")
        form = element(
            "form",
            _hidden("act", name),
            _hidden("job", self.job.name),
            _hidden("token", self.tokens[name]),
            *fields,
            _labelled("Reason for the audit log (optional)", reason),
            element("button", action.button),
            method="post",
            action="act",
        )
        summary = element("summary", action.title)
        return element("details", summary, form, class_=f"act {name}", name="action", data_key=name)


def confirmation(action: str) -> Html:
    return element("p", ACTIONS[action].confirmation, class_="confirmation", role="status", data_key="confirmation")


def _toolbar(*forms: Html | None) -> Html | None:
    if not any(forms):
        return None
    return element("section", *forms, class_="actions", aria_label="Actions", data_key="actions")


def _duration_field() -> Html:
    options = [element("option", label, value=hours) for hours, label in PAUSE_HOURS.items()]
    return _labelled("Duration", element("select", *options, name="hours"))


def _schedule_field(job: JobView) -> Html:
    current = job.schedule
    schedule = read_schedule(current)
    value = ""
    if isinstance(schedule, Cron) and current == f"cron {schedule.expression!r} {schedule.tz}":
        value = f"{schedule.expression} {schedule.tz}"  # The short form suffices for a cron without further options.
    elif schedule is not None:
        value = schedule.describe()
    control = element("input", name="schedule", value=value, autocomplete="off", spellcheck="false")
    return _labelled(SCHEDULE_LABEL if job.handler else f"{SCHEDULE_LABEL} {RESET_HINT}", control)


def _hidden(name: str, value: object) -> Html:
    return element("input", type="hidden", name=name, value=value)


def _labelled(label: str, control: Html) -> Html:
    return element("label", element("span", label), control)
