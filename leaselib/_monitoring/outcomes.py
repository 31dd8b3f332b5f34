"""Decide what became of a run or a slot, why, and which actions apply to it. Every screen shows this verdict.

A run's stored `status` says only how its call ended. The job's record says whether its work is still missing, and the
later runs show whether that work has been done since. A failure that neither of them accounts for was dismissed,
or dropped in a review. Only the record of a one-off tells these two apart.
"""

from collections.abc import Sequence
from datetime import datetime
from enum import StrEnum
from typing import Literal, NamedTuple

from leaselib._jobs.definitions.slots import read_schedule
from leaselib._jobs.missing.doubt import RUN_ERROR
from leaselib._jobs.wording.missing_work import SKIP_REASONS
from leaselib._leases.metadata import format_skip_count
from leaselib._leases.records import CANCELLED_PREFIX, IMPORT_RUNNER
from leaselib._leases.views import Attempt, Run
from leaselib._monitoring.phases import Phase
from leaselib._monitoring.rerun_advice import success_covers_missed
from leaselib._monitoring.views import JobView
from leaselib._util.clock import to_ms
from leaselib.schedules import At

GapKind = Literal["lost", "failed", "doubt", "overlap", "skipped"]
Actions = Literal["repair", "repeat", "none"]
"""With `repair`, the slot can be rerun or dismissed. With `repeat`, it can be rerun, but that may do its work twice."""


class Outcome(StrEnum):
    """What became of a run or a slot. The values are the words that screens show."""

    RUNNING = "running"
    SUCCESS = "success"
    FAILED = "failed"
    INTERRUPTED = "interrupted"
    CANCELLED = "cancelled"
    DISCARDED = "discarded"
    DISMISSED = Phase.DISMISSED
    DROPPED = Phase.DROPPED
    REPAIRED = "failed, repaired"
    IN_DOUBT = Phase.HELD
    LOST = "lost"
    SKIPPED = "skipped"


NEUTRAL = (Outcome.CANCELLED, Outcome.DISCARDED)
"""The endings that count as neither a success nor a failure."""


class Verdict(NamedTuple):
    """An outcome with its explanation, which is empty if the outcome or the run's error says enough."""

    outcome: Outcome
    why: str = ""
    actions: Actions = "none"


class Gap(NamedTuple):
    """Consecutive slots that never ran, or whose runs have left the history.

    Attributes:
        slot_count: Their number, which stops at `MAX_SKIP_COUNT`.
        kind: `lost` or `failed` if the slots are listed as missing work, `doubt` if they await a review, `overlap` if
            they passed during an earlier run, and otherwise `skipped`. `runs --json` has this value.
        reason: A key of `SKIP_REASONS`, if the store has recorded one.
        streak: For the job's last recorded skip, how many slots in a row have got no run.
    """

    first: datetime
    last: datetime
    slot_count: int
    kind: GapKind
    reason: str = ""
    streak: int = 1

    @property
    def is_listed(self) -> bool:
        """Whether the job lists the slots as missing work."""
        return self.kind in ("lost", "failed")


_BEING_RERUN = "a rerun is queued or running"
_IN_DOUBT = Verdict(Outcome.IN_DOUBT, "the store has lost data, so this work waits for a review")


def ending_of(run: Run) -> Outcome:
    """Return how a run itself has ended, whatever has become of its slot since."""
    if run._has_mark("discarded"):
        return Outcome.DISCARDED
    if run.status == "failed" and (run.error or "").startswith(CANCELLED_PREFIX):
        return Outcome.CANCELLED
    return Outcome(run.status)


def outcome_of_attempt(run: Run, attempt: Attempt) -> str:
    """Return the run's ending for its last attempt, and `expired` or `handed-over` for an earlier one."""
    return ending_of(run) if attempt.number == run.attempt else str(attempt.outcome)


def verdict_on(entry: Run | Gap, job: JobView, recent: Sequence[Run] = ()) -> Verdict:
    """Return what became of a run or a gap. `recent` has the job's latest runs, newest first."""
    verdict = _verdict_on_gap(entry, job) if isinstance(entry, Gap) else _verdict_on_run(entry, job, recent)
    if (
        isinstance(entry, Gap)
        and sum(entry.first <= slot <= entry.last for slot in job._slots_being_rerun) >= entry.slot_count
    ):
        return Verdict(verdict.outcome, f"{verdict.why}; {_BEING_RERUN}")
    return verdict._replace(actions="none") if job.removed else verdict


def gap_at(slot: datetime, job: JobView) -> Gap:
    """Return the gap of one past slot that has no run in the history."""
    if _is_in_doubt(slot, job):
        return Gap(slot, slot, 1, "doubt")
    for lost in job.lost:
        if lost.first <= slot <= lost.last:
            return Gap(slot, slot, 1, "lost", lost.reason)
    return Gap(slot, slot, 1, "failed", "failed") if slot in job.failed_slots else Gap(slot, slot, 1, "skipped")


