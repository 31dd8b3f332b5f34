"""The page on which an operator checks a new schedule before saving it."""

from datetime import datetime

from leaselib._operations.rescheduling import SchedulePreview
from leaselib.dashboard._actions.submission import Submission
from leaselib.dashboard._html import element, join
from leaselib.dashboard._snapshots import snapshot_in
from leaselib.dashboard._views.components import (
    alert,
    definition_list,
    heading,
    job_link,
    job_url,
    relative_time,
    schedule_label,
)
from leaselib.dashboard._views.forms import Forms, hidden, hidden_fields
from leaselib.dashboard._views.layout import Page


def preview_page(
    preview: SchedulePreview, period_warning: str | None, submission: Submission, now: datetime, forms: Forms
) -> Page:
    """Render a change. Its form submits the previewed schedule, so that a time such as `2h` does not move again.

    `period_warning` says that a period, such as today, would get two runs or none because of the change. There is no
    such warning if the old or the new schedule is that of a one-off.
    """
    is_reset = not submission.typed("schedule")
    verb = "Reset" if is_reset else "Change"
    slots = [element("li", relative_time(slot, now)) for slot in preview.next_runs]
    summary = [
        ("Current", schedule_label(preview.old)),
        ("New", element("strong", schedule_label(preview.new))),
        ("Next runs", element("ul", *slots, class_="slots") if slots else "unknown"),
    ]
    warning = None if period_warning is None else alert("period", period_warning)
    if preview.was_one_off and not preview.is_one_off:
        warning = alert("kind", "This job was to run once. After this change it repeats.")
    elif preview.is_one_off and not preview.was_one_off:
        warning = alert(
            "kind", "After this change the job runs once and no longer repeats. Repair any failed slots first."
        )
    snapshot = hidden_fields(snapshot_in(submission.fields))
    form = forms.bare_form("reschedule", hidden("schedule", "" if is_reset else preview.new), snapshot)
    content = join(
        heading(join(f"{verb} the schedule of ", job_link(submission.job))),
        warning,
        definition_list(summary),
        element("div", form, class_="act confirm"),
        element("p", "Nothing has been changed yet. ", element("a", "Back to the job", href=job_url(submission.job))),
    )
    return Page(title=f"{verb} schedule", tab="./", content=content)
