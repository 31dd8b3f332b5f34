"""Scheduler setup shared by the Flask and Django integrations."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from typing import Any, TypeVar

from leaselib import Schedule, Scheduler
from leaselib._util.validation import check_bool, clean_text

F = TypeVar("F", bound=Callable[..., Any])

_NAME_OPTIONS = ("runner", "namespace")


def read_settings(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Return a framework's settings with lowercase keys, without those that are unset."""
    options = {str(name).lower(): value for name, value in settings.items()}
    return {name: value for name, value in options.items() if not _is_unset(name, value)}


def _is_unset(name: str, value: object) -> bool:
    """Detect what a missing or empty environment variable leaves in a setting."""
    if not isinstance(value, str):
        return value is None
    text = clean_text(value).lower()
    return not text or (text in ("none", "null") and name not in _NAME_OPTIONS)


def parse_start(start: object) -> bool | None:
    """Convert the START setting. None leaves the decision to the integration."""
    return None if start is None else check_bool("START", start)


class HostedScheduler(Scheduler):
    """A scheduler that enters a framework's context for every listener and handler, outside the user's `around`."""

    def __init__(
        self, url: str, framework_context: Callable[[], AbstractContextManager[object]], options: dict[str, Any]
    ) -> None:
        super().__init__(url, **options)
        self._framework_context = framework_context
        self._default_around = options.get("around")
        self._application.listeners.context = framework_context

    def add(self, func: F, schedule: Schedule, **options: Any) -> F:
        """Register a job. See `Scheduler.add`."""
        return super().add(func, schedule, **self._with_framework_context(options))

    def handler(self, name: str, **options: Any) -> Callable[[F], F]:
        """Register a handler for stored jobs. See `Scheduler.handler`."""
        return super().handler(name, **self._with_framework_context(options))

    def _with_framework_context(self, options: dict[str, Any]) -> dict[str, Any]:
        user_around = options.get("around", self._default_around)
        return {**options, "around": [self._framework_context, user_around]}
