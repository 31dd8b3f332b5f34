"""Shorten a real scheduler's internal intervals."""

from functools import partial

from leaselib._core.timing import Timing
from leaselib._runtime.engine import Engine
from leaselib._runtime.settings import RuntimeSettings


def override_timing(scheduler, **intervals):
    """Set fields of `Timing` for a scheduler that has not started yet."""
    scheduler._internals.launcher.runtime_factory = partial(
        Engine, settings=RuntimeSettings(timing=Timing(**intervals))
    )
