"""Draw the comparison with other libraries as an SVG for light and dark pages."""

import math
from collections.abc import Iterator, Sequence
from html import escape
from typing import NamedTuple

STYLE = """
text { font: 13px system-ui, "Segoe UI", Helvetica, Arial, sans-serif; fill: #1f2328 }
.title { font-size: 19px; font-weight: 600 } .head { font-weight: 600 }
.quiet { fill: #59636e } .small { font-size: 12px }
.page { fill: #ffffff } .band { fill: #f3f5f7 } .line { fill: #1f2328 }
.worse { fill: #d97a1f } .better { fill: #2b74b8 }
@media (prefers-color-scheme: dark) {
text { fill: #e6edf3 } .quiet { fill: #a0a8b1 } .page { fill: #0d1117 } .band { fill: #1a2029 }
.line { fill: #e6edf3 } .worse { fill: #e8954a } .better { fill: #5aa5ea }
}
"""
LEGEND = "Vertical lines: leaselib on the same store. Bars: how many times worse or better another is, on a log scale."
NAMES_PX = 150
LEFT_PX = 96
RIGHT_PX = 92
LAST_PX = 116
EDGE_PX = 18
HEADS_PX = 84
TOP_PX = 116
ROW_PX = 22


class Column(NamedTuple):
    """A figure that is compared."""

    key: str
    head: str
    unit: str
    more_is_better: bool = False


class Row(NamedTuple):
    """One library on one store: its figures, leaselib's figures on that store, and the formatted values."""

    name: str
    figures: dict[str, float]
    ours: dict[str, float]
    texts: dict[str, str]


def draw(
    title: str, notes: Sequence[str], columns: Sequence[Column], last: Column, stores: dict[str, list[Row]]
) -> str:
    """Return the SVG text: rows grouped by store, bars for `columns`, plain values for `last`, and `notes` below."""
    panel = LEFT_PX + RIGHT_PX
    width = 2 * EDGE_PX + NAMES_PX + panel * len(columns) + LAST_PX
    lines = [EDGE_PX + NAMES_PX + panel * number + LEFT_PX for number in range(len(columns))]
    ratios = [_ratio(column, row) for column in columns for rows in stores.values() for row in rows]
    decades = [math.log10(ratio) for ratio in ratios if ratio]
    decade_px = min((LEFT_PX - 14) / max(1.0, -min(decades)), (RIGHT_PX - 14) / max(1.0, max(decades)))
    parts = [label(EDGE_PX, 34, title, "title"), label(EDGE_PX, 57, LEGEND)]
    for x, kind, text in ((width - 262, "worse", "worse than leaselib"), (width - 92, "better", "better")):
        parts += [box(x, 24, 20, 11, kind), label(x + 26, 34, text)]
    for x, column in zip([*lines, width - EDGE_PX - LAST_PX / 2], [*columns, last], strict=True):
        parts += [label(x, HEADS_PX + 8, column.head, "head", "middle")]
        parts += [label(x, HEADS_PX + 24, column.unit, "quiet small", "middle")]
    y = TOP_PX
    for store, rows in stores.items():
        parts += [box(EDGE_PX - 6, y, width - 2 * EDGE_PX + 12, ROW_PX, "band"), label(EDGE_PX, y + 16, store, "head")]
        for row in rows:
            y += ROW_PX
            ours = row.figures is row.ours
            parts.append(label(EDGE_PX, y + 16, row.name, "head" if ours else ""))
            parts.append(label(width - EDGE_PX - LAST_PX / 2, y + 16, row.texts[last.key], "", "middle"))
            for column, line in zip(columns, lines, strict=True):
                parts += _bar(line, y, _ratio(column, row), row.texts[column.key], decade_px, ours)
        y += ROW_PX
        parts += [box(line - 0.75, y - ROW_PX * len(rows), 1.5, ROW_PX * len(rows), "line") for line in lines]
        y += 8
    for ratio_px, text in ((-decade_px, "÷10"), (0, "1"), (decade_px, "×10")):
        parts += [label(line + ratio_px, y + 8, text, "quiet small", "middle") for line in lines]
    parts += [label(EDGE_PX, y + 36 + 18 * number, note, "quiet small") for number, note in enumerate(notes)]
    return document(title, width, y + 36 + 18 * len(notes), parts)


def document(title: str, width: int, height: int, parts: Sequence[str]) -> str:
    """Return an SVG with these elements on a background that follows the color scheme."""
    size = f'viewBox="0 0 {width} {height}" width="{width}" height="{height}"'
    head = f'<svg xmlns="http://www.w3.org/2000/svg" {size} role="img"><title>{escape(title)}</title>'
    return "\n".join([head, f"<style>{STYLE}</style>", box(0, 0, width, height, "page"), *parts, "</svg>\n"])


def _ratio(column: Column, row: Row) -> float:
    """Return how many times better than leaselib a figure is, or 0 if the library fell behind."""
    theirs = row.figures[column.key]
    ours = row.ours[column.key]
    return theirs / ours if column.more_is_better else ours / theirs


def _bar(line: float, y: float, ratio: float, text: str, decade_px: float, ours: bool) -> Iterator[str]:
    """Draw a bar from leaselib's reference line, with its value on the other side of the line."""
    length = math.log10(ratio) * decade_px if ratio else 6.0 - LEFT_PX
    if not ours:
        x, kind = (line, "better") if length > 0 else (line + length, "worse")
        yield box(x, y + 5, abs(length), 12, kind)
    anchor, side = ("end", -6) if length > 0 else ("start", 6)
    yield label(line + side, y + 16, text, "head" if ours else "", anchor)


def box(x: float, y: float, width: float, height: float, kind: str) -> str:
    return f'<rect class="{kind}" x="{x:.1f}" y="{y}" width="{width:.1f}" height="{height}"/>'


def label(x: float, y: float, text: str, kind: str = "", anchor: str = "start") -> str:
    return f'<text x="{x:.1f}" y="{y}" class="{kind}" text-anchor="{anchor}">{escape(text)}</text>'
