"""Keep the processes of one command in a Windows job object, so that they can be killed together.

This runs in the *guard*, the helper process that supervises the command. If the guard dies, Windows kills them too.
"""

import ctypes
import msvcrt
import os
import signal
import subprocess
import sys
from collections.abc import Callable
from ctypes import wintypes
from typing import Any

assert sys.platform == "win32"

CREATE_SUSPENDED = 0x4
JOB_OBJECT_LIMIT_KILL_ON_JOB_CLOSE = 0x2000
BASIC_ACCOUNTING_INFORMATION = 1
EXTENDED_LIMIT_INFORMATION = 9
KILLED_STATUS = 1
PROCESS_TERMINATE = 0x1
PROCESS_SET_QUOTA = 0x100
PROCESS_SUSPEND_RESUME = 0x800

_kernel32 = ctypes.WinDLL("kernel32", use_last_error=True)
_kernel32.CreateJobObjectW.restype = wintypes.HANDLE
_kernel32.OpenProcess.restype = wintypes.HANDLE
_ntdll = ctypes.WinDLL("ntdll")


class _BasicLimits(ctypes.Structure):
    _fields_ = (
        ("PerProcessUserTimeLimit", ctypes.c_int64),
        ("PerJobUserTimeLimit", ctypes.c_int64),
        ("LimitFlags", wintypes.DWORD),
        ("MinimumWorkingSetSize", ctypes.c_size_t),
        ("MaximumWorkingSetSize", ctypes.c_size_t),
        ("ActiveProcessLimit", wintypes.DWORD),
        ("Affinity", ctypes.c_size_t),
        ("PriorityClass", wintypes.DWORD),
        ("SchedulingClass", wintypes.DWORD),
    )


class _ExtendedLimits(ctypes.Structure):
    _fields_ = (
        ("BasicLimitInformation", _BasicLimits),
        ("IoInfo", ctypes.c_uint64 * 6),
        ("MemoryLimitsAndPeaks", ctypes.c_size_t * 4),
    )


class _Accounting(ctypes.Structure):
    _fields_ = (
        ("Times", ctypes.c_int64 * 4),
        ("TotalPageFaultCount", wintypes.DWORD),
        ("TotalProcesses", wintypes.DWORD),
        ("ActiveProcesses", wintypes.DWORD),
        ("TotalTerminatedProcesses", wintypes.DWORD),
    )


class ProcessGroup:
    """Starts a command. See `posix.ProcessGroup` for the interface."""

    def __init__(self, args: str | list[str], extra_fd: int | None, **options: Any) -> None:
        if extra_fd is not None:
            extra_handle = msvcrt.get_osfhandle(extra_fd)
            os.set_handle_inheritable(extra_handle, True)
            args = [*args, str(extra_handle)]
            options["startupinfo"] = subprocess.STARTUPINFO(lpAttributeList={"handle_list": [extra_handle]})
        self._job = _create_job()
        # The process starts suspended, so that it cannot create a child before it belongs to the job.
        flags = CREATE_SUSPENDED | subprocess.CREATE_NEW_PROCESS_GROUP
        self.process = subprocess.Popen(args, creationflags=flags, **options)  # noqa: S603
        try:
            _assign_and_resume(self.process.pid, self._job)
        except OSError:
            self.process.kill()
            raise

    def wait(self, on_exit: Callable[[], None]) -> None:
        """Wait for the first process, and report its exit."""
        self.process.wait()
        on_exit()

    def terminate(self) -> None:
        """Ask all processes to exit, with Ctrl-Break."""
        if not _kernel32.GenerateConsoleCtrlEvent(signal.CTRL_BREAK_EVENT.value, self.process.pid):
            self.kill(detached=True)

    def kill(self, *, detached: bool) -> None:  # noqa: ARG002
        """Kill all processes. None can detach from the job."""
        _check(_kernel32.TerminateJobObject(self._job, KILLED_STATUS))

    def is_empty(self, *, detached: bool) -> bool:  # noqa: ARG002
        """Return whether all processes are gone."""
        info = _Accounting()
        size = ctypes.sizeof(info)
        _check(
            _kernel32.QueryInformationJobObject(self._job, BASIC_ACCOUNTING_INFORMATION, ctypes.byref(info), size, None)
        )
        return not info.ActiveProcesses

    def names(self) -> list[str]:
        """Return no names, because a job object does not record them."""
        return []


def _assign_and_resume(pid: int, job: wintypes.HANDLE) -> None:
    rights = PROCESS_TERMINATE | PROCESS_SET_QUOTA | PROCESS_SUSPEND_RESUME
    process = wintypes.HANDLE(_kernel32.OpenProcess(rights, False, pid))
    _check(process.value)
    try:
        _check(_kernel32.AssignProcessToJobObject(job, process))
        if status := _ntdll.NtResumeProcess(process):
            raise ctypes.WinError(_ntdll.RtlNtStatusToDosError(status))
    finally:
        _kernel32.CloseHandle(process)


def _create_job() -> wintypes.HANDLE:
    job = wintypes.HANDLE(_kernel32.CreateJobObjectW(None, None))
    _check(job.value)
    limits = _ExtendedLimits()
    limits.BasicLimitInformation.LimitFlags = JOB_OBJECT_LIMIT_KILL_ON_JOB_CLOSE
    size = ctypes.sizeof(limits)
    _check(_kernel32.SetInformationJobObject(job, EXTENDED_LIMIT_INFORMATION, ctypes.byref(limits), size))
    return job


def _check(result: int | None) -> None:
    if not result:
        raise ctypes.WinError(ctypes.get_last_error())
