"""Shorten a real scheduler's internal intervals."""

from functools import partial

from leaselib._engine.core.timing import Timing
from leaselib._engine.runtime.engine import Engine
from leaselib._engine.runtime.settings import RuntimeSettings


def override_timing(scheduler, **intervals):
    """Set fields of `Timing` for a scheduler that has not started yet."""
    scheduler._internals.launcher.runtime_factory = partial(
        Engine, settings=RuntimeSettings(timing=Timing(**intervals))
    )
