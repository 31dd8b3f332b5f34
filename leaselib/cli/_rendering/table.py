"""Format tables that fit the terminal, without third-party packages."""

import unicodedata
from collections.abc import Sequence
from dataclasses import dataclass, field

from leaselib._util.formatting import escape
from leaselib.cli import _output
from leaselib.cli._output import Color, colorize, display_width, truncate, wrap

SEPARATOR = "  "
DETAIL_INDENT = 4
FREE_TEXT_COLUMNS = ("JOB", "HANDLER", "RUNNER", "ERROR", "RESULT", "ACTOR", "ACTION", "REASON", "INSTANCE", "SCHEDULE")
"""The columns that are truncated first on a narrow terminal."""
MIN_FREE_TEXT_WIDTH = 8
RIGHT_TO_LEFT_CLASSES = ("R", "AL", "AN")
STATE_COLORS = {
    "running": Color.CYAN,
    **dict.fromkeys(["success", "ok", "up"], Color.GREEN),
    **dict.fromkeys(["interrupted", "expired", "released", "warning", "stopped", "down"], Color.YELLOW),
    **dict.fromkeys(["failed", "missed", "unreadable", "error", "killed"], Color.RED),
}
"""The color of a cell in the STATE column, by its first word."""


@dataclass
class Row:
    """A table row: unescaped cells by column title, and detail lines to print below them.

    A row without cells consists of its detail lines, which are then not indented.
    """

    cells: dict[str, str]
    details: list[str] = field(default_factory=list)


def format_table(columns: Sequence[str], rows: Sequence[Row], optional: Sequence[str] = ()) -> list[str]:
    """Return the escaped lines of a table. A missing cell is shown as a dash.

    On a narrow terminal the `optional` columns are dropped first, in order. Then text is truncated.
    """
    header = Row({column: column for column in columns})
    escaped = [header] + [_escape_cells(row, columns) for row in rows]
    widths = {}
    for column in columns:
        widths[column] = max(display_width(row.cells.get(column, "")) for row in escaped)
    available = _output.terminal_width()
    if available is not None:
        _drop_optional_columns(widths, optional, available)
        _shrink_columns(widths, available)

    lines = []
    for row in escaped:
        lines += _format_row(row, widths, on_terminal=available is not None)
    return lines


def _escape_cells(row: Row, columns: Sequence[str]) -> Row:
    """Return the row with an escaped cell in each column. A row without cells stays without."""
    if not row.cells:
        return row
    cells = {column: escape(row.cells.get(column, "-")) for column in columns}
    return Row(cells, row.details)


def _format_row(row: Row, widths: dict[str, int], *, on_terminal: bool) -> list[str]:
    """Return the line of a row's cells, if it has any, and those of its details."""
    lines = []
    indent = ""
    if row.cells:
        texts = []
        for column, width in widths.items():
            texts.append(_format_cell(column, row.cells[column], width, on_terminal=on_terminal))
        lines.append(SEPARATOR.join(texts).rstrip())
        indent = " " * DETAIL_INDENT
    for detail in row.details:
        lines += wrap(indent + detail, DETAIL_INDENT)
    return lines


def _total_width(widths: Sequence[int]) -> int:
    return sum(widths) + len(SEPARATOR) * (len(widths) - 1)


def _drop_optional_columns(widths: dict[str, int], optional: Sequence[str], available: int) -> None:
    for column in optional:
        # Count no column as more than half the screen, so that one long name does not displace all others.
        capped = [min(width, available // 2) for width in widths.values()]
        if _total_width(capped) > available:
            del widths[column]


def _shrink_columns(widths: dict[str, int], available: int) -> None:
    """Narrow the widest free-text column, or else the last column, until the table fits."""
    while _total_width(list(widths.values())) > available:
        shrinkable = [column for column in FREE_TEXT_COLUMNS if widths.get(column, 0) > MIN_FREE_TEXT_WIDTH]
        column = max(shrinkable, key=lambda name: widths[name], default=list(widths)[-1])
        widths[column] -= 1
        if widths[column] == 0:
            del widths[column]


def _format_cell(column: str, text: str, width: int, *, on_terminal: bool) -> str:
    shown = truncate(text, width)
    padding = " " * (width - display_width(shown))
    if on_terminal and any(unicodedata.bidirectional(character) in RIGHT_TO_LEFT_CLASSES for character in shown):
        # Keep right-to-left text from reordering the neighboring cells.
        shown = f"\N{FIRST STRONG ISOLATE}{shown}\N{POP DIRECTIONAL ISOLATE}"
    if column == "STATE":
        shown = colorize(shown, STATE_COLORS.get(text.partition(" ")[0]))
    return shown + padding


def paginate(lines: list[str], page_size: int) -> list[list[str]]:
    """Split a table body into at least one page, keeping each row with its indented details where possible."""
    pages = []
    start = 0
    while len(lines) - start > page_size:
        limit = start + page_size
        row_starts = [index for index in range(start + 1, limit + 1) if not lines[index].startswith(" ")]
        end = max(row_starts, default=limit)
        pages.append(lines[start:end])
        start = end
    return [*pages, lines[start:]]
