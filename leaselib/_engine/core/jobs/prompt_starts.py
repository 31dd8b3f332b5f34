"""Start a job without the rest of its default jitter, once the web request or job that has enqueued it has ended.

The default jitter gives a caller a moment to save the job's rows, and a caller that has ended needs no more time. The
job's slot is then *prompt*. Only the caller's process and the dedicated workers that get its hint know that, so other
instances still wait out the jitter.
"""

from leaselib._engine.core.claims.slots import SlotClaim, queue_slot
from leaselib._engine.core.shared_state import CoreState
from leaselib._engine.core.state.job import LoadedJob

MAX_PROMPT_SLOTS = 1_000
"""How many prompt slots an instance remembers. A forgotten one merely waits out its jitter."""


def end_jitter(core: CoreState, name: str, slot_ms: int, now_ms: int) -> None:
    """Mark a slot as prompt, and queue its claim anew if the job has already been planned with the default jitter."""
    slots = core.prompt_slots
    slots[name] = slot_ms
    if len(slots) > MAX_PROMPT_SLOTS:
        del slots[next(iter(slots))]
    job = core.jobs.get(name)
    if job is None or job.planning.has_waited_out_jitter:
        return
    claim = job.next_claim
    if not isinstance(claim, SlotClaim) or not is_prompt(core, job, claim.slot_ms):
        return
    is_in_timetable = claim.token is None and claim.reservation is None and not claim.follows_late_run
    if is_in_timetable:
        claim.core.withdraw_slot(job, now_ms)
        queue_slot(claim.core, job, claim.start, jitter_from_ms=None, urgency=claim.urgency)


def is_prompt(core: CoreState, job: LoadedJob, slot_ms: int) -> bool:
    """Return whether a slot needs no jitter. A jitter that is set on the job, handler or scheduler always applies."""
    return core.prompt_slots.get(job.name) == slot_ms and job.options.jitter_ms is None
