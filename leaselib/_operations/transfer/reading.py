"""Validate a whole export before anything is imported, in memory that does not grow with the file."""

import hashlib
import io
import json
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import NamedTuple, cast

from leaselib._operations.transfer.codec import decode_line, encode_line
from leaselib._operations.transfer.items import End, Header, Item, JobItem
from leaselib.errors import ConfigurationError

MAX_LINE_LENGTH = 16 * 1024 * 1024
MAX_REPORTED_LINES = 10
_PADDING = " \t\r\n\N{BYTE ORDER MARK}"
"""What can surround a line. If files have been joined, each can begin with a byte order mark."""


class InvalidExportError(ConfigurationError):
    """A file cannot be imported. `problems` has one message for each of its first bad lines."""

    def __init__(self, *problems: str) -> None:
        super().__init__(" ".join(problems))
        self.problems = problems


class CheckedExport(NamedTuple):
    """The items of a valid file.

    Attributes:
        read_items: Yields the items from the beginning.
        digest: Identifies the content, however the file is encoded or formatted.
        made_ms: The time of the export or, without a header, the latest time at which a job was defined or run.
    """

    read_items: Callable[[], Iterator[Item]]
    item_count: int
    digest: str
    made_ms: int


@contextmanager
def read_export(source: io.BufferedReader, progress: Callable[[int], None] | None = None) -> Iterator[CheckedExport]:
    """Validate a file or pipe. Its items wait in an unnamed temporary file, so that the source is read only once.

    Raises:
        InvalidExportError: The file has a bad line, or is incomplete.
    """
    digest = hashlib.sha256()
    count = made_ms = 0
    with tempfile.TemporaryFile() as spool:
        for line in _checked_lines(source):
            encoded = f"{encode_line(line)}\n".encode()
            digest.update(encoded)
            made_ms = max(made_ms, past_time_ms(line))
            if not isinstance(line, Header):
                spool.write(encoded)
                count += 1
                if progress is not None:
                    progress(count)

        def read_items() -> Iterator[Item]:
            spool.seek(0)
            return (cast("Item", decode_line(text.decode())) for text in spool)

        yield CheckedExport(read_items, count, digest.hexdigest(), made_ms)


def readable_lines(source: io.BufferedReader) -> Iterator[Header | Item]:
    """Yield the lines that an import can read, even if it would refuse the file because of other lines."""
    with suppress(InvalidExportError):
        yield from _checked_lines(source)


def past_time_ms(line: Header | Item) -> int:
    """Return a time from a line that cannot lie after its export."""
    if isinstance(line, JobItem):
        return line.last_activity_ms
    return line.exported_ms if isinstance(line, Header) else line.pause.since_ms


def _checked_lines(source: io.BufferedReader) -> Iterator[Header | Item]:
    problems: list[str] = []
    open_header = None  # The number of the header line whose end has not been seen yet.
    is_empty = True
    for number, text in _numbered_lines(source):
        is_empty = False
        try:
            line = decode_line(_check_text(text))
        except ConfigurationError as error:
            problems.append(f"Line {number}: {error}")
            if len(problems) == MAX_REPORTED_LINES or len(text) > MAX_LINE_LENGTH:
                raise InvalidExportError(*problems, "The later lines were not checked.") from None
            continue
        if isinstance(line, End):
            open_header = None
            continue
        if isinstance(line, Header):
            if open_header is not None:
                break  # Files can be joined, but the previous one was cut off.
            open_header = number
        yield line
    if is_empty:
        problems.append("The file is empty. Create it by running the export command on the old store.")
    if open_header is not None and not problems:
        problems.append(
            f'Line {open_header}: The export that begins here has no line {{"type": "end"}}, so it was cut off. Use a '
            "complete copy, or delete this line to use the part that is there. A new export helps only if its store "
            "has not been emptied or rewound since."
        )
    if problems:
        raise InvalidExportError(*problems)


def _check_text(text: str) -> str:
    if len(text) > MAX_LINE_LENGTH:
        raise ConfigurationError(f"The line is longer than {MAX_LINE_LENGTH:,} characters. Write one job per line.")
    if text.startswith("["):
        raise ConfigurationError("Expected one JSON object per line, got an array. Convert it with `jq -c '.[]'`.")
    try:
        text.encode()
    except UnicodeEncodeError as error:
        raise ConfigurationError(f"Invalid character at column {error.start + 1}. Save the file as UTF-8.") from None
    return text


def _numbered_lines(source: io.BufferedReader) -> Iterator[tuple[int, str]]:
    """Yield the lines that have content. Invalid UTF-8 becomes surrogates, so that it is reported with its line."""
    text = io.TextIOWrapper(source, json.detect_encoding(source.peek(4)), errors="surrogateescape")
    number = 0
    try:
        while line := text.readline(MAX_LINE_LENGTH + 1):
            number += 1
            if len(line) > MAX_LINE_LENGTH:
                yield number, line  # Stripping it could hide that it is too long.
                continue
            if content := line.strip(_PADDING):
                yield number, content
    except UnicodeError:
        raise InvalidExportError(
            f"Line {number + 1} or a later one is not valid {text.encoding.upper()}. Save the file as UTF-8."
        ) from None
    finally:
        text.detach()
