"""Scheduler setup shared by the Flask and Django integrations."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

from leaselib import ConfigurationError, Schedule, Scheduler

F = TypeVar("F", bound=Callable[..., Any])


def validate_start_setting(start: object) -> None:
    """Accept only a boolean or None. The string 'False' from an environment variable would count as true."""
    if start not in (None, True, False):
        raise ConfigurationError(f"START must be True or False, got the {type(start).__name__} {start!r:.100}.")


class HostedScheduler(Scheduler):
    """A scheduler that enters a framework's context for every handler, outside the user's own `around`."""

    def __init__(self, url: str, framework_context: Callable[[], object], options: dict[str, Any]) -> None:
        super().__init__(url, **options)
        self._framework_context = framework_context
        self._default_around = options.get("around")

    def add(self, func: F, schedule: Schedule, **options: Any) -> F:
        """Register a job. See `Scheduler.add`."""
        user_around = options.get("around", self._default_around)
        options["around"] = [self._framework_context, user_around]
        return super().add(func, schedule, **options)
