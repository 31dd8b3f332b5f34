"""Decide whether another run has skipped a slot, or has displaced it. Only a displaced slot needs a rerun.

The verdict follows from the job's definition, its pauses and the leases of its attempts. It must not depend on what
leaselib lists as lost, because that list is what the verdict is used to check.

A slot that comes due during an earlier run is skipped. A run displaces these slots instead:

- Every slot that was already due when the run started.
- The first slot during a rerun or an extra run.
- The first slot after a takeover, if the slot before the takeover was already too late to run.
"""

import math
from itertools import pairwise

from tests.search.workdays.plan import DEFAULT_CATCH_UP_MS, JITTER_MS


def is_skipped_by_pause(day, job, slot_ms, now_ms):
    return any(
        since_ms <= now_ms and since_ms - JITTER_MS <= slot_ms < until_ms
        for since_ms, until_ms in day.skipping_pauses(job)
    )


def blocking_attempts(day, job, slot_ms, next_slot_ms, now_ms):
    """Return the attempts of earlier runs that have skipped or displaced a slot."""
    claims = [one for one in day.entries("claim", job) if one.slot_ms == slot_ms]
    refused_ms = [one.at_ms for one in claims if one.outcome == "overlap" and one.at_ms <= now_ms]

    def blocks(attempt):
        if any(since_ms <= slot_ms <= until_ms for since_ms, until_ms in attempt.leases):
            return True
        since_ms, until_ms = attempt.leases[0]
        return slot_ms <= since_ms <= min(next_slot_ms, now_ms) or any(since_ms <= ms <= until_ms for ms in refused_ms)

    attempts = () if day.may_overlap(job) else day.entries("attempt", job)
    return [attempt for attempt in attempts if attempt.slot_ms < slot_ms <= attempt.ended_ms and blocks(attempt)]


def is_skipped_by_run(day, job, definition, slot_ms, now_ms):
    """Return whether a slot has overlapped a run that does not displace it."""
    attempts = blocking_attempts(day, job, slot_ms, slot_ms + definition.interval_ms, now_ms)
    return any(not _displaces(day, attempt, definition, slot_ms) for attempt in attempts)


def was_queued_behind(day, attempt, slot_ms):
    """Return whether a slot was already due when the run of an attempt started."""
    return attempt.slot_ms < slot_ms <= day.first_win(attempt.job, attempt.slot_ms).at_ms


def queue_refused_ms(day, job, slot_ms):
    """Return when a live run first blocked the queue in which a slot waited, or infinity. That ends the whole queue."""
    attempts = [attempt for attempt in day.entries("attempt", job) if attempt.slot_ms < slot_ms <= attempt.at_ms]
    ahead = [attempt for attempt in attempts if was_queued_behind(day, attempt, slot_ms)]
    for claim in day.entries("claim", job) if ahead else ():
        if claim.outcome != "overlap" or claim.slot_ms > slot_ms:
            continue
        if any(one.slot_ms < claim.slot_ms and one.at_ms <= claim.at_ms <= one.ended_ms for one in ahead):
            return claim.at_ms
    return math.inf


def _displaces(day, attempt, definition, slot_ms):
    if was_queued_behind(day, attempt, slot_ms):
        return True
    since_ms = displaces_since_ms(day, attempt, definition)
    return since_ms is not None and slot_ms - definition.interval_ms <= since_ms <= slot_ms


def displaces_since_ms(day, attempt, definition):
    """Return since when the run of an attempt has been out of its scheduled time, or None."""
    if day.first_win(attempt.job, attempt.slot_ms).reason == "manual":
        return attempt.slot_ms
    attempts = [one for one in day.entries("attempt", attempt.job) if one.slot_ms == attempt.slot_ms]
    for dead, takeover in pairwise(attempts):
        unattended = definition.slots(dead.ended_ms + 1, takeover.at_ms)
        if unattended and takeover.at_ms <= attempt.at_ms and _was_lost_by(day, takeover, definition, unattended[-1]):
            return takeover.at_ms
    return None


def _was_lost_by(day, takeover, definition, slot_ms):
    """Return whether a slot had become too late to run by the time of a takeover."""
    if day.first_win(takeover.job, slot_ms) or is_skipped_by_pause(day, takeover.job, slot_ms, takeover.at_ms):
        return False
    return takeover.at_ms - slot_ms > (definition.limit_ms or DEFAULT_CATCH_UP_MS)
