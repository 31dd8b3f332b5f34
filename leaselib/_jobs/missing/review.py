"""Answer the questions about one job's missing work that views, reruns and exports share.

`reviewing` builds a `Review`. This module uses these terms:

- A *failure* is an unsuccessful run that the job's record lists under `failures`. It is *open* while its work is not
  done. The slot whose work it was to do is then an *open slot*.
- A *range* is an item in the record's list of consecutive slots that were lost. When `failures` is nearly full,
  `old_failures` moves its oldest slots to that list too. A range needs no runs in the history.
- A slot is *missing* if it is open, or in a range, or both, as a lost slot is once its rerun has failed.
- A *try* is a scheduled run of a one-off: the one at its own time, or a later one that `ctx.retry_later()` asked for.
  Each try has its own slot, but all of them do the same work. A rerun is not a try.
"""

from itertools import islice
from typing import NamedTuple

from leaselib._jobs.definitions.slots import is_waiting_one_off, is_waiting_one_off_in_code, schedule_of
from leaselib._jobs.missing import ranges
from leaselib._jobs.missing.failed_runs import counts_as_failed, missed_last_slot_ms
from leaselib._jobs.missing.kinds import is_one_off, is_repaired_by_one_run
from leaselib._jobs.missing.work import MissingWork
from leaselib._jobs.one_offs import later_tries, run_requests
from leaselib._jobs.wording import missing_work
from leaselib._leases import rules
from leaselib._leases.metadata import CANCELLED, MAX_SKIP_COUNT, MetadataChanges
from leaselib._leases.records import JobState, RunRecord
from leaselib._leases.rules.jobs import with_changes
from leaselib.schedules import At


