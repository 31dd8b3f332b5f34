"""Questions and progress reports. Both go to standard error, so that they never mix with a command's result."""

import argparse
import sys

from leaselib._util import clock
from leaselib._util.formatting import escape
from leaselib.cli._output import print_error

TERMINAL_INTERVAL_MS = 250
LOG_INTERVAL_MS = 2_000
_CLEAR_LINE = "\r\x1b[K"


def is_interactive() -> bool:
    """Return whether a person can answer a question."""
    return sys.stdin is not None and sys.stdin.isatty()


def confirm(question: str) -> bool:
    """Ask a question. Anything but yes declines, including the end of the input."""
    print(f"{escape(question)} [y/N] ", end="", file=sys.stderr, flush=True)
    answer = "" if sys.stdin is None else sys.stdin.readline()
    if not (is_interactive() and answer.endswith("\n")):
        print(file=sys.stderr)
    return answer.strip().lower() in ("y", "yes")


def will_ask(args: argparse.Namespace) -> bool:
    """Return whether `agrees` asks its question."""
    return not args.yes and is_interactive()


def agrees(args: argparse.Namespace, question: str) -> bool:
    """Ask whether to go ahead, and report a refusal. Scripts and users who pass --yes are not asked."""
    if not will_ask(args) or confirm(question):
        return True
    print_error("Nothing was changed.")
    return False


class ProgressDisplay:
    """Shows how far a long command has got: in place on a terminal, and otherwise as an occasional line."""

    def __init__(self) -> None:
        self._in_place = sys.stderr.isatty()
        self._interval_ms = TERMINAL_INTERVAL_MS if self._in_place else LOG_INTERVAL_MS
        self._due_ms = clock.SYSTEM.boot_ms() + self._interval_ms
        self._must_clear = False
        self._last_text: str | None = None

    def __enter__(self) -> ProgressDisplay:
        return self

    def __exit__(self, *exception: object) -> None:
        self.clear()

    def clear(self) -> None:
        """Remove the text from a terminal, so that other output can follow."""
        if self._must_clear:
            print(_CLEAR_LINE, end="", file=sys.stderr, flush=True)

    def show(self, text: str) -> None:
        """Show the text, unless the previous one is recent. A log gets no line twice in a row."""
        if text == self._last_text and not self._in_place:
            return
        now_ms = clock.SYSTEM.boot_ms()
        if now_ms >= self._due_ms:
            self._due_ms = now_ms + self._interval_ms
            self._must_clear = self._in_place
            self._last_text = text
            print(_CLEAR_LINE + text if self._in_place else f"{text}\n", end="", file=sys.stderr, flush=True)
