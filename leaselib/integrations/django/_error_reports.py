"""Mask leaselib's secret settings in Django's error mails and debug pages."""

from collections.abc import Mapping

from django.views import debug

from leaselib._system.hosts.internals import best_effort

_SECRET_NAMES = ("URL", "TEST_URL", "DATABASE", "PING")
"""The keys of `LEASELIB` that can hold a secret. DATABASE should be an alias, but may be a URL by mistake."""


@best_effort("Django", "hide the store's password in error mails and debug pages")
def hide_secrets_in_error_reports() -> None:
    """Extend the filter through which Django's reports list the settings. The settings themselves stay unchanged."""
    original = debug.SafeExceptionReporterFilter.cleanse_setting

    def cleanse_setting(self: debug.SafeExceptionReporterFilter, key: object, value: object) -> object:
        if key == "LEASELIB_URL":
            return self.cleansed_substitute
        if key == "LEASELIB" and isinstance(value, Mapping):
            value = _masked_copy(value, self.cleansed_substitute)
        if key == "TASKS":
            value = _without_pings(value, self.cleansed_substitute)
        return original(self, key, value)

    debug.SafeExceptionReporterFilter.cleanse_setting = cleanse_setting


def _masked_copy(config: Mapping[object, object], mask: str) -> dict[object, object]:
    masked = dict(config)
    for name in config:
        if str(name).upper() in _SECRET_NAMES:
            masked[name] = mask
    return masked


def _without_pings(value: object, mask: str) -> object:
    """Mask `ping` at any depth, because a task backend has options for all tasks and for single ones."""
    if not isinstance(value, Mapping):
        return value
    return {name: mask if str(name).lower() == "ping" else _without_pings(item, mask) for name, item in value.items()}
