"""Read the `OPTIONS` of a task backend. `Scheduler.handler` validates the options themselves."""

from collections.abc import Mapping
from typing import Any

from django.core.exceptions import ImproperlyConfigured

from leaselib._jobs.config.ping_urls import hide_ping

_EXAMPLE = "Example: 'OPTIONS': {'max_runtime': '5min', 'shop.tasks.send_welcome': {'retry_on': OSError}}"


class BackendOptions:
    """The handler options of one entry in `TASKS`.

    Attributes:
        alias: The entry's key.
        setting: The name of the setting, for messages.
        by_task: The options for single tasks, by their dotted paths.
    """

    def __init__(self, alias: str, options: object) -> None:
        self.alias = alias
        self.setting = f"TASKS[{alias!r}]['OPTIONS']"
        given = _check_mapping(self.setting, options)
        paths = [key for key in given if "." in key]
        self._shared = _handler_options({key: value for key, value in given.items() if key not in paths})
        self.by_task = {}
        for path in paths:
            self.by_task[path] = _handler_options(_check_mapping(f"{self.setting}[{path!r}]", given[path]))

    def for_task(self, path: str) -> dict[str, Any]:
        """Return the options for a task's handler."""
        return self._shared | self.by_task.get(path, {})


def _check_mapping(setting: str, value: object) -> Mapping[str, Any]:
    if not isinstance(value, Mapping) or not all(isinstance(key, str) for key in value):
        raise ImproperlyConfigured(f"{setting} must be a dict with str keys, got a {type(value).__name__}. {_EXAMPLE}")
    return value


def _handler_options(given: Mapping[str, Any]) -> dict[str, Any]:
    options = {name.lower(): value for name, value in given.items()}  # `LEASELIB` has the same options in upper case.
    hide_ping(options)
    return options
