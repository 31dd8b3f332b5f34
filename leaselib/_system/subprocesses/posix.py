"""The processes of one command on POSIX: a new session, whose ID is also that of its first process group.

This code runs in the guard, the helper process that supervises the command (see `guard`). A process that has left the
session is called *detached*. It may be a daemon, or the actual work, as under `su -c`. Only Linux lets the guard find
detached processes.
"""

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
    """Starts a command. Only a guard may create one, because `wait` reaps all children of the calling process.

    Args:
        extra_fd: A descriptor for the command to inherit. Its number is appended to the arguments.
        **options: Arguments for `subprocess.Popen`.
    """

    def __init__(self, args: str | list[str], extra_fd: int | None, **options: Any) -> None:
        if extra_fd is not None:
            args = [*args, str(extra_fd)]
            options["pass_fds"] = [extra_fd]
        _adopt_orphans()
        self._has_children = True
        options["preexec_fn"] = _prepare_kill_on_exit()  # This is safe, because the guard has no threads yet.
        self.process = subprocess.Popen(args, start_new_session=True, **options)  # noqa: S603

    def wait(self, on_exit: Callable[[], None]) -> None:
        """Reap children until none is left. Set the first process's `returncode`, and report each exit."""
        with suppress(ChildProcessError):
            while True:
                pid, status = os.wait()
                if pid == self.process.pid:
                    self.process.returncode = os.waitstatus_to_exitcode(status)
                on_exit()
        self._has_children = False
        on_exit()

    def terminate(self) -> None:
        """Ask all processes to exit."""
        for group in {self.process.pid} | _other_groups(self.process.pid) | _descendant_groups():
            _signal_group(group, signal.SIGTERM)
            _signal_group(group, signal.SIGCONT)  # A stopped process cannot act on SIGTERM.

    def kill(self, *, detached: bool) -> None:
        """Kill the processes of the session and, on request, the detached ones. Repeat this until `is_empty`."""
        signal_session(self.process.pid, signal.SIGKILL)
        if detached:
            for group in _descendant_groups():
                _signal_group(group, signal.SIGKILL)

    def is_empty(self, *, detached: bool) -> bool:
        """Return whether the processes of the session and, on request, the detached ones are gone."""
        if detached and self._has_children:  # The guard adopts orphans, so it has a child while it has any descendant.
            return False
        # The first test usually spares a search of `/proc` at each poll.
        return not (_signal_group(self.process.pid, 0) or signal_session(self.process.pid, 0))

    def names(self) -> list[str]:
        """Name the session's processes, without their arguments, which may be secret. This needs Linux's `/proc`."""
        names = []
        for pid in _all_pids():
            with suppress(OSError):
                if os.getsid(pid) == self.process.pid:
                    with open(f"/proc/{pid}/comm", "rb") as name:  # noqa: PTH123
                        names.append(f"{name.read().decode(errors='replace').strip()} (PID {pid})")
        return names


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
    for pid in _all_pids():
        with suppress(OSError):
            if os.getsid(pid) == session:
                groups.add(os.getpgid(pid))
    return groups - {session}


def _descendant_groups() -> set[int]:
    """Find the groups of all descendants of this process, in any session. This needs the `/proc` of Linux."""
    children: dict[int, list[int]] = {}
    with suppress(OSError):
        if os.readlink("/proc/self") != str(os.getpid()):  # noqa: PTH115
            return set()  # This `/proc` belongs to another PID namespace, so its numbers mean other processes.
    for pid in _all_pids():
        with suppress(OSError, IndexError, ValueError), open(f"/proc/{pid}/stat", "rb") as stat:  # noqa: PTH123
            parent = int(stat.read().rpartition(b")")[2].split()[1])  # The format is `pid (name) state parent ...`.
            children.setdefault(parent, []).append(pid)
    groups = set()
    pending = children.pop(os.getpid(), [])
    while pending:
        pid = pending.pop()
        pending += children.pop(pid, [])
        with suppress(OSError):
            groups.add(os.getpgid(pid))
    return groups


def _all_pids() -> list[int]:
    try:
        return [int(name) for name in os.listdir("/proc") if name.isdecimal()]  # noqa: PTH208  pathlib is slow to import.
    except OSError:
        return []


def _adopt_orphans() -> None:
    """On Linux, become the parent of the command's orphans, so that they can be found and are always reaped."""
    if sys.platform == "linux":
        with suppress(ImportError, OSError, AttributeError):
            import ctypes

            ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, *map(ctypes.c_ulong, (1, 0, 0, 0)))


def _prepare_kill_on_exit() -> Callable[[], None] | None:
    """On Linux, let the kernel kill the command's group if the guard is killed, as by `killall -9 python`.

    With `O_ASYNC`, closing one end of a pipe makes the kernel signal the process group that `F_SETOWN` has named for
    the other end. The guard keeps both ends open, so they close when it exits or is killed. The kernel may close either
    end first, so both get the same settings.

    Returns:
        A `preexec_fn`, which runs in the command's process. It makes both ends send SIGKILL to that process's group.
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
