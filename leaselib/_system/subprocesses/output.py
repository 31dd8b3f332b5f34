"""Log the output of a `ctx.run` or `ctx.call` process, and keep its end for error messages, both in limited memory."""

import codecs
import locale
import logging
import re

from leaselib._system.subprocesses.supervisor import CommandOwner
from leaselib._util import clock
from leaselib._util.formatting import escape
from leaselib._util.logs import LogLine, get_logger
from leaselib._util.masking import SEARCHED_LENGTH, mask_secrets, split_off_last_word

MAX_LINE_LENGTH = 1_500
"""Longer lines are logged in parts, because a run's `log_tail` cuts each message at `MAX_LOG_MESSAGE_LENGTH`."""
ERROR_TAIL_BYTES = 1_300
"""How much of the output an error quotes. It must fit into `MAX_ERROR_BYTES`."""
KEPT_TAIL_BYTES = 16 * 1024
"""More is kept than is quoted, because a password can be masked only together with the start of its URL."""

LOGGER_NAME = "leaselib.command"
_log = get_logger(LOGGER_NAME)
# Control characters other than the tab, Unicode line breaks, and the characters that override the text direction.
_CONTROL = re.compile(r"[\0-\x08\n-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069]")


def default_encoding() -> str:
    """Return the encoding that `subprocess` uses for text."""
    return locale.getpreferredencoding(do_setlocale=False)


def _printable(line: str) -> str:
    """Escape control characters, so that output cannot control a terminal or forge a log line."""
    return _CONTROL.sub(lambda match: escape(match[0]), line)


class OutputLog:
    """Logs a stream line by line."""

    def __init__(self, owner: CommandOwner, job: str, level: int, encoding: str) -> None:
        self._owner = owner
        self._job = job
        self._level = level
        self._decoder = codecs.getincrementaldecoder(encoding)("replace")
        self._unfinished_line = ""

    def write(self, chunk: bytes) -> None:
        """Log the lines that this chunk completes."""
        *lines, rest = (self._unfinished_line + self._decoder.decode(chunk)).split("\n")
        self._unfinished_line = rest
        if len(rest) > SEARCHED_LENGTH:  # Output without line breaks must not fill the memory.
            start, self._unfinished_line = split_off_last_word(rest)
            lines.append(start)
        for line in lines:
            self.log(line.removesuffix("\r"))

    def close(self) -> None:
        """Log the last line if it has no line break."""
        self.log(self._unfinished_line + self._decoder.decode(b"", final=True))

    def log(self, line: str) -> None:
        """Log one line, unless it is empty.

        The run's `log_tail` normally gets the line from the logger. If the logger's level would discard the line, add
        it to `log_tail` directly.
        """
        line = _printable(mask_secrets(line))
        for start in range(0, len(line), MAX_LINE_LENGTH):
            part = line[start : start + MAX_LINE_LENGTH]
            if _log.isEnabledFor(self._level):
                _log.log(self._level, "%s: %s", self._job, part)
            else:
                level = logging.getLevelName(self._level)
                self._owner.add_to_log_tail(LogLine(clock.SYSTEM.wall_ms(), level, LOGGER_NAME, f"{self._job}: {part}"))


class Tail:
    """Keeps the end of a stream."""

    def __init__(self) -> None:
        self._data = b""
        self._is_cut = False

    def write(self, chunk: bytes) -> None:
        """Append a chunk."""
        data = self._data + chunk
        self._is_cut |= len(data) > KEPT_TAIL_BYTES
        self._data = data[-KEPT_TAIL_BYTES:]

    def text(self, encoding: str) -> str:
        """Return the end as text."""
        lines = mask_secrets(self._data.decode(encoding, "replace")).strip().splitlines()
        text = "\n".join(map(_printable, lines))
        end = text.encode(errors="replace")[-ERROR_TAIL_BYTES:].decode(errors="ignore")
        return f"...{end}" if self._is_cut or len(end) < len(text) else end
