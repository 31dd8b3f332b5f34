"""What an action receives, and how it answers."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace

from leaselib._leases.records import JobState
from leaselib._leases.views import Run
from leaselib._monitoring.overview import overview
from leaselib._monitoring.views import JobView
from leaselib._operations.repair.plan import RepairPlan
from leaselib._operations.selection import Selection
from leaselib.dashboard._http import Redirect
from leaselib.dashboard._snapshots import describe_change
from leaselib.dashboard._zones import zone_of
from leaselib.stores import ALL_JOBS, Store

ActionResult = Run | Redirect | RepairPlan | str | None


class ActionRejectedError(Exception):
    """The action is not possible as requested. The message is shown to the user."""


class StaleFormError(ActionRejectedError):
    """What the form showed is no longer true."""

    def __init__(self, change: str) -> None:
        super().__init__(f"{change} Nothing was changed.")


@dataclass(frozen=True)
class Submission:
    """A submitted form and the user who sent it.

    `may_act_on(job)` authorizes the same action for another job, and `may_also(action)` another action for this job.
    """

    job: str
    actor: str
    reason: str
    fields: Mapping[str, str]
    may_act_on: Callable[[str], bool]
    may_also: Callable[[str], bool]

    @property
    def single_job(self) -> str:
        """The job's name, or an empty string for an action on many jobs."""
        return "" if self.job == ALL_JOBS else self.job

    @property
    def zone(self) -> str:
        """The time zone in which the form's page showed times."""
        return zone_of(self.fields)

    def typed(self, name: str) -> str:
        """Return the text of a field without the spaces around it."""
        return self.fields.get(name, "").strip()

    def permitted(self, selection: Selection) -> Selection:
        """Narrow a selection to the jobs that the user may change."""
        where = selection.where

        def is_permitted(job: JobState) -> bool:
            return (where is None or where(job)) and self.may_act_on(job.job)

        return replace(selection, where=is_permitted)

    def check_unchanged(self, store: Store) -> JobView:
        """Return the job, or raise `StaleFormError` if it differs from the form's snapshot."""
        (job,) = overview(store, [self.job])
        if change := describe_change(job, self.fields):
            raise StaleFormError(change)
        return job
