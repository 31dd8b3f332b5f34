"""Start and cancel single runs."""

from leaselib._leases.views import Run
from leaselib._operations.cancel_and_purge import CancelAndPurge
from leaselib._operations.manual_runs.reruns import Reruns
from leaselib.dashboard._actions.slots import check_slot_unchanged, chosen_slot, named_slot
from leaselib.dashboard._actions.submission import ActionRejectedError, StaleFormError, Submission
from leaselib.errors import StoreError
from leaselib.stores import RunRefusedError, Store

RUN_WAIT_S = 10.0
"""How long "Run now" waits for an instance to start the run. This spans several polls for run requests."""


def run_now(store: Store, form: Submission) -> str | None:
    form.check_unchanged(store)
    try:
        store.run_now(form.job, wait=RUN_WAIT_S, reason=form.reason, actor=form.actor)
    except RunRefusedError as refusal:
        if refusal.outcome != "queued":
            raise
        return str(refusal)
    return None


def rerun(store: Store, form: Submission) -> Run | str:
    slot = chosen_slot(store, form)
    check_slot_unchanged(store, form, slot)
    job = form.check_unchanged(store)
    # `only_if_missing` repeats the check until the request is stored. It also refuses a slot whose call is hung, so do
    # not pass it if the form has warned of such a call.
    only_if_missing = "missing" in form.fields and not job.hung_calls_on
    reruns = Reruns(store._bind(), actor=form.actor, reason=form.reason)
    try:
        return reruns.rerun(form.job, slot, RUN_WAIT_S, only_if_missing=only_if_missing)
    except RunRefusedError as refusal:
        if refusal.outcome != "queued":
            raise
        return str(refusal)
    except StoreError as error:
        if not error.transient and store.get(form.job, slot) is None:
            raise ActionRejectedError(
                "That time is not a past slot of this job, its run has been deleted, or the slot is still due, as "
                "during a pause of all jobs. Nothing was changed."
            ) from error
        raise


def cancel(store: Store, form: Submission) -> str | None:
    def check_may_delete() -> None:
        if not form.may_also("delete"):
            raise ActionRejectedError(
                "The run has already finished, and the one-off is waiting for its next try. You do not have permission "
                "to delete it. Nothing was changed."
            )

    form.check_unchanged(store)
    action = CancelAndPurge(store._bind(), actor=form.actor, reason=form.reason)
    result = action.cancel(form.job, named_slot(form), before_withdrawal=check_may_delete)
    if result.is_withdrawn:
        return "The one-off was waiting, and will not run."
    if not result.runs:
        raise StaleFormError("The run has already finished.")
    return None
