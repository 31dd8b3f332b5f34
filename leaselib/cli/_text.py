"""Text for terminals and programs: tables, instants and durations in words, JSON, what is drawn in place.

Names, runners and errors come from a store that others can write to, so nothing of theirs reaches a terminal but
through `escape`.
"""

from __future__ import annotations

import importlib.util
import json
import os
import shutil
import sys
import unicodedata
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from datetime import datetime
from itertools import accumulate, chain, repeat
from typing import Any

from leaselib._util.formatting import escape, format_iso

Draw = Callable[[list[str]], None]
SHRINKING, LEAST_WIDTH = ("JOB", "RUNNER", "ERROR", "FOUND", "BY", "DID", "WHY", "INSTANCE", "SCHEDULE"), 8
"""Columns that are cut first where the terminal is narrow, and what stays of them."""
RED, GREEN, YELLOW, CYAN = 31, 32, 33, 36
STATES = {
    "success": GREEN,
    "fine": GREEN,
    "up": GREEN,
    "running,": CYAN,
    "interrupted": YELLOW,
    "expired": YELLOW,
    "released": YELLOW,
    "note": YELLOW,
    "stopped": YELLOW,
    "gone": YELLOW,
    "failed": RED,
    "unreadable": RED,
    "trouble": RED,
    "killed": RED,
}
"""The colours of what stands in a column STATE, by its first word."""


def columns() -> int:
    """How wide standard output is: a file or a pipe has no end."""
    return shutil.get_terminal_size().columns if sys.stdout.isatty() else sys.maxsize


def coloured() -> bool:
    """Whether standard output is a terminal that shows colours, and nobody minds."""
    return sys.stdout.isatty() and not os.environ.get("NO_COLOR") and os.environ.get("TERM") != "dumb"


def paint(text: str, colour: int | None) -> str:
    """The text in that colour where there are colours."""
    return f"\x1b[{colour}m{text}\x1b[0m" if colour and coloured() else text


@contextmanager
def drawing(*, plain: bool) -> Iterator[Draw | None]:
    """Within, what is printed scrolls by above the lines that are given to the function that comes of this.

    None comes where nothing can be drawn in place, or somebody asked for plain text. What was drawn last stays.
    """
    if plain or not coloured() or importlib.util.find_spec("rich") is None:
        yield None
        return
    from rich.live import Live
    from rich.text import Text

    with Live(auto_refresh=False) as area:

        def draw(lines: list[str]) -> None:
            # The empty line is where the terminal writes the ^C of Ctrl-C: at the end of a full line it would wrap, and
            # what is drawn would no longer be where it is thought to be.
            texts = map(Text.from_ansi, [*lines, ""])
            area.update(Text("\n", no_wrap=True, overflow="crop").join(texts), refresh=True)

        yield draw


def fitting(lines: list[str], turn: int, note: str) -> list[str]:
    """A head, an empty line and a table, if all is seen at once. Else that page of the table whose turn it is."""
    room = max(3, shutil.get_terminal_size().lines - 2)
    if len(lines) <= room:
        return lines
    titles, *rest = lines[lines.index("") + 1 :]
    size, pages = room - 2, list[list[str]]()
    while rest or not pages:  # a row and its details, which are indented, stay together if they can
        end = next((at for at in range(size, 0, -1) if at >= len(rest) or rest[at][:1] != " "), size)
        pages.append(rest[:end])
        del rest[:end]
    at = turn % len(pages)
    return [titles, *pages[at], *[""] * (size - len(pages[at])), f"page {at + 1} of {len(pages)}  {note}"]


def say(text: str, colour: int | None = None, indent: int = 4) -> None:
    """Prints a text at once, as `wrapped`."""
    for line in wrapped(text, indent):
        print(paint(line, colour), flush=True)


def wrapped(text: str, indent: int) -> list[str]:
    """The lines of a text, not yet escaped, that fit the terminal; all but the first are indented."""
    room, rest, lines = max(columns(), indent + 2), escape(text), list[str]()
    while width_of(rest) > room:
        fits = sum(width <= room for width in accumulate(map(width_of, rest)))
        gap = rest.rfind(" ", len(rest) - len(rest.lstrip()), fits + 1)
        end = fits if gap < 0 else gap
        lines.append(rest[:end].rstrip())
        rest = " " * indent + rest[end:].lstrip()
    return [*lines, rest]


def complain(text: str) -> None:
    print(f"leaselib: {escape(text)}", file=sys.stderr, flush=True)


def say_json(value: object) -> None:
    print(json.dumps(value, default=lambda v: format_iso(v) if isinstance(v, datetime) else fields(v)), flush=True)


def fields(value: Any) -> dict[str, Any]:
    """What a dataclass holds, as it is: the standard library's `asdict` copies all of it, which takes long."""
    pinned = {
        "AuditEntry": "at by verb job why slot until schedule",
        "Override": "since by why until schedule",
        "Instance": "name version workers since seen alive jobs stopped",
    }
    names = pinned.get(type(value).__name__, "").split() or value.__dataclass_fields__
    return {name: getattr(value, name) for name in names}


def width_of(text: str) -> int:
    """How many columns an escaped text takes."""
    if text.isascii():
        return len(text)
    wide = sum(unicodedata.east_asian_width(c) in ("W", "F") for c in text)
    return len(text) + wide - sum(unicodedata.category(c) in ("Mn", "Me", "Cf") for c in text)


def cut(text: str, width: int) -> str:
    """The text in at most so many columns, at least one; what was cut shows as an ellipsis."""
    if width_of(text) <= width:
        return text
    return "".join(c for c, end in zip(text, accumulate(map(width_of, text)), strict=True) if end < width) + "…"


def table(
    titles: str, rows: Sequence[dict[str, str]], details: Iterable[Iterable[str]] = (), spare: str = ""
) -> list[str]:
    """The lines of a table: of each row the texts, not yet escaped, that belong to these titles, or dashes; below it
    its details. Where a terminal has no room for all columns, the `spare` ones go, in that order; then texts are cut,
    and the last columns go.
    """
    names, room = titles.split(), columns()
    texts = [{name: name for name in names}, *({name: escape(row.get(name, "-")) for name in names} for row in rows)]
    widths = {name: max(width_of(row[name]) for row in texts) for name in names}
    for name in spare.split():
        if sum(min(width, room // 2) + 2 for width in widths.values()) - 2 > room:
            del widths[name]
    while sum(widths.values()) + 2 * (len(widths) - 1) > room:
        long = [name for name in SHRINKING if widths.get(name, 0) > LEAST_WIDTH] or [list(widths)[-1]]
        widest = max(long, key=widths.__getitem__)
        widths[widest] -= 1
        if widths[widest] == 0:
            del widths[widest]
    on_terminal = room < sys.maxsize
    lines = []
    for row, below in zip(texts, chain([()], details, repeat(())), strict=False):
        lines.append("  ".join(_cell(name, row[name], widths[name], on_terminal) for name in widths).rstrip())
        lines += [line for text in below for line in wrapped(f"    {text}", 4)]
    return lines


def _cell(title: str, text: str, width: int, on_terminal: bool) -> str:
    shown = cut(text, width)
    pad = " " * (width - width_of(shown))
    if on_terminal and any(unicodedata.bidirectional(c) in ("R", "AL", "AN") for c in shown):
        shown = f"\u2068{shown}\u2069"  # or the terminal would turn around what stands beside it
    return paint(shown, STATES.get(text.partition(" ")[0]) if title == "STATE" else None) + pad
