"""The page on which an operator checks the plan of a repair before carrying it out."""

from __future__ import annotations

from datetime import datetime

from leaselib._monitoring.display import pluralize
from leaselib._monitoring.repair_report import NOTHING_MISSING, PlanRow, plan_footnotes, plan_rows
from leaselib._operations.repair.plan import RepairPlan
from leaselib._operations.repair.queueing import MAX_QUEUED_RERUNS
from leaselib.dashboard._actions import REPAIR_SCOPE_FIELDS, REPAIR_WAIT_S, Submission
from leaselib.dashboard._html import Html, element, join
from leaselib.dashboard._views.components import Row, absolute_time, alert, heading, job_link, note, table
from leaselib.dashboard._views.forms import Forms, hidden
from leaselib.dashboard._views.layout import Page

COLUMNS = ("Job", "Calls", "Missing", "Slots", "Why")
WAIT_NOTE = (
    f"This page follows the repair for {REPAIR_WAIT_S:g} seconds, and then only queues up to {MAX_QUEUED_RERUNS} more "
    "calls of each job. The command rerun --missing follows it to the end."
)


def plan_page(plan: RepairPlan, submission: Submission, now: datetime, forms: Forms) -> Page:
    """Render a plan. Its form submits the plan's digest, so that no other plan is carried out."""
    rows = plan_rows(plan)
    unreadable = f"The plan leaves out {pluralize(plan.errors.count, 'job')} that could not be read."
    content = join(
        heading("Rerun missing work"),
        alert("changed", "The plan has changed. Check it again.") if "plan" in submission.fields else None,
        alert("errors", unreadable) if plan.errors.count else None,
        table("Plan", COLUMNS, [_row(row, now) for row in rows], "plan", NOTHING_MISSING),
        *map(note, plan_footnotes(rows)),
        _confirmation(plan, submission, forms) if plan.changes_anything else None,
        element("p", "Nothing has been changed yet."),
    )
    return Page(title="Rerun missing work", content=content)


def _row(row: PlanRow, now: datetime) -> Row:
    name = element("bdi", row.label) if row.job is None else job_link(row.job)
    times = [absolute_time("span", slot, now) for slot in row.period]
    period = join(times[0], " to ", times[1]) if len(times) > 1 else join(*times)
    return Row(row.label, [name, row.calls_text, row.missing_text, period, " ".join(row.notes)])


def _confirmation(plan: RepairPlan, submission: Submission, forms: Forms) -> Html:
    fields = submission.fields
    scope = [hidden(name, fields[name]) for name in REPAIR_SCOPE_FIELDS if name in fields]
    button = element("button", "Carry out this plan")
    form = forms.bare_form(
        fields["act"], *scope, hidden("plan", plan.digest), note(WAIT_NOTE), reason=submission.reason, button=button
    )
    return element("div", form, class_="act confirm")
