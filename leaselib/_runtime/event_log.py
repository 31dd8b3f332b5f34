"""Writes one log record for each event."""

from __future__ import annotations

import logging
from functools import cache

from leaselib._runtime.failures import Failure, describe_error
from leaselib._util.formatting import escape
from leaselib._util.logs import LibraryLogger, get_logger
from leaselib.events import Event

_scheduler_log = get_logger("leaselib.scheduler")
_store_log = get_logger("leaselib.store")

_LEVELS = {
    "start": logging.DEBUG,
    "failed": logging.ERROR,
    "lost": logging.WARNING,
    "interrupted": logging.WARNING,
    "overdue": logging.WARNING,
    "blocked": logging.WARNING,
    "store_error": logging.WARNING,
}
_MESSAGE_FIELDS = ("job", "slot", "attempt", "reason", "error", "count")


def is_logged(name: str, reason: str | None, error: str | None) -> bool:
    """Return whether logging is enabled for such an event."""
    return _logger_for(name).isEnabledFor(_level_for(name, reason, error is not None))


def log_event(event: Event, failure: Failure | None) -> None:
    """Log an event, with the handler's traceback if there is one."""
    log = _logger_for(event.name)
    level = logging.INFO if event.handed_over else _level_for(event.name, event.reason, event.error is not None)
    if not log.isEnabledFor(level):
        return
    record = _make_record(log.logger, level, event)
    if failure is not None:
        record.exc_text = "\n".join(escape(line) for line in failure.traceback.split("\n"))
        record.exc_info = (type(failure.exception), failure.exception, failure.exception.__traceback__)
    try:
        log.logger.handle(record)
    except Exception as error:  # noqa: BLE001  Raised by one of the application's handlers or filters.
        _write_to_stderr(record, error)


@cache
def _logger_for(name: str) -> LibraryLogger:
    return _store_log if name.startswith("store_") else _scheduler_log


@cache
def _level_for(name: str, reason: str | None, has_error: bool) -> int:
    if reason in ("takeover", "hand-over"):
        return logging.INFO  # A run that moves between instances appears in both logs.
    if name == "success" and has_error:
        return logging.WARNING  # The handler raised after committing ctx.finish().
    if reason == "repeated" and has_error:
        return logging.WARNING  # Instances have different time zone data.
    return _LEVELS.get(name, logging.INFO)


def _make_record(logger: logging.Logger, level: int, event: Event) -> logging.LogRecord:
    arguments = (event.name, _format_fields(event))
    record = logger.makeRecord(logger.name, level, __file__, 0, "%s%s", arguments, None, "emit")
    # `extra=` would reject attributes that the application's record factory has already set.
    for field in Event.__slots__:
        setattr(record, "event" if field == "name" else field, getattr(event, field))
    return record


def _format_fields(event: Event) -> str:
    """Format the fields as ` key=value` pairs, escaped so that stored text cannot forge log lines."""
    pairs = []
    for field in _MESSAGE_FIELDS:
        value = getattr(event, field)
        if value is not None:
            is_explanation = field == "error" and event.name == "skip"
            key = "why" if is_explanation else field
            pairs.append(f" {key}={value!s:.300}")
    return escape("".join(pairs))


def _write_to_stderr(record: logging.LogRecord, error: Exception) -> None:
    fallback = logging.lastResort
    if fallback is not None and record.levelno >= fallback.level:
        fallback.handle(record)
        message = f"A logging handler or filter raised {describe_error(error)}"
        fallback.handle(logging.LogRecord(record.name, logging.ERROR, __file__, 0, message, (), None))
