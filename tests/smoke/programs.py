"""Start Python programs, and interrupt them as a console or a service manager does."""

import subprocess
import sys
from contextlib import contextmanager

# On Windows, a console event reaches every process of a console, so each program gets its own.
OWN_CONSOLE = getattr(subprocess, "CREATE_NO_WINDOW", 0)
# A program that hangs prints its stacks and exits, so that reading its output cannot block the test.
WATCHDOG = "import faulthandler; faulthandler.dump_traceback_later(80, exit=True)\n"

INTERRUPT = """
import ctypes, os, signal, sys

def interrupt(key):
    if sys.platform != "win32":
        os.kill(os.getpid(), signal.SIGINT if key == "Ctrl-C" else signal.SIGTERM)
    elif key == "Ctrl-C":
        ctypes.windll.kernel32.GenerateConsoleCtrlEvent(signal.CTRL_C_EVENT.value, 0)
    else:
        # Wine cannot send Ctrl-Break. Windows delivers it by running this function in a new thread.
        kernel32 = ctypes.windll.kernel32
        kernel32.CreateThread(None, 0, kernel32.CtrlRoutine, signal.CTRL_BREAK_EVENT.value, 0, None)
"""
"""Source code that defines `interrupt(key)`. Outside Windows, SIGTERM takes the place of Ctrl-Break."""


@contextmanager
def running(source, *arguments):
    """Yield a process with text pipes for its standard streams, and kill it afterwards."""
    command = [sys.executable, "-u", "-c", WATCHDOG + source, *map(str, arguments)]
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    with subprocess.Popen(command, **pipes, text=True, errors="replace", creationflags=OWN_CONSOLE) as process:
        try:
            yield process
        finally:
            process.kill()


def expect_line(process, line):
    """Wait until a process prints a line."""
    printed = process.stdout.readline()
    assert printed == f"{line}\n", printed or process.stderr.read()
