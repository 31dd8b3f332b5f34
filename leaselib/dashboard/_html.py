"""Build HTML that is escaped by default.

Every value that is not an `Html` instance is treated as untrusted text. Its markup is escaped, and its control
characters are made visible, so that they cannot hide text or change the writing direction.
"""

import html

from leaselib._util.formatting import escape

VOID_ELEMENTS = {"input", "link", "meta"}
DISPLAYED_ATTRIBUTES = {"aria-label", "title"}


class Html(str):
    """A string of trusted markup."""

    __slots__ = ()


def join(*parts: object) -> Html:
    """Concatenate markup and text, omitting None."""
    return Html("".join(_to_markup(part) for part in parts if part is not None))


def element(tag: str, /, *children: object, **attributes: object) -> Html:
    """Build an element.

    In attribute names, a trailing underscore is dropped (`class_`) and other underscores become dashes (`aria_label`).
    True produces a boolean attribute. None and False omit the attribute.
    """
    rendered = "".join(_attribute(name, value) for name, value in attributes.items())
    if tag in VOID_ELEMENTS:
        return Html(f"<{tag}{rendered}>")
    return Html(f"<{tag}{rendered}>{join(*children)}</{tag}>")


def _to_markup(value: object) -> str:
    if isinstance(value, Html):
        return value
    return "\n".join(html.escape(escape(line)) for line in str(value).split("\n"))


def _attribute(keyword: str, value: object) -> str:
    if value is None or value is False:
        return ""
    name = keyword.rstrip("_").replace("_", "-")
    if value is True:
        return f" {name}"
    text = escape(str(value)) if name in DISPLAYED_ATTRIBUTES else str(value)
    markup = html.escape(text)
    if not markup.isprintable():  # Character references preserve the value, so a form submits a job's exact name.
        markup = "".join(character if character.isprintable() else f"&#{ord(character)};" for character in markup)
    return f' {name}="{markup}"'
