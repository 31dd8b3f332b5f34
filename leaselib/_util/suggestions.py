"""Format the `leaselib` commands that messages suggest, so that the reader can paste them into a shell."""

from __future__ import annotations

import re
import shlex
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import NamedTuple

URL_PLACEHOLDER = "URL"
SUGGESTION = re.compile(r"`(?=[^`]*leaselib)[^`]*`")
"""Matches a suggested command in a message."""


class Invocation(NamedTuple):
    """How the reader of a message runs a command on their store.

    Attributes:
        program: The words before the subcommand, such as `flask --app shop leaselib`.
        url: The store's URL, or a placeholder if it is unknown or may hold a secret.
        needs_url: False if the program finds the store by itself.
    """

    program: tuple[str, ...] = ("leaselib",)
    url: str = URL_PLACEHOLDER
    needs_url: bool = True


_invocation: ContextVar[Invocation] = ContextVar("leaselib_invocation")


@contextmanager
def invoked_as(invocation: Invocation) -> Iterator[None]:
    """Use this invocation in the commands that the current thread suggests."""
    token = _invocation.set(invocation)
    try:
        yield
    finally:
        _invocation.reset(token)


def suggest_command(command: str, *names: str, url: str = URL_PLACEHOLDER) -> str:
    """Return a command in backticks, such as `leaselib rerun URL sync --lost` for ("rerun --lost", "sync").

    Call this while building the message, not at import: the program and the URL depend on `invoked_as`.

    Args:
        command: The subcommand and its options.
        names: The arguments after the URL, such as a job and a slot. They are quoted for the shell.
        url: The store's URL, for a message that does not come from the CLI.
    """
    program, url, needs_url = _invocation.get(Invocation(url=url))
    subcommand, *options = command.split()
    words = [*program, subcommand]
    if needs_url or any("://" in name for name in names):  # Such a name would be taken for the URL.
        words.append(url)
    if any(name.startswith("-") for name in names):
        words += [*options, "--", *names]
    else:
        words += [*names, *options]
    return f"`{' '.join(map(_quote, words))}`"


def _quote(word: str) -> str:
    if sys.platform == "win32":
        return word if re.fullmatch(r"[\w:/\\.=-]+", word) else '"' + word.replace('"', '""') + '"'
    return shlex.quote(word)
