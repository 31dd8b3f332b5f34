"""Finds the Python interpreter for guards and for `ctx.call`."""

import os
import sys
from pathlib import Path

from leaselib.errors import ConfigurationError


def find_python() -> str:
    """Return the interpreter of this process's environment, or raise ConfigurationError.

    Under uWSGI or mod_wsgi, `sys.executable` is the server or an unrelated Python.
    """
    if getattr(sys, "frozen", False):
        raise ConfigurationError(
            "ctx.run() and ctx.call() need a Python interpreter, and this frozen program has none. "
            "Install the program as a Python package, or use the subprocess module."
        )
    name = "python.exe" if sys.platform == "win32" else "python{}.{}".format(*sys.version_info)
    prefix = Path(sys.exec_prefix)
    candidates = [prefix / "bin" / name, prefix / "Scripts" / name, prefix / name]
    executable = Path(sys.executable or "")
    if executable.name.lower().startswith(("python", "pypy")):
        if prefix in executable.parents:
            candidates.insert(0, executable)
        else:  # It may be an unrelated Python, so it is the last resort.
            candidates.append(executable)
    for candidate in candidates:
        if candidate.is_file() and os.access(candidate, os.X_OK):
            return str(candidate)
    raise ConfigurationError(
        f"ctx.run() and ctx.call() need a Python interpreter, but sys.executable is {sys.executable!r} and {prefix} "
        f"contains no {name}. Set sys.executable to your environment's interpreter (in uWSGI: py-sys-executable)."
    )
