"""Find out which slot a form means, and whether that slot is still as the form showed it.

A form for one slot has these fields:

| field | meaning |
| --- | --- |
| `slot` | The slot, or the first slot of a gap in the job's history. |
| `last`, `time` | Only for a gap: its last slot, and the time that the user has typed to choose one of its slots. |
| `missing` | Present if the page listed the slot as failed or lost. |
| `latest` | Otherwise, the slot of the job's latest run. The user has not seen any later rerun. |
"""

from datetime import datetime

from leaselib._operations.reviews import SEARCHED_RUNS, read_review
from leaselib._operations.storage import read_state
from leaselib._util.clock import from_ms, to_ms
from leaselib._util.timeparse import parse_time
from leaselib.dashboard._actions.submission import ActionRejectedError, StaleFormError, Submission
from leaselib.dashboard._http import parse_int
from leaselib.dashboard._queries import is_slot_without_run
from leaselib.dashboard._zones import format_in_zone
from leaselib.stores import Store


def named_slot(form: Submission, field: str = "slot") -> datetime:
    """Return the slot in a hidden field."""
    slot_ms = parse_int(form.fields.get(field, ""))
    if slot_ms is None:
        raise ActionRejectedError("The form does not identify a run. Reload the job page and try again.")
    return from_ms(slot_ms)


def chosen_slot(store: Store, form: Submission) -> datetime:
    """Return the form's slot, or the slot of its gap that the user has typed."""
    first = named_slot(form)
    if not form.typed("time"):
        return first
    now = store.now()
    slot = parse_time(form.typed("time"), now, upcoming=False, zone=form.zone)
    last = named_slot(form, "last")
    shown = format_in_zone(slot, form.zone)
    if not first <= slot <= last:
        gap = f"{format_in_zone(first, form.zone)} to {format_in_zone(last, form.zone)}"
        raise ActionRejectedError(f"{shown} is outside this gap, which lasts from {gap}.")
    if not is_slot_without_run(store, form.job, slot, now):
        raise ActionRejectedError(f"The job has no slot at {shown}. Give the exact time of one of this gap's slots.")
    return slot


def check_slot_unchanged(store: Store, form: Submission, slot: datetime) -> None:
    """Raise `StaleFormError` if a slot's work may have been done since the form was shown."""
    if "missing" in form.fields:
        state = read_state(store._bind(), form.job, 1)
        review, now_ms = read_review(store._bind(), state), to_ms(store.now())
        if not review.needs(review.last_try_ms(to_ms(slot), now_ms), now_ms):  # All tries of a one-off do one work.
            raise StaleFormError("This slot no longer needs a rerun, because it has been rerun or dismissed.")
    elif "latest" in form.fields:
        latest = named_slot(form, "latest")
        if any(run.rerun_of == slot and run.slot > latest for run in store.runs(form.job, SEARCHED_RUNS)):
            raise StaleFormError("This slot has been rerun since the page was loaded.")
