"""Loggers that keep working when the application configures logging after importing leaselib.

By default, `dictConfig` and `fileConfig` disable every existing logger that they do not name, which would hide job
failures. An otherwise unused logger detects this, and leaselib then enables its own loggers again. Levels, filters,
handlers and the application's logger class are never changed.
"""

import logging
from collections.abc import MutableMapping
from contextlib import suppress
from typing import Any, NamedTuple

_detector = logging.getLogger("leaselib._unused")
_loggers: list[logging.Logger] = []


class LogLine(NamedTuple):
    """A log record, as a run keeps it. `diagnostics` stores the fields in this order."""

    at_ms: int
    level: str
    logger: str
    message: str


class LibraryLogger(logging.LoggerAdapter[logging.Logger]):
    """A logger that `disable_existing_loggers` does not silence."""

    def isEnabledFor(self, level: int) -> bool:  # noqa: N802
        if _detector.disabled:
            for logger in _loggers:
                logger.disabled = False
            _detector.disabled = False
        return bool(self.logger.isEnabledFor(level))

    def process(self, msg: Any, kwargs: MutableMapping[str, Any]) -> tuple[Any, MutableMapping[str, Any]]:
        """Keep the caller's `extra`, which the base class would replace."""
        return msg, kwargs


def get_logger(name: str) -> LibraryLogger:
    """Return the logger with the given full name. Call this once, at import."""
    logger = logging.getLogger(name)
    _loggers.append(logger)
    return LibraryLogger(logger)


def ignore_closed_streams() -> None:
    """At exit, keep logging from printing a traceback for each record if a handler's stream is closed already.

    pytest closes its replacement for stderr before schedulers stop. The other handlers still get every record.
    """
    for logger in (logging.getLogger(), logging.getLogger("leaselib"), *_loggers):
        for handler in logger.handlers:
            # `closed` raises on a detached stream. This function runs as an exit callback of `threading`, where an
            # exception would keep Python from waiting for the other threads.
            with suppress(Exception):
                if getattr(getattr(handler, "stream", None), "closed", False):
                    logging.raiseExceptions = False
