"""HTML: the one place where text becomes part of a page. Pure; any thread may call it.

Whatever isn't `Html` is text, wherever it comes from: jobs' names, errors, what people gave as reasons. It is shown as
it reads, and what doesn't print as an escape, so that nothing of it acts, hides or turns the direction of writing.
"""

from __future__ import annotations

import html
from typing import Any

from leaselib._util.formatting import escape

VOID = {"input", "link", "meta"}
"""Elements that have no end tag."""
READ = {"aria_label", "title"}
"""Attributes that people read, or hear."""


class Html(str):
    """Text that is HTML already. Made only here, and of what this package itself wrote."""

    __slots__ = ()


def text(value: object) -> Html:
    """What is to be read, line by line."""
    if isinstance(value, Html):
        return value
    return Html("\n".join(html.escape(escape(line)) for line in str(value).split("\n")))


def join(*parts: object) -> Html:
    """The parts one after the other; None is nothing."""
    return Html("".join(text(part) for part in parts if part is not None))


def element(tag: str, /, *inside: object, **attributes: Any) -> Html:
    """An element with that inside.

    `class_` and `for_` stand for those words of Python, and an underscore for a dash. True is an attribute without a
    value; None and False are none. Values are kept exactly, as a name in a form has to come back as it was, but for
    those that people read.
    """
    told = ""
    for name, value in attributes.items():
        if value is not None and value is not False:
            told += f" {name.rstrip('_').replace('_', '-')}"
            told += "" if value is True else f'="{_value(name, str(value))}"'
    return Html(f"<{tag}{told}>" if tag in VOID else f"<{tag}{told}>{join(*inside)}</{tag}>")


def _value(name: str, value: str) -> str:
    plain = html.escape(escape(value) if name in READ else value)
    return plain if plain.isprintable() else "".join(c if c.isprintable() else f"&#{ord(c)};" for c in plain)
