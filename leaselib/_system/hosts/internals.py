"""Reach into another package without making the application depend on that package's undocumented names."""

from contextlib import ContextDecorator

from leaselib._util.logs import get_logger

_SIGNS_OF_ANOTHER_VERSION = (AttributeError, ImportError, LookupError, TypeError, ValueError)

_log = get_logger("leaselib.scheduler")
_reported: set[str] = set()


class best_effort(ContextDecorator):  # noqa: N801  It is used like `contextlib.suppress`.
    """Skip the rest of the block, with one warning, if the package lacks what it uses. This is also a decorator.

    It is a class, because each call in a transaction enters it several times, and a generator would cost more.
    """

    def __init__(self, package: str, purpose: str) -> None:
        self._package = package
        self._purpose = purpose

    def __enter__(self) -> None:
        pass

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> bool:
        if not isinstance(error, _SIGNS_OF_ANOTHER_VERSION):
            return False
        report_unsupported(self._package, self._purpose, repr(error))
        return True


def report_unsupported(package: str, purpose: str, finding: str) -> None:
    """Warn, once for each purpose, that a package is not as leaselib expects.

    Args:
        package: The package's name, as its users write it.
        purpose: What is lost, worded to follow "leaselib cannot".
        finding: What was missing, for a bug report.
    """
    if purpose in _reported:
        return
    _reported.add(purpose)
    _log.warning(
        "With this version of %s, leaselib cannot %s (%s). Jobs still run. Upgrade leaselib, or go back to the "
        "previous version of %s.",
        package,
        purpose,
        finding,
        package,
    )
