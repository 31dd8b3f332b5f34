"""Run a program on a pseudo-terminal."""

import fcntl
import os
import pty
import re
import struct
import subprocess
import sys
import termios
import threading

from tests.support.programs import PROJECT_ROOT

LEASELIB = (sys.executable, "-m", "leaselib")
TIMEOUT_S = 20.0
TERMINAL_LINES = 30
SHOW_CURSOR = "\x1b[?25h"
HIDE_CURSOR = "\x1b[?25l"
LAUNCHER = "import fcntl, os, sys, termios; fcntl.ioctl(0, termios.TIOCSCTTY, 0); os.execv(sys.argv[1], sys.argv[1:])"
"""Makes standard input the controlling terminal, so that Ctrl-C sends a signal, and then executes the program."""


def terminal_environment(**overrides):
    """Return the environment of a color terminal that uses this checkout and has no default store."""
    excluded = ("LEASELIB_URL", "NO_COLOR", "COLUMNS", "LINES")
    inherited = {name: value for name, value in os.environ.items() if name not in excluded}
    return inherited | {"PYTHONPATH": str(PROJECT_ROOT), "TERM": "xterm-256color", "PYTHONUNBUFFERED": "1"} | overrides


class TerminalProcess:
    """A process whose terminal output is collected in `raw`. Leaving the context kills the process."""

    def __init__(self, *argv, columns=100, **environment):
        self._terminal, child_end = pty.openpty()
        fcntl.ioctl(child_end, termios.TIOCSWINSZ, struct.pack("HHHH", TERMINAL_LINES, columns, 0, 0))
        self._process = subprocess.Popen(
            [sys.executable, "-c", LAUNCHER, *argv],
            stdin=child_end,
            stdout=child_end,
            stderr=child_end,
            env=terminal_environment(**environment),
            start_new_session=True,
        )
        os.close(child_end)
        self.raw = ""
        self._output_changed = threading.Condition()
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self._process.kill()
        self._process.wait()
        self._reader.join(TIMEOUT_S)
        os.close(self._terminal)

    def _read(self):
        try:
            while data := os.read(self._terminal, 65536):
                with self._output_changed:
                    self.raw += data.decode("utf-8", "replace")
                    self._output_changed.notify_all()
        except OSError:
            pass  # Linux reports a closed terminal as EIO.

    @property
    def text(self):
        """The output without escape sequences."""
        return re.sub(r"\x1b\[[0-9;?]*[A-Za-z]", "", self.raw).replace("\r", "")

    @property
    def cursor_was_restored(self):
        return self.raw.rindex(SHOW_CURSOR) > self.raw.rindex(HIDE_CURSOR)

    def wait_for(self, text):
        with self._output_changed:
            assert self._output_changed.wait_for(lambda: text in self.text, TIMEOUT_S), f"no {text!r} in:\n{self.text}"

    def enter(self, line):
        os.write(self._terminal, f"{line}\n".encode())

    def press_ctrl_c(self):
        os.write(self._terminal, b"\x03")

    def wait_exit(self, timeout_s=TIMEOUT_S):
        try:
            return self._process.wait(timeout_s)
        except subprocess.TimeoutExpired:
            raise AssertionError(f"still running after {timeout_s} s:\n{self.text}") from None
