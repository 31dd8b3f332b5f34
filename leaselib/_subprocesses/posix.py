"""The processes of one command on POSIX: a new session, whose ID is also that of its first process group."""

from __future__ import annotations

import fcntl
import os
import signal
import subprocess
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import Any

assert sys.platform != "win32"

PR_SET_CHILD_SUBREAPER = 36


class ProcessGroup:
    """Starts a command. Only a guard may create one, because it collects all children of the calling process.

    Args:
        extra_fd: A descriptor for the command to inherit. Its number is appended to the arguments.
        **options: Arguments for `subprocess.Popen`.
    """

    def __init__(self, args: str | list[str], extra_fd: int | None, **options: Any) -> None:
        if extra_fd is not None:
            args = [*args, str(extra_fd)]
            options["pass_fds"] = [extra_fd]
        _adopt_orphans()
        options["preexec_fn"] = _prepare_kill_on_exit()  # This is safe, because the guard has no threads yet.
        self.process = subprocess.Popen(args, start_new_session=True, **options)  # noqa: S603

    def wait(self, on_exit: Callable[[], None]) -> None:
        """Collect children until none is left. Set the first process's `returncode`, and report each exit."""
        with suppress(ChildProcessError):
            while True:
                pid, status = os.wait()
                if pid == self.process.pid:
                    self.process.returncode = os.waitstatus_to_exitcode(status)
                on_exit()

    def terminate(self) -> None:
        """Ask all processes to exit."""
        signal_session(self.process.pid, signal.SIGTERM)
        signal_session(self.process.pid, signal.SIGCONT)  # A stopped process cannot act on SIGTERM.

    def kill(self) -> None:
        """Kill all processes."""
        signal_session(self.process.pid, signal.SIGKILL)

    def is_empty(self) -> bool:
        """Return whether all processes are gone."""
        return not signal_session(self.process.pid, 0)


def signal_session(session: int, number: int) -> bool:
    """Send a signal to the process groups of a session, and return whether it has any."""
    found = _signal_group(session, number)
    for group in _other_groups(session):
        found |= _signal_group(group, number)
    return found


def _signal_group(group: int, number: int) -> bool:
    try:
        os.killpg(group, number)
    except ProcessLookupError:
        return False
    except PermissionError:
        pass  # The processes belong to another user.
    return True


def _other_groups(session: int) -> set[int]:
    """Find the groups that programs such as `timeout` create within a session. This needs `/proc`."""
    groups = set()
    with suppress(OSError):
        for pid in map(int, filter(str.isdecimal, os.listdir("/proc"))):  # noqa: PTH208  pathlib is slow to import.
            with suppress(OSError):
                if os.getsid(pid) == session:
                    groups.add(os.getpgid(pid))
    return groups - {session}


def _adopt_orphans() -> None:
    """On Linux, become the parent of the command's orphans. A container's first process may never collect them."""
    if sys.platform == "linux":
        with suppress(ImportError, OSError, AttributeError):
            import ctypes

            ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, *map(ctypes.c_ulong, (1, 0, 0, 0)))


def _prepare_kill_on_exit() -> Callable[[], None] | None:
    """On Linux, let the kernel kill the command's group if the guard is killed, as by `killall -9 python`.

    When one end of a pipe is closed, the kernel signals the owner of the other end. Both ends stay open until the guard
    exits. The command's process makes its group the owner by calling the returned function before it executes.
    """
    if sys.platform != "linux":
        return None
    ends = os.pipe()

    def take_ownership() -> None:
        with suppress(OSError):
            for end in ends:
                fcntl.fcntl(end, fcntl.F_SETOWN, -os.getpid())
                fcntl.fcntl(end, fcntl.F_SETSIG, signal.SIGKILL)
                fcntl.fcntl(end, fcntl.F_SETFL, os.O_ASYNC)

    return take_ownership
