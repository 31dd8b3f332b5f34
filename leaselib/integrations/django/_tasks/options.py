"""Read the `OPTIONS` of a task backend. `Scheduler.handler` validates the options themselves."""

from collections.abc import Mapping
from typing import Any

from django.core.exceptions import ImproperlyConfigured

from leaselib import Scheduler
from leaselib._jobs.config.options import OPTION_NAMES
from leaselib.integrations._hosting import read_settings

_EXAMPLE = "Example: 'OPTIONS': {'max_runtime': '5min', 'shop.tasks.send_welcome': {'retry_on': OSError}}"
_HANDLER_OPTIONS = (*OPTION_NAMES, *(Scheduler.handler.__kwdefaults__ or ()))
_NEVER_NONE = ("lease", "heartbeat", "max_attempts", "overlap", "history_size", "log_tail", "on_store_loss", "queue")
"""For these options, None is an empty value. For the others it means "none", and overrides an inherited value."""


class BackendOptions:
    """The handler options of one entry in `TASKS`.

    Attributes:
        alias: The entry's key.
        setting: The name of the setting, for messages.
        by_task: The options for single tasks, by their dotted paths.
    """

    def __init__(self, alias: str, entry: Mapping[str, Any]) -> None:
        self.alias = alias
        self.setting = f"TASKS[{alias!r}]['OPTIONS']"
        for key, value in entry.items():
            # Refuse only an option or a dict of options. Django ignores unknown keys, and a subclass may have its own.
            if key not in ("OPTIONS", "QUEUES") and (key.lower() in _HANDLER_OPTIONS or isinstance(value, Mapping)):
                raise ImproperlyConfigured(f"TASKS[{alias!r}] has {key!r} outside its 'OPTIONS'. Move it. {_EXAMPLE}")
        given = _check_mapping(self.setting, entry.get("OPTIONS"))
        paths = [key for key in given if "." in key]
        self._shared = _handler_options({key: value for key, value in given.items() if key not in paths})
        self.by_task = {}
        for path in paths:
            self.by_task[path] = _handler_options(_check_mapping(f"{self.setting}[{path!r}]", given[path]))

    def for_task(self, path: str) -> dict[str, Any]:
        """Return the options for a task's handler."""
        return self._shared | self.by_task.get(path, {})


def _check_mapping(setting: str, value: object) -> Mapping[str, Any]:
    if value is None:
        return {}
    if not isinstance(value, Mapping) or not all(isinstance(key, str) for key in value):
        raise ImproperlyConfigured(f"{setting} must be a dict with str keys, got a {type(value).__name__}. {_EXAMPLE}")
    return value


def _handler_options(given: Mapping[str, Any]) -> dict[str, Any]:
    """Read the options like those of `LEASELIB`, where an empty value, as from the environment, is no value."""
    nones = [name.lower() for name, value in given.items() if value is None]
    return read_settings(given) | {name: None for name in nones if name not in _NEVER_NONE}
