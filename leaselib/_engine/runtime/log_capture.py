"""Collects the last log records that a handler emits, for the `log_tail` option.

A logging handler is attached to the root logger only while such a run is active. It sees what the application's own
handlers see, after the loggers' levels and filters have been applied.
"""

import logging
import threading
from collections import deque
from contextlib import suppress
from contextvars import ContextVar

from leaselib._leases.formats.diagnostics import MAX_LOG_MESSAGE_LENGTH, mask_and_shorten
from leaselib._util.logs import LogLine
from leaselib._util.observers import Observation, observer

_current_tail: ContextVar[deque[LogLine] | None] = ContextVar("leaselib_log_tail", default=None)
_formatter = logging.Formatter()


class _TailHandler(logging.NullHandler):
    """Appends each record to the tail of the run in whose context it is emitted.

    Like its base class, it has no I/O lock. Holding one while looking up a logger could deadlock with `dictConfig`.
    """

    def handle(self, record: logging.LogRecord) -> bool:
        tail = _current_tail.get()
        if tail is not None:
            with suppress(Exception):  # Skip a malformed record silently. The application's log handlers report it.
                text = _formatter.format(logging.makeLogRecord(vars(record)))
                message = mask_and_shorten(text, MAX_LOG_MESSAGE_LENGTH)
                tail.append(LogLine(int(record.created * 1000), record.levelname, record.name, message))
        # Logging prints a record that finds no handler. This handler's presence must not suppress that.
        fallback = logging.lastResort
        if fallback is not None and record.levelno >= fallback.level and not self._has_other_handler(record.name):
            fallback.handle(record)
        return True

    def _has_other_handler(self, logger_name: str) -> bool:
        logger: logging.Logger | None = logging.getLogger(logger_name)
        while logger is not None:
            if any(handler is not self for handler in logger.handlers):
                return True
            logger = logger.parent
        return False


class _Attachment:
    """Keeps a `_TailHandler` on the root logger while any run needs it.

    No `_TailHandler` is kept between runs, because under gevent, logging prints an error if a logging handler is freed
    late in interpreter shutdown.
    """

    def __init__(self) -> None:
        self._users = 0
        self._lock = threading.Lock()

    def attach(self) -> None:
        with self._lock:
            self._users += 1
            if not any(isinstance(handler, _TailHandler) for handler in logging.root.handlers):
                logging.root.addHandler(_TailHandler())

    def detach(self) -> None:
        with self._lock:
            self._users -= 1
            if self._users == 0:
                # Another thread may be iterating over the list, so replace it instead of changing it.
                handlers = logging.root.handlers
                logging.root.handlers = [handler for handler in handlers if not isinstance(handler, _TailHandler)]


_attachment = _Attachment()


@observer
def capture_logs(tail: deque[LogLine]) -> Observation:
    """Append the records that the current thread emits to `tail`."""
    _attachment.attach()
    try:
        with _current_tail.set(tail):
            yield
    finally:
        _attachment.detach()
