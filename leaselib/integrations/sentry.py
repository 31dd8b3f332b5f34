"""Sentry error reporting, with one scope per attempt. It needs sentry-sdk 2 or 3.

Pass `around=scope` to the scheduler. The setting is called `LEASELIB_AROUND` in Flask and `AROUND` in Django.

Importing this module also removes the local variables of leaselib's own frames from Sentry's events, because they can
hold a job's arguments. The frames of your code keep theirs.
"""

from typing import TYPE_CHECKING, Any

import sentry_sdk

from leaselib import Aborted, RunContext
from leaselib._jobs.definitions.registry import handler_name_of
from leaselib._system.hosts.internals import best_effort
from leaselib._util.formatting import escape_surrogates
from leaselib._util.observers import Observation, observer

if TYPE_CHECKING:
    from sentry_sdk.types import Event, Hint

__all__ = ["scope"]

_CAPTURED = "_leaselib_captured_for_sentry"


@observer
def scope(ctx: RunContext) -> Observation:
    """Give an attempt its own Sentry scope, and report the exception that ends it.

    Tags, breadcrumbs and other data that the handler sets do not reach later jobs. Events are tagged with the job, and
    their transaction is the job's name or a stored job's handler. `Aborted` is not reported, and neither is an
    exception that matches the handler's `discard_on`.

    Args:
        ctx: The attempt's context, which the scheduler supplies.
    """
    with sentry_sdk.isolation_scope() as attempt_scope:
        attempt_scope.set_transaction_name(handler_name_of(ctx._handle.record) or ctx.job, source="task")
        attempt_scope.set_tag("leaselib.job", ctx.job)
        runner = escape_surrogates(ctx.runner)
        attempt_scope.set_context(
            "leaselib", {"slot": ctx.slot.isoformat(), "attempt": ctx.attempt, "reason": ctx.reason, "runner": runner}
        )
        error = yield
        if error is not None and not isinstance(error, Aborted) and not ctx._handle.is_expected(error):
            attempt_scope.add_event_processor(_escape_exceptions)
            sentry_sdk.capture_exception(error)
            vars(error)[_CAPTURED] = True


def _escape_exceptions(event: Event, _hint: Hint) -> Event:
    """Escape the lone surrogates in the exceptions' messages and paths, because Sentry would reject the event."""
    for exception in event.get("exception", {}).get("values", ()):
        for fields in (exception, *(exception.get("stacktrace") or {}).get("frames", ())):
            fields.update({name: escape_surrogates(text) for name, text in fields.items() if isinstance(text, str)})
    return event


def _drop_logged_copy(event: Event, hint: Hint) -> Event | None:
    """Drop the event for the `failed` log record of a captured exception.

    sentry-sdk 2 creates events from log records by default, and recognizes a duplicate only within one thread.
    """
    record = hint.get("log_record")
    if record is None or record.name != "leaselib.scheduler":
        return event
    if record.exc_info and hasattr(record.exc_info[1], _CAPTURED):
        return None
    return event


def _drop_our_variables(event: Event, _hint: Hint) -> Event:
    """Remove the variables that can hold a job's arguments. Sentry filters secrets only by a variable's name."""
    for source in (*event.get("exception", {}).get("values", ()), *event.get("threads", {}).get("values", ())):
        _drop_variables_of_stack((source.get("stacktrace") or {}).get("frames", []))
    return event


def _drop_variables_of_stack(frames: list[dict[str, Any]]) -> None:
    """Drop the variables of leaselib's frames, and of the frames that a store calls, which can hold an encoded job."""
    is_in_store = False
    for frame in frames:
        module = frame.get("module") or ""
        is_ours = module.startswith("leaselib.")
        if is_ours:
            is_in_store = module.startswith("leaselib.stores.")
        if is_ours or is_in_store:
            frame.pop("vars", None)


with best_effort("sentry-sdk", "keep a failure from being reported twice, or with a job's arguments"):
    sentry_sdk.scope.add_global_event_processor(_drop_our_variables)
    sentry_sdk.scope.add_global_event_processor(_drop_logged_copy)
