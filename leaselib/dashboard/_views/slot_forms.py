"""The forms that apply to one slot of a job. `_actions/slots.py` explains their hidden fields."""

from datetime import datetime

from leaselib._leases.views import Run
from leaselib._monitoring.outcomes import Actions, Gap, verdict_on
from leaselib._monitoring.reports.display import CANCEL_WARNING
from leaselib._util.clock import to_ms
from leaselib.dashboard._html import Html, element, join
from leaselib.dashboard._snapshots import is_one_off
from leaselib.dashboard._views.components import absolute_time, note
from leaselib.dashboard._views.forms import hidden, zone_name
from leaselib.dashboard._views.job_forms import DISMISS_NOTE, JobForms

REPETITION_NOTE = "This slot is not listed as failed or lost. If its work has been done, a rerun repeats it."
NEXT_TRY_NOTE = "If the run has ended by then, and the one-off is waiting for its next try, the job is deleted."


def single_slot_forms(forms: JobForms, slot: datetime, actions: Actions) -> dict[str, Html | None]:
    """Return the forms that rerun or dismiss a slot, by action."""
    return _forms(forms, hidden("slot", to_ms(slot)), actions)


def gap_forms(forms: JobForms, gap: Gap) -> dict[str, Html | None]:
    """Return the forms for one slot of a gap in the history, by action. A missed one-off has them in the toolbar."""
    if forms.job.missed:
        return {}
    # The default is the gap's first slot, because a gap can still grow while its form is open.
    choice = hidden("slot", to_ms(gap.first))
    if gap.slot_count > 1:
        first, last = (absolute_time("span", slot, forms.now) for slot in (gap.first, gap.last))
        label = join(
            "Time of one slot from ", first, " to ", last, ", in ", zone_name(), ". Leave empty for the first."
        )
        choice = join(choice, hidden("last", to_ms(gap.last)), forms.time_field("time", label))
    return _forms(forms, choice, verdict_on(gap, forms.job).actions)


def _forms(forms: JobForms, choice: Html, actions: Actions) -> dict[str, Html | None]:
    if actions == "none":
        return {}
    job = forms.job
    hang = forms.hang_warning()
    if actions == "repeat":
        latest = hidden("latest", 0 if job.last is None else to_ms(job.last.slot))
        return {"rerun": forms.form("rerun", choice, latest, note(REPETITION_NOTE), hang)}
    return {
        "rerun": forms.form("rerun", choice, hidden("missing", 1), hang),
        "dismiss_failure": forms.form("dismiss_failure", choice, note(DISMISS_NOTE)),
    }


def cancel_form(forms: JobForms, run: Run) -> Html | None:
    may_delete = is_one_off(forms.job) and forms.job.handler is not None and forms.token_for("delete")
    next_try = note(NEXT_TRY_NOTE) if may_delete else None
    return forms.form("cancel", hidden("slot", to_ms(run.slot)), note(CANCEL_WARNING), next_try)


def slot_search(forms: JobForms) -> Html | None:
    """Return the form that leads to the page of any past slot, even one that is older than the listed runs."""
    may_act = forms.token_for("rerun") or forms.token_for("dismiss_failure")
    if not may_act or forms.job.removed or is_one_off(forms.job):
        return None
    label = join("Time of a past slot in ", zone_name(), f", such as “03:00” or “{forms.now.date()} 03:00”")
    fields = hidden("job", forms.target), forms.time_field("time", label, required=True)
    form = element("form", *fields, element("button", "Show the slot"), method="get", action="slot")
    if forms.submitted:
        return element("div", form, class_="act confirm")
    return element(
        "details", element("summary", "Find a slot"), form, class_="act slot", name="action", data_key="slot"
    )
