"""Take lost slots off a job's list without running them."""

from __future__ import annotations

from datetime import datetime

from leaselib._model import lost_slots
from leaselib._model.records import JobState
from leaselib._operations.action import Action
from leaselib._operations.updates import Change, update_job
from leaselib._util.clock import from_ms, to_ms
from leaselib._util.timeparse import to_datetime


def plan_dismissal(state: JobState, slot_ms: int | None = None) -> Change | None:
    """Return the change that dismisses one failed run, one lost slot or all lost slots, or None if there is none."""
    if slot_ms in (failures_ms := state.facts.failure_slots):
        kept: dict[str, object] = {"failures": [other_ms for other_ms in failures_ms if other_ms != slot_ms] or None}
        return Change(kept | ({"failed": None} if slot_ms == failures_ms[-1] else {}), state.facts.expected("failures"))
    if not state.facts.lost:
        return None
    changes = lost_slots.replace_all(state.facts, []) if slot_ms is None else lost_slots.remove(state, [slot_ms])
    return Change(changes, state.facts.expected(lost_slots.GUARD_KEY)) if changes else None


class Dismissing(Action):
    """Dismisses the lost slots of one job."""

    def dismiss(self, job: str, slot: datetime | str | None) -> int:
        self._check_known(job)
        slot_ms = None if slot is None else to_ms(to_datetime("slot", slot, from_ms(self._now_ms()), upcoming=False))
        listed_count = 0

        def plan(state: JobState, _: int) -> Change | None:
            nonlocal listed_count
            listed_count = sum(lost.slot_count for lost in state.facts.lost)
            return plan_dismissal(state, slot_ms)

        if not update_job(self._store, job, plan, timeout=self._timeout):
            return 0
        self._audit(self._record(job, "dismiss")._replace(slot_ms=slot_ms))
        return listed_count if slot_ms is None else 1
