"""The traceback and the log records that are stored with an ended run, and their size limits."""

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from leaselib._leases.formats.decoding import skip_invalid
from leaselib._util.clock import from_ms
from leaselib._util.logs import LogLine
from leaselib._util.masking import SEARCHED_LENGTH, mask_end, mask_secrets, mask_start

MAX_TRACEBACK_LENGTH = 16 * 1024
MAX_LOG_TAIL = 1_000
"""The highest value of the `log_tail` option."""
MAX_LOG_MESSAGE_LENGTH = 2_000
MAX_LOG_TAIL_LENGTH = 32 * 1024
"""The total number of characters in the stored log records. The oldest records are dropped first."""
_OMISSION = "\n[... {} characters omitted ...]\n"


@dataclass(frozen=True, slots=True)
class LogEntry:
    """A log record that a handler emitted. See the `log_tail` option.

    Attributes:
        at: When it was emitted, on the runner's clock.
        level: The level's name, such as `WARNING`.
        logger: The logger's name.
        message: The message, followed by the record's traceback if it has one.
    """

    at: datetime
    level: str
    logger: str
    message: str


def shorten(text: str, max_length: int) -> str:
    """Limit a text's length by omitting its middle. In a traceback, the first cause and the last error remain."""
    if len(text) <= max_length:
        return text
    kept = (max_length - len(_OMISSION.format(len(text)))) // 2
    return text[:kept] + _OMISSION.format(len(text) - 2 * kept) + text[-kept:]


def mask_and_shorten(text: str, max_length: int) -> str:
    """Like `shorten`, but mask credentials first, because a part of a URL cannot be recognized."""
    if len(text) <= 2 * SEARCHED_LENGTH:
        return shorten(mask_secrets(text), max_length)
    kept = (max_length - len(_OMISSION.format(len(text)))) // 2
    return mask_start(text)[:kept] + _OMISSION.format(len(text) - 2 * kept) + mask_end(text)[-kept:]


def newest_lines(lines: Iterable[LogLine]) -> list[LogLine]:
    """Return the most recent lines that fit into `MAX_LOG_TAIL_LENGTH`, oldest first."""
    kept = []
    length = 0
    for line in reversed(list(lines)):
        length += len(line.level) + len(line.logger) + len(line.message)
        if length > MAX_LOG_TAIL_LENGTH:
            break
        kept.append(line)
    return kept[::-1]


def decode_log(stored: Any) -> tuple[LogEntry, ...]:
    """Convert stored lines to their public form. Malformed ones are omitted."""
    return tuple(skip_invalid(_decode_line, stored)) if isinstance(stored, list) else ()


def _decode_line(stored: Any) -> LogEntry:
    at_ms, level, logger, message = stored
    return LogEntry(at=from_ms(at_ms), level=str(level), logger=str(logger), message=str(message))