def explain_skip(reason: str, streak: int = 1) -> str:
    """Explain a recorded skip, which may be the last of several in a row."""
    others = f" (the last of {format_skip_count(streak)} skipped or lost slots in a row)" if streak > 1 else ""
    return SKIP_REASONS.get(reason, reason) + others


def _is_in_doubt(slot: datetime, job: JobView) -> bool:
    return any(to_ms(slot) in times for times in job._times_in_doubt)


def _verdict_on_gap(gap: Gap, job: JobView) -> Verdict:
    if gap.kind == "doubt":
        return _IN_DOUBT
    if gap.kind == "lost":
        return Verdict(Outcome.LOST, _explain_loss(gap, job), "repair")
    if gap.kind == "failed":
        outcome = Outcome.CANCELLED if gap.reason == "cancelled" else Outcome.FAILED
        return Verdict(outcome, explain_skip(gap.reason), "repair")
    if gap.reason:
        return Verdict(Outcome.SKIPPED, explain_skip(gap.reason, gap.streak), "repeat")
    covered = "covered by a later success, " if success_covers_missed(job) else ""
    return Verdict(Outcome.SKIPPED, f"{covered}paused, dismissed, dropped in a review or otherwise skipped", "repeat")


def _explain_loss(gap: Gap, job: JobView) -> str:
    """The store records the slots of a pause of all jobs as `missed`, and keeps the times of only the last pause."""
    pause, first_ms = job._last_delay, to_ms(gap.first)
    if gap.reason != "missed" or first_ms >= pause.stop:
        return explain_skip(gap.reason)
    if pause.start and first_ms in pause and to_ms(gap.last) in pause:
        return "all jobs were paused"
    return f"{explain_skip(gap.reason)}, or a pause held it back"


def _verdict_on_run(run: Run, job: JobView, recent: Sequence[Run]) -> Verdict:
    ending, slot = ending_of(run), run.rerun_of or run.slot
    if ending is Outcome.RUNNING:
        return Verdict(ending)
    is_one_off = isinstance(read_schedule(job.schedule), At)
    if _is_in_doubt(slot, job) or (is_one_off and job._times_in_doubt):
        return Verdict(ending) if ending in (Outcome.SUCCESS, Outcome.DISCARDED) else _IN_DOUBT
    if slot in job._slots_being_rerun:
        return Verdict(ending, _BEING_RERUN)
    if gap_at(slot, job).is_listed:
        return Verdict(ending, "", "repair")
    if ending is Outcome.SUCCESS:
        return Verdict(ending, "", "repeat")
    outcome, why = _explain_unlisted_failure(run, job, recent, is_one_off=is_one_off)
    return Verdict(outcome, why, "none" if is_one_off else "repeat")  # A one-off's later try may do the work.


def _explain_unlisted_failure(
    run: Run, job: JobView, recent: Sequence[Run], *, is_one_off: bool
) -> tuple[Outcome, str]:
    """Return why the slot of an unsuccessful run needs no rerun. The first case that applies decides."""
    ending, slot = ending_of(run), run.rerun_of or run.slot
    if ending is Outcome.DISCARDED:
        return ending, "its error matches discard_on, so it needs no rerun"
    if job._phase is Phase.DROPPED:
        return Outcome.DROPPED, ""
    if run._has_mark("extra"):
        return ending, "an extra run leaves no work missing"
    later = [other for other in recent if other.slot > run.slot]
    rerun_endings = [ending_of(other) for other in later if other.rerun_of == slot]
    if Outcome.SUCCESS in rerun_endings:
        return Outcome.REPAIRED, "a rerun has succeeded"
    if Outcome.DISCARDED in rerun_endings:
        return ending, "its rerun was discarded"
    if is_one_off and (job.waiting_one_off or job.next or any(not other.rerun_of for other in later)):
        if run.error == RUN_ERROR:  # Nobody has cancelled it. The record no longer says what the review decided.
            return Outcome.INTERRUPTED, "it was in doubt until a review, and a later run has replaced it"
        return ending, "a later try has replaced it"
    is_one_piece_of_work = is_one_off or job._ignores_slot or success_covers_missed(job)
    if is_one_piece_of_work and any(other.status == "success" for other in later):
        return Outcome.REPAIRED, "a later success has done its work"

    # Without all later runs, or after an import, a repair cannot be ruled out.
    knows_later_runs = bool(recent) and recent[-1].slot <= run.slot and run.runner != IMPORT_RUNNER
    may_be_open = run.slot in job.failures or job.failed_slots_capped or job.removed
    if may_be_open or not knows_later_runs:
        return ending, ""
    if ending is Outcome.FAILED:
        return Outcome.DISMISSED, "" if is_one_off else "it was dismissed, or dropped in a review"
    return ending, "it was dismissed or dropped in a review, or its call returned later"  # That leaves no run.