class Review(NamedTuple):
    """A job's state, brought up to date with its ended runs.

    The stored record can lag behind: a slot stays listed after its rerun has succeeded, until an instance removes it.

    Attributes:
        state: The job after `changes`.
        failures: The kept failures, oldest run first. Some may be kept only for their tracebacks.
        open_failures: The failures whose work is still missing.
        changes: The update that would bring the stored record up to date.
        done_until_ms: Meaningful only for a function without `ctx`, whose calls are all alike. Its last success has
            done the work of every slot before this time.
    """

    state: JobState
    failures: list[RunRecord]
    open_failures: list[RunRecord]
    changes: MetadataChanges
    done_until_ms: int = rules.MIN_TIME_MS

    def work(self, now_ms: int) -> MissingWork:
        """Return the job's missing slots: the open ones, and those in its ranges."""
        return MissingWork(self.state, self.open_slots(now_ms))

    def open_slots(self, now_ms: int) -> list[int]:
        """Return the slots of the open failures, once each. The one that failed last comes last.

        A lost later try, and the missed last slot of a schedule, count as failures although they have no run.
        """
        failed_slots = [run.original_ms for run in self.open_failures]
        missed_ms = _lost_try_ms(self.state) or missed_last_slot_ms(self.state, now_ms)
        if missed_ms is not None:
            failed_slots.append(missed_ms)
        slots = list(dict.fromkeys(reversed(failed_slots)))  # Keep only the last failure of each slot.
        slots.reverse()
        if is_repaired_by_one_run(self.state):
            return slots[-1:]  # For a one-off or with `covers_missed`, one rerun does the work of them all.
        return slots

    def is_try_of_one_off(self, slot_ms: int) -> bool:
        """Return whether a slot is a one-off's own time, or that of a later try which has failed or was lost."""
        schedule = schedule_of(self.state)
        if not isinstance(schedule, At) or slot_ms < schedule.slot_ms:
            return False  # Earlier slots are from a time when the job recurred, or had another time.
        failed_tries = [run.slot_ms for run in self.failures if not run.was_requested]
        return slot_ms in (schedule.slot_ms, _lost_try_ms(self.state), *failed_tries)

    def last_try_ms(self, named_ms: int, now_ms: int) -> int:
        """Return the slot of a one-off's last try if the caller has named any of its tries, or else the named slot."""
        if not self.is_try_of_one_off(named_ms):
            return named_ms
        unfinished = [run.original_ms for run in self.state.unfinished if not run.is_extra]
        return max([named_ms, *unfinished, *self.open_slots(now_ms)])

    def slots_known_only_from_runs(self, now_ms: int) -> set[int]:
        """Return the slots of the open failures that are in no range. Deleting those runs would forget the slots."""
        return {run.original_ms for run in self.open_failures}.intersection(self.work(now_ms).failures)

    def failed_slots_to_show(self, now_ms: int) -> list[int]:
        """Return the failed slots that are neither being rerun nor lost, oldest first, up to `MAX_SKIP_COUNT`."""
        being_rerun = run_requests.slots_being_rerun(self.state, now_ms)
        slots = self.slots_known_only_from_runs(now_ms)
        slots.update(islice(MissingWork(self.state, part="failed").slots(), MAX_SKIP_COUNT + len(being_rerun)))
        return sorted(slots - being_rerun)[-MAX_SKIP_COUNT:]

    def describe_missing_work(self, now_ms: int) -> str:
        """Name the failed and lost slots for a warning. The text is empty if there are none."""
        work = self.work(now_ms)
        return missing_work.describe(work.ranges, work.failures)

    def cancelled_slots(self) -> set[int]:
        """Return the slots whose last failure was a cancellation.

        A repair omits them. `rerun` without a slot prefers other slots, but can fall back on a cancelled one. See
        `last_error_slot_ms`.
        """
        slots = {span.first_ms for span in self.state.facts.missing_ranges if span.reason == CANCELLED}
        for run in self.failures:  # The oldest comes first, so a slot's last failure decides.
            if run.was_cancelled:
                slots.add(run.original_ms)
            else:
                slots.discard(run.original_ms)
        return slots

    def needs(self, slot_ms: int, now_ms: int) -> bool:
        """Return whether a slot still needs a rerun.

        That is true of a slot that is known to be missing, and of the one from `last_error_slot_ms` unless the job
        has open slots. So a caller may repeat a failed extra run, although that run leaves no work missing.
        """
        work = self.work(now_ms)
        return slot_ms in work or (not work.open_slots and slot_ms == self.last_error_slot_ms())

    def latest_slot_ms(self, now_ms: int) -> int | None:
        """Return the latest open slot or removable range end that was not cancelled. It is the default of `rerun`."""
        slots = {*self.open_slots(now_ms), *ranges.removable_ends(self.state)}
        return max(slots - self.cancelled_slots(), default=None)

    def last_error_slot_ms(self) -> int | None:
        """Return the last failure's slot if the job counts as failed. `rerun` uses it if `latest_slot_ms` finds none.

        For a one-off, return the slot only if that failure was a cancellation, which `latest_slot_ms` omits.
        """
        if not self.failures or not counts_as_failed(self.state):
            return None
        if is_one_off(self.state) and not self.failures[-1].was_cancelled:
            # `latest_slot_ms` already covers a one-off whose work is missing. If the work is done, do not repeat it.
            return None
        return self.failures[-1].original_ms

    def slot_of_last_failed_rerun_ms(self) -> int:
        """Return the slot whose rerun failed last, or `MIN_TIME_MS` if none is kept. Cancelled reruns do not count.

        A repair begins after this slot and wraps around, so that slots which keep failing do not block the others.
        """
        for run in reversed(self.failures):
            if run.rerun_of_ms is not None and not run.was_cancelled:
                return run.rerun_of_ms
        return rules.MIN_TIME_MS

    def lacks_older_failures(self) -> bool:
        """Return whether a job may have failed slots that its record no longer keeps.

        That is possible if some of the runs in `failures` have been deleted, or if that list is full. A full list may
        have dropped slots: old failures move to the ranges only if each slot of the job needs its own call, and release
        0.7 did not move them at all.

        Return False for a one-off, or a job in code with `covers_missed`. One run does all its missing work, so the
        older slots do not matter.
        """
        kept_count = len(self.state.facts.failure_slots)
        is_incomplete = kept_count == rules.MAX_KEPT_FAILURES or len(self.failures) < kept_count
        return is_incomplete and not is_repaired_by_one_run(self.state)

    def portable_state(self) -> JobState:
        """Return the job for an export, without the failures whose work is done.

        An export omits older successful runs, so the new store could otherwise take those failures for open ones.
        """
        if is_waiting_one_off(self.state) or is_waiting_one_off_in_code(self.state):
            return self.state  # Its failures are not open, but their work is not done either.
        if not self.open_failures and not self.state.facts.missing_ranges:
            return with_changes(self.state, {"failures": None, "done_until": None})
        kept_runs = []
        for run in self.failures:
            if run in self.open_failures or run.was_cancelled:  # Repairs must still omit a cancelled slot.
                kept_runs.append(run.slot_ms)
        return with_changes(self.state, {"failures": kept_runs or None})


def _lost_try_ms(state: JobState) -> int | None:
    """Return the slot of a one-off's later try if it was lost, and so is in a range."""
    later = later_tries.last_stored_try(state)
    return later.slot_ms if later is not None and ranges.contains(state, later.slot_ms) else None
