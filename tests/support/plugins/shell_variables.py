"""Remove the variables of the user's shell, so that they neither change a result nor lead a test to a real service.

This module lists what stays. A list of what to remove would miss whatever a library's next release begins to read.
"""

import os
import sys
import time
from fnmatch import fnmatchcase

from tests.support.plugins import deprecations

CLEARED_VARIABLE = "LEASELIB_TEST_SHELL_CLEARED"
"""Tells a child process that its variables come from a test, and must stay."""

KEPT_PATTERNS = {
    "the settings of this suite": "LEASELIB_TEST_*",
    "the user and their folders": "HOME LOGNAME USER TMPDIR",
    "where programs and libraries are": "PATH CC LD_LIBRARY_PATH LD_PRELOAD DYLD_* PYENV_ROOT",
    "where Python finds its files": "PYTHONHOME PYTHONPATH PYTHON*USER* PYTHONPYCACHEPREFIX PYTHONTZPATH TZDIR",
    "how to run and debug Python": "PYTHON_GIL PYTHONHASHSEED PYTHONBREAKPOINT PYTHONTRACEMALLOC",
    "pytest, Hypothesis and coverage": "PYTEST_* CI COVERAGE_*",
    "mutmut": "MUTANT_UNDER_TEST MUTMUT_* PY_IGNORE_IMPORTMISMATCH",
    "Windows and Wine": "COMSPEC PATHEXT PROCESSOR_* SYSTEMDRIVE SYSTEMROOT WINDIR WINE*",
    "the user and their folders on Windows": "APPDATA LOCALAPPDATA TEMP TMP USERNAME USERPROFILE",
}

removed: dict[str, str] = {}
"""What this process has removed. Only the download of a server may use it, for the user's proxy and certificates."""


def is_kept(name: str) -> bool:
    if name == "PYTHONWARNINGS":
        return deprecations.are_errors()  # The caller of a CI script can add filters for child processes.
    patterns = " ".join(KEPT_PATTERNS.values()).split()
    return any(fnmatchcase(name, pattern) for pattern in patterns)


def clear() -> None:
    """Remove the variables from this process and its future children, unless a parent has done so."""
    if os.environ.get(CLEARED_VARIABLE):
        return
    for name in list(os.environ):
        if not is_kept(name):
            removed[name] = os.environ.pop(name)
    os.environ[CLEARED_VARIABLE] = "1"
    if sys.platform == "linux":
        os.environ["LANG"] = "C.UTF-8"
    if os.name == "posix":
        time.tzset()  # The C library has already read TZ.
        # After `su`, PATH can name another user's folders. A missing program would then raise PermissionError.
        os.environ["PATH"] = os.pathsep.join(folder for folder in os.get_exec_path() if os.access(folder, os.X_OK))
