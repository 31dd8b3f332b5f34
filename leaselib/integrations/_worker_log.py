"""Make a framework's worker print what `leaselib worker` prints, whatever the project's root logger does."""

from __future__ import annotations

import logging
import sys
from collections.abc import Iterator
from contextlib import contextmanager

from leaselib.cli._service import LOG_FORMAT


@contextmanager
def worker_log(level: int) -> Iterator[None]:
    """Print leaselib's records of at least this level, unless the project configures the `leaselib` logger."""
    logging.basicConfig(level=level, format=LOG_FORMAT)  # This has no effect if the root logger has a handler.
    logger = logging.getLogger("leaselib")
    if _is_configured(logger) or _root_accepts(level):
        yield
        return
    handler = _Router(level)
    logger.addHandler(handler)
    logger.setLevel(min(level, logging.root.level))
    logger.propagate = False
    try:
        yield
    finally:
        logger.propagate = True
        logger.setLevel(logging.NOTSET)
        logger.removeHandler(handler)


def _is_configured(logger: logging.Logger) -> bool:
    return bool(logger.level or logger.handlers or not logger.propagate)


def _root_accepts(level: int) -> bool:
    """Return whether the project already logs such records, through whichever handlers and filters it has chosen."""
    return logging.root.level <= level and any(handler.level <= level for handler in logging.root.handlers)


class _Router(logging.NullHandler):
    """Prints each record once, in the format of the project's console handler if that has one and accepts the record.

    The root logger's other handlers receive only what they would without this one. Propagation ignores the root's
    level, so it would send every success to a handler that mails errors.
    """

    def __init__(self, level: int) -> None:
        super().__init__()
        self._console = logging.StreamHandler()
        self._console.setLevel(level)
        self._console.setFormatter(logging.Formatter(LOG_FORMAT))

    def handle(self, record: logging.LogRecord) -> bool:
        project_level = logging.getLogger(record.name).level or logging.root.level
        is_printed = False
        for handler in logging.root.handlers:
            if record.levelno < handler.level:
                continue
            if getattr(handler, "stream", None) in (sys.stdout, sys.stderr):
                needs_our_format = handler.formatter is None and record.levelno >= self._console.level
                is_printed |= not needs_our_format and bool(handler.handle(record))
            elif record.levelno >= project_level:
                handler.handle(record)
        if not is_printed and record.levelno >= self._console.level:
            self._console.handle(record)
        return True
