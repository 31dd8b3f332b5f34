"""Decide how a pause or a resume changes a job's record.

A *bulk* pause is a pause of all jobs, and a job's *own* pause is any other. They are independent, so each plan changes
only one of them. The key `paused` holds the one that ends last. If that is the bulk pause, the key `bulk_pause` keeps
the own pause, even if that has ended. Otherwise only the global pause keeps the bulk pause, so a plan that can shorten
the own pause is given `bulk`.

During a bulk pause, a new own pause changes only `bulk_pause`. So a plan that keeps or ends the own pause guards
that key too.
"""

from leaselib._jobs.pauses.effects import delayed_from_ms
from leaselib._leases.job_facts import JobFacts
from leaselib._leases.metadata import RESTORE_ACTOR, MetadataChanges, Pause
from leaselib._leases.requests import Change
from leaselib._util.clock import from_ms
from leaselib._util.formatting import format_iso


def plan_pause(facts: JobFacts, pause: Pause, bulk: Pause | None) -> Change:
    """Return the change that replaces a job's own pause, even with a shorter one."""
    changes = _changes_for_both(pause, bulk) | _paused_from_change(facts, pause)
    # A job in code is hidden if a deploy seems to have removed it. Show it again, so that operators can see its pause.
    if facts.is_dropped:
        changes |= {"removed": None, "expires": None}
    return Change(changes, facts.expected("removed", "paused"))


def describe_shortened_pause(replaced: Pause | None, pause: Pause) -> str | None:
    """Return a warning if `pause` ends sooner than another actor's pause that is in effect, and that it replaces."""
    if pause.until_ms is None or replaced is None or replaced.actor == pause.actor or _lasts_as_long(pause, replaced):
        return None
    if replaced.until_ms is not None and replaced.reason == pause.reason:
        # Do not warn. A timed pause with the same reason probably comes from the same code on another machine, such as
        # a handler that backs off from a rate limit.
        return None
    end = "without an end" if replaced.until_ms is None else f"until {format_iso(from_ms(replaced.until_ms))}"
    reason = f" ({replaced.reason!r})" if replaced.reason else ""
    return (
        f"This pause ends at {format_iso(from_ms(pause.until_ms))}, and has replaced the one that "
        f"{replaced.actor!r} set {end}{reason}. To keep that one, pause again {end}."
    )


def plan_bulk_pause(facts: JobFacts, pause: Pause) -> Change | None:
    """Return the change that adds a job to a pause of all jobs, or None if it is paused for at least as long."""
    if _lasts_as_long(facts.active_pause(pause.since_ms), pause):
        return None
    return Change(bulk_pause_changes(pause, facts.last_own_pause), facts.expected("paused", "bulk_pause"))


def plan_following_global_pause(facts: JobFacts, global_pause: Pause, now_ms: int) -> Change | None:
    """Return the change for a job in code that the last pause of all jobs, or the end of that pause, has missed."""
    pause = facts.pause
    if global_pause.is_active(now_ms):
        is_paused_or_resumed_since = pause is not None and pause.since_ms >= global_pause.since_ms
        was_only_restored = pause is not None and pause.actor == RESTORE_ACTOR
        change = None if is_paused_or_resumed_since and not was_only_restored else plan_bulk_pause(facts, global_pause)
        if change is not None and facts.due_ms is not None and facts.due_ms < global_pause.since_ms:
            # Save the due time, as the pause itself would. A refused claim moves it past the slot that is waiting.
            change.changes["delayed_from"] = [global_pause.since_ms, facts.due_ms]
        return change
    # No resume looks for a hidden job. A listed job may have been imported with a pause that is not this store's.
    if pause is not None and (
        pause.since_ms == global_pause.since_ms or (facts.is_unlisted and global_pause.covers(pause.since_ms))
    ):
        return plan_bulk_resume(facts, now_ms)
    return None


def plan_own_pause(facts: JobFacts, pause: Pause) -> Change | None:
    """Return the change that gives a job a pause of its own, or None if it has one that lasts at least as long."""
    if _lasts_as_long(facts.own_pause(pause.since_ms), pause):
        return None
    changes = _changes_for_both(pause, facts.bulk_pause(pause.since_ms))
    return Change(changes | _paused_from_change(facts, pause), facts.expected("paused", "bulk_pause"))


def plan_own_resume(facts: JobFacts, ended: Pause, bulk: Pause | None) -> Change | None:
    """Return the change that ends a job's own pause, or None if it has none.

    `ended` is a pause that ends now. It is stored instead of deleting the key, so that paused slots are not caught up.
    """
    if facts.own_pause(ended.since_ms) is None:
        return None
    changes = pause_changes(ended) if bulk is None else bulk_pause_changes(bulk, ended)
    return Change(changes, facts.expected("paused", "bulk_pause"))


def plan_bulk_resume(facts: JobFacts, now_ms: int) -> Change | None:
    """Return the change that takes a job out of a pause of all jobs, or None if its record has no such pause."""
    pause = facts.bulk_pause(now_ms)
    if pause is None:
        return None
    from_ms = delayed_from_ms(facts, now_ms, is_one_off=False)
    changes = end_of_delay_changes(facts, now_ms) | {"delayed_from": [min(pause.since_ms, now_ms), from_ms or now_ms]}
    return Change(changes, facts.expected("paused", "bulk_pause", "delayed_from"))


def end_of_delay_changes(facts: JobFacts, end_ms: int) -> MetadataChanges:
    """Return the changes that remove a pause of all jobs. A stored resume would make the store refuse its slots."""
    own, bulk = facts.last_own_pause, facts.last_bulk_pause
    changes: MetadataChanges = {"paused": None if own is None else list(own), "bulk_pause": None}
    return changes | {"delayed_since": None if bulk is None else bulk.since_ms, "delayed_until": end_ms}


def _changes_for_both(own: Pause, bulk: Pause | None) -> MetadataChanges:
    return bulk_pause_changes(bulk, own) if bulk is not None and _lasts_as_long(bulk, own) else pause_changes(own)


def pause_changes(pause: Pause) -> MetadataChanges:
    """Return the metadata changes that store a job's own pause, or its end."""
    return {"paused": list(pause), "bulk_pause": None}


def bulk_pause_changes(pause: Pause, own: Pause | None) -> MetadataChanges:
    """Return the metadata changes that store a pause of all jobs, and the job's own pause that it replaces."""
    return {"paused": list(pause), "bulk_pause": [pause.since_ms, *(own or ())]}


def _paused_from_change(facts: JobFacts, pause: Pause) -> MetadataChanges:
    """Return the change that records when an own pause begins, unless it continues one that is in effect."""
    return {} if facts.own_pause(pause.since_ms) else {"paused_from": pause.since_ms}


def _lasts_as_long(current: Pause | None, pause: Pause) -> bool:
    if current is None:
        return False
    return current.until_ms is None or (pause.until_ms is not None and pause.until_ms <= current.until_ms)
