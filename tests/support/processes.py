"""Inspect and signal processes in a way that works on Linux and macOS."""

import contextlib
import os

import psutil


def has_exited(pid):
    """Return whether a process has exited, even if its parent has not collected its status."""
    try:
        return psutil.Process(pid).status() == psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return True


def signal_group(group, number):
    """Send a signal to the processes that remain in a group."""
    with contextlib.suppress(ProcessLookupError, PermissionError):  # macOS refuses if only zombies remain.
        os.killpg(group, number)
