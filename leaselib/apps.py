"""What Django loads if `INSTALLED_APPS` names this package instead of `leaselib.integrations.django`."""

from django.apps import AppConfig

from leaselib._util.logs import get_logger

__all__: list[str] = []

_log = get_logger("leaselib.scheduler")


class _WrongEntry(AppConfig):  # type: ignore[misc]  # Django has no type annotations.
    name = "leaselib"

    def ready(self) -> None:
        """Only warn, because a project that starts a `Scheduler` of its own works in spite of the entry."""
        _log.warning(
            'The entry "leaselib" in INSTALLED_APPS finds and runs no jobs. Replace it with '
            '"leaselib.integrations.django", or remove it if the project starts its own Scheduler.'
        )
