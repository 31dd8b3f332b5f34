"""Decide which calls of a job do the same work, for instances, commands and monitoring alike.

Suppose that a daily job fails on Monday and Tuesday. If it reports on `ctx.slot`, two *pieces of work* are missing, and
a repair must call it twice. If it takes no `ctx`, one call is enough. That difference is the job's *kind*. A job in
code has its kind in its record. For a stored job, the instances' presence reports have the handler's kind.

| job | one piece of work is | a repair |
| --- | --- | --- |
| recurring | a slot | reruns each lost or failed slot |
| with `covers_missed` | everything since the last success | is one extra run |
| without `ctx` | a slot, but all calls are alike | is one rerun, which any success makes unnecessary |
| one-off | the job, even if its handler has stored it again for a later time | reruns its last run |
"""

from collections.abc import Callable
from typing import Literal

from leaselib._jobs.definitions import registry
from leaselib._jobs.definitions.slots import schedule_of
from leaselib._jobs.fleet.members import Fleet
from leaselib._leases.formats.decoding import skip_invalid
from leaselib._leases.records import JobState
from leaselib.schedules import At

WorkKind = Literal["each-slot", "covers-missed", "no-context"]
"""The first three rows of the table. A one-off has no kind of its own, because its schedule identifies it."""
HandlerKind = Literal["covers-missed", "no-context", "no-context-with-kwargs"]
"""The kind that an instance reports for a handler of stored jobs. It reports none if each slot needs its own call.

`no-context-with-kwargs` means that the handler does not ask for `ctx`, but has a required parameter. A job with kwargs
then gets no context. In a job without kwargs, that parameter receives the context, so each slot needs its own call.
"""


def of_job_in_code(*, covers_missed: bool, ignores_slot: bool) -> WorkKind:
    """Return the kind of a job in code."""
    if covers_missed:
        return "covers-missed"
    return "no-context" if ignores_slot else "each-slot"


def of_stored_job(handler_kind: str | None, has_kwargs: Callable[[], bool]) -> WorkKind:
    """Return the kind of a stored job, given the `HandlerKind` of its handler."""
    if handler_kind == "covers-missed":
        return "covers-missed"
    if handler_kind == "no-context" or (handler_kind == "no-context-with-kwargs" and has_kwargs()):
        return "no-context"
    return "each-slot"


def on_record(state: JobState) -> WorkKind:
    """Return the kind that a job's record shows. Use `of_job` for a stored job, whose record does not show its kind."""
    return of_job_in_code(covers_missed=has_covers_missed(state), ignores_slot=state.facts.ignores_slot)


def of_job(state: JobState, fleet: Fleet) -> WorkKind:
    """Return the kind of any job. Only the instances know the function of a stored job."""
    handler = state.facts.handler
    if handler is None:
        return on_record(state)

    def has_kwargs() -> bool:
        definitions = skip_invalid(registry.stored_definition_of, [state.metadata])
        return any(definition is not None and definition.kwargs for definition in definitions)

    return of_stored_job(fleet.kind_of_handler(handler), has_kwargs)


def has_covers_missed(state: JobState) -> bool:
    """Return whether a job in code has `covers_missed`. A stored job's record does not show that option."""
    newest = registry.newest_registration(registry.registrations_of(state.metadata).values())
    return newest is not None and bool(newest.fields().get("covers_missed"))


def is_one_off(state: JobState) -> bool:
    """Return whether a job's schedule is a single time."""
    return isinstance(schedule_of(state), At)


def is_repaired_by_one_run(state: JobState) -> bool:
    """Return whether the record shows a one-off or `covers_missed`, so that one success does all the missing work.

    The record of a stored job does not show `covers_missed`. A function without `ctx` does not count either: unless a
    repair has been requested, its success leaves the earlier slots listed as missing.
    """
    return is_one_off(state) or has_covers_missed(state)
