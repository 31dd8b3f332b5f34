"""What pauses mean for a job's slots. The planner, operators and monitoring all use this reading.

A stored job can have two pauses: its own and its handler's. Each is the last one, and may have ended.
"""

from __future__ import annotations

from collections.abc import Iterable

from leaselib._model import rules
from leaselib._model.job_facts import JobFacts
from leaselib._model.metadata import Pause
from leaselib._model.slots import latest_slot_ms
from leaselib.schedules import Schedule

JUST_DUE_MS = 10_000
"""A pause or a new schedule that follows the latest slot this closely covers it. It may be waiting out its jitter."""


def is_paused(facts: JobFacts, handler_pause: Pause | None, now_ms: int) -> bool:
    """Return whether a pause of the job or of its handler is in force."""
    return any(pause is not None and pause.is_active(now_ms) for pause in (facts.pause, handler_pause))


def covered_from_ms(schedule: Schedule, action_ms: int) -> int:
    """Return the time from which a pause or a new schedule covers slots. That includes a slot that was just due."""
    slot_ms = latest_slot_ms(schedule, action_ms)
    if slot_ms is not None and action_ms - slot_ms <= JUST_DUE_MS:
        return slot_ms
    return action_ms


def pause_end_ms(pauses: Iterable[Pause | None], now_ms: int) -> int:
    """Return the time before which pauses let no slot start. It is `MAX_TIME_MS` if one of them has no end."""
    end_ms = rules.MIN_TIME_MS
    for pause in filter(None, pauses):
        if pause.until_ms is None:
            return rules.MAX_TIME_MS
        is_void = pause.is_resume and pause.since_ms > rules.horizon_ms(now_ms)  # The store's clock was set back.
        if not is_void:
            end_ms = max(end_ms, pause.until_ms)
    return end_ms


def paused_periods(facts: JobFacts, handler_pause: Pause | None, schedule: Schedule, now_ms: int) -> list[range]:
    """Return the periods up to now whose slots are skipped because of a pause. No earlier slot can start any more."""
    periods = []
    if facts.pause is not None:
        end_ms = min(pause_end_ms([facts.pause], now_ms), now_ms + 1)
        if facts.paused_from_ms is not None:
            periods.append(range(covered_from_ms(schedule, facts.paused_from_ms), end_ms))
        elif facts.pause.is_resume:  # Older stored formats do not say when a resumed pause began.
            periods.append(range(rules.MIN_TIME_MS, end_ms))
        else:
            periods.append(range(covered_from_ms(schedule, facts.pause.since_ms), end_ms))
    if handler_pause is not None:
        end_ms = min(pause_end_ms([handler_pause], now_ms), now_ms + 1)
        # The store does not enforce this pause. So if no slot fell into it, a slot that was waiting can still run.
        if end_ms > handler_pause.since_ms:
            last_ms = latest_slot_ms(schedule, end_ms - 1)
            if last_ms is not None and last_ms >= handler_pause.since_ms:
                periods.append(range(covered_from_ms(schedule, handler_pause.since_ms), last_ms + 1))
    return periods
