"""Decide, without I/O, which reruns of one job's plan to queue next."""

from __future__ import annotations

from itertools import chain, islice

from leaselib._model import lost_slots, repairs, run_requests
from leaselib._model.metadata import SINGLE_CALL_ID_PREFIX
from leaselib._operations.repair.plan import JobPlan
from leaselib._operations.repair.queueing import MAX_QUEUED_RERUNS, fill_queue, find_obstacle, plan_drop, plan_queue
from leaselib._operations.updates import Change

MAX_FAILURES_IN_A_ROW = 3


class JobRepair:
    """The progress of one job's plan. It tries each slot once, and adopts the reruns that other callers have queued.

    Attributes:
        state: The job as it was last seen.
        added_ms: The displaced slots that have been added to the plan.
        awaited_ms: The slots whose reruns are queued or running, in order.
    """

    def __init__(self, plan: JobPlan, now_ms: int) -> None:
        self.plan = plan
        self.state = plan.state
        self.done = self.failed = 0
        self.is_finished = False
        self.added_ms: set[int] = set()
        self.awaited_ms: list[int] = []
        self._untried_ms = plan.slots_ms()
        self._next_ms: list[int] = []
        self._chosen_ms: list[int] = []
        self._failures_in_a_row = self._successes_in_a_row = 0
        self._max_added = plan.calls
        self._started_ms = now_ms

    @property
    def has_given_up(self) -> bool:
        return self._failures_in_a_row >= MAX_FAILURES_IN_A_ROW

    @property
    def has_unqueued_slots(self) -> bool:
        return bool(self._next_ms)

    def next_change(self, review: repairs.Review, now_ms: int, *, is_last: bool) -> Change | None:
        """Count the reruns that have ended, and return the next change. With `is_last`, queue all that fit."""
        state = self.state = review.state
        active_ms = run_requests.slots_being_rerun(state, now_ms)
        failed_ms = set(review.failed_slots_ms(now_ms))
        self._chosen_ms = []
        self._count_outcomes(active_ms, failed_ms)
        if self.has_given_up:
            self.is_finished = True
            self.awaited_ms = []
            return plan_drop(state, now_ms)

        self._look_ahead(failed_ms)
        if self.plan.rule == "no-context" and not repairs.single_call_slots_ms(state):
            active_ms = set()  # Reruns that were queued slot by slot are replaced.
        self._await([slot_ms for slot_ms in self._next_ms if slot_ms in active_ms])
        self.is_finished = state.facts.is_removed or not (self._next_ms or self.awaited_ms)
        if self.plan.rule == "no-context":
            return self._plan_single_call(now_ms)
        # The queue grows with each success, so that a job whose cause is not fixed gets few calls.
        limit = MAX_FAILURES_IN_A_ROW - self._failures_in_a_row + self._successes_in_a_row
        room = MAX_QUEUED_RERUNS if is_last else max(0, limit - len(active_ms))
        self._chosen_ms = fill_queue(state, self._next_ms[:room], now_ms).slots_ms
        return plan_queue(state, self._chosen_ms, now_ms)

    def on_stored(self) -> None:
        """Note that the last change has been stored."""
        self._await(self._chosen_ms)

    def displaced_ms(self) -> list[int]:
        """Return the slots that have been lost since the repair began, and that it has not tried."""
        lost_ms = lost_slots.oldest_first(self.state, self._started_ms) if self.plan.rule == "each-slot" else ()
        return [slot_ms for slot_ms in lost_ms if slot_ms not in self.added_ms]

    def add_displaced_slots(self) -> list[int]:
        """Continue a finished repair with the slots that it has displaced, if their number shrinks. Return them."""
        slots_ms = self.displaced_ms()
        if self.has_given_up or find_obstacle(self.state) is not None or len(slots_ms) > self._max_added:
            return []
        self._max_added = len(slots_ms) - 1
        self._untried_ms = iter(slots_ms)
        self.added_ms.update(slots_ms)
        return slots_ms

    def _await(self, slots_ms: list[int]) -> None:
        self.awaited_ms += slots_ms
        self._next_ms = [slot_ms for slot_ms in self._next_ms if slot_ms not in slots_ms]

    def _count_outcomes(self, active_ms: set[int], failed_ms: set[int]) -> None:
        for slot_ms in [slot_ms for slot_ms in self.awaited_ms if slot_ms not in active_ms]:
            self.awaited_ms.remove(slot_ms)
            if self._has_failed(slot_ms, failed_ms):
                self.failed += 1
                self._failures_in_a_row += 1
                self._successes_in_a_row = 0
            else:
                self.done += 1
                self._failures_in_a_row = 0
                self._successes_in_a_row += 1

    def _has_failed(self, slot_ms: int, failed_ms: set[int]) -> bool:
        if repairs.is_repaired_by_one_run(self.state) and self.state.facts.has_failed:
            return True  # Another try may have taken the place of this slot.
        return slot_ms in failed_ms or lost_slots.is_lost(self.state, slot_ms)

    def _look_ahead(self, failed_ms: set[int]) -> None:
        """Find the next slots that are still missing: one more than a queue holds."""

        def is_missing(slot_ms: int) -> bool:
            if self.plan.rule == "covers-missed" and failed_ms:
                return True  # Only the job's last failure is listed, which may be a newer one.
            return slot_ms in failed_ms or lost_slots.is_lost(self.state, slot_ms)

        missing_ms = filter(is_missing, chain(self._next_ms, self._untried_ms))
        self._next_ms = [] if find_obstacle(self.state) else list(islice(missing_ms, MAX_QUEUED_RERUNS + 1))

    def _plan_single_call(self, now_ms: int) -> Change | None:
        self._chosen_ms = self._next_ms
        change = plan_queue(self.state, self._chosen_ms, now_ms, SINGLE_CALL_ID_PREFIX)
        if change is None or (drop := plan_drop(self.state, now_ms)) is None:
            return change
        return Change(drop.changes | change.changes, drop.expected | change.expected)
