"""What the tracing integrations need to know about an attempt."""

from __future__ import annotations

from leaselib import RunContext
from leaselib._model.registry import StoredDefinition
from leaselib._model.run_input import RunInput


def stored_handler_name(ctx: RunContext) -> str | None:
    """Return the name of a stored job's handler, or None for a job that is defined in code."""
    definition = RunInput.decode(ctx._handle.record.run_input).definition
    return None if definition is None else StoredDefinition.decode(definition).handler
