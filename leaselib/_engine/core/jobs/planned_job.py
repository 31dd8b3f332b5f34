"""The interface through which `jobs.planning` treats a `CodeJob` and a `LoadedStoredJob` alike.

To plan a job is to choose the slot that it claims next, the slots that it gives up, and the dead runs to take over.
`_engine.core.planner` makes that choice. It takes an `Account`, which is the state of the job's slots, and returns a
`Plan`. A plan's `Start` is the slot to claim.

A slot is *settled* once it has a run, or a recorded reason for none. The *due time* in a job's record is normally its
first unsettled slot.
"""

import abc
from dataclasses import dataclass

from leaselib._engine.core.planner import Account, Plan, Start
from leaselib._engine.core.shared_state import CoreState
from leaselib._engine.core.state.job import LoadedJob
from leaselib._jobs.missing.settling import Settlement
from leaselib._jobs.pauses.effects import is_paused
from leaselib._leases.metadata import Pause
from leaselib._leases.records import JobState
from leaselib.schedules import Schedule


@dataclass(slots=True, eq=False)
class PlannedJob(LoadedJob):
    """A job that can turn its stored state into the planner's inputs."""

    @abc.abstractmethod
    def update(self, core: CoreState, state: JobState, now_ms: int) -> None:
        """Take in the job's stored state. Set `planning.is_needed` if the claim for its next slot may be outdated."""

    @abc.abstractmethod
    def account(self, core: CoreState, state: JobState, store_ms: int) -> Account:
        """Return what the job's record says about its slots: the first unsettled one, pauses, unfinished runs, etc."""

    @abc.abstractmethod
    def watching_since_ms(self, core: CoreState, store_ms: int) -> int:
        """Return since when this instance has been able to run the job."""

    @abc.abstractmethod
    def attended_since_ms(self, core: CoreState, state: JobState, store_ms: int) -> int:
        """Return since when some instance has been able to run it without downtime."""

    @abc.abstractmethod
    def jitter_from_ms(self, start: Start, store_ms: int) -> int | None:
        """Return the time from which a newly planned slot's random delay, its jitter, is measured. None means none."""

    def corrected_due_ms(self, state: JobState, plan: Plan) -> int | None:
        """Return the due time to write to the job's record, or None if the record needs no correction.

        This is called for a plan that gives up no slot. Only a stored job overrides it, to store the planned slot.
        For example, a one-off needs a later slot if the store would refuse its due slot, as after a later run has
        started. A due time can also be too far ahead after the store's clock was set back.
        """
        return None

    def settle_replaced(self, state: JobState, first_kept_ms: int | None, store_ms: int) -> Settlement | None:
        """Return the update, if any, that settles the overdue slots of a schedule that this instance replaces.

        `first_kept_ms` is the first slot of the new schedule that is unsettled or about to be claimed.
        """
        return None

    def leaves_slot_to_old_instance(self, core: CoreState, state: JobState, store_ms: int) -> bool:
        """Return whether to wait briefly for another instance to start the due slot of the replaced schedule.

        Only a job in code overrides this. The wait is brief because the other instance may have stopped: this instance
        knows only which instances were running at its own start.
        """
        return False

    def is_paused(self, core: CoreState, state: JobState, store_ms: int) -> bool:
        """Return whether a pause of the job or of its handler is in effect."""
        return is_paused(state.facts, self.handler_pause(core), store_ms)

    def handler_pause(self, core: CoreState) -> Pause | None:
        """Return the last pause of the job's handler, combined with the global pause. Only a stored job has one."""
        return None

    @abc.abstractmethod
    def recorded_schedule(self, state: JobState) -> Schedule | None:
        """Return the schedule to which the due time in the job's record belongs, if this instance can compute it."""

    @property
    @abc.abstractmethod
    def has_limit(self) -> bool:
        """Whether `max_late` or `catch_up` was set, so that a pause can lose even a one-off."""

    @abc.abstractmethod
    def takes_requests(self, state: JobState) -> bool:
        """Return whether the job can start the runs that its record requests.

        A job in code returns False if a stored job has taken its name, because the requests are meant for that job.
        A stored job returns False if it was loaded only to take over a run.
        """
