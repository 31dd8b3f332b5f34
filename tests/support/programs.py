"""Find the external programs that tests need, and skip tests when one is missing."""

import os
import shutil
from pathlib import Path
from typing import NoReturn

import pytest

PROJECT_ROOT = Path(__file__).resolve().parents[2]
SERVERS_VARIABLE = "LEASELIB_TEST_SERVERS"
SYSTEM_FOLDERS = ["/usr/sbin", "/usr/local/sbin"]
"""Folders that hold servers on Debian but are not on an ordinary user's PATH."""

_FROM_CONDA_FORGE = "pip install py-rattler && python -m tests.support.conda_forge"
INSTALL_HINTS = {
    "redis-server": f"apt-get install redis-server, or {_FROM_CONDA_FORGE}",
    "valkey-server": f"{_FROM_CONDA_FORGE} --all",
    "a second version of redis-server": f"{_FROM_CONDA_FORGE} --all",
    "postgres": f"apt-get install postgresql, or {_FROM_CONDA_FORGE}",
    "promtool": "apt-get install prometheus",
    "cc": "apt-get install gcc libc6-dev",
    "unshare": "apt-get install util-linux",
}


def servers_folder() -> Path:
    """Return the folder that holds one conda-forge environment per server."""
    return Path(os.environ.get(SERVERS_VARIABLE) or PROJECT_ROOT / ".servers").resolve()


def find_programs(name: str) -> list[Path]:
    """Return every executable with this name: those on PATH first, then those installed from conda-forge."""
    folders = [*os.get_exec_path(), *SYSTEM_FOLDERS, *sorted(servers_folder().glob("*/bin"))]
    candidates = (shutil.which(name, path=folder) for folder in folders)
    return [Path(candidate) for candidate in candidates if candidate is not None]


def require_program(name: str) -> str:
    """Return the path of a program, or skip the test."""
    found = find_programs(name)
    if not found:
        skip_missing(name)
    return str(found[0])


def skip_missing(name: str) -> NoReturn:
    """Skip the test with a message that says how to install the missing program."""
    hint = INSTALL_HINTS.get(name, f"apt-get install {name}")
    pytest.skip(f"{name} was not found. To install it: {hint}")
