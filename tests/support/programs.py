"""Find the external programs that tests need, and skip tests when one is missing."""

import os
import shlex
import shutil
import stat
import subprocess
import sys
import sysconfig
from pathlib import Path
from typing import NoReturn

import pytest

PROJECT_ROOT = Path(__file__).resolve().parents[2]
SERVERS_VARIABLE = "LEASELIB_TEST_SERVERS"
ROOT_SERVERS_FOLDER = Path("/var/cache/leaselib-test-servers")
"""For root, PostgreSQL runs as another user, who cannot reach a checkout in a private folder."""
SYSTEM_FOLDERS = ["/usr/sbin", "/usr/local/sbin"]
"""Folders that hold servers on Debian but are not on an ordinary user's PATH."""

_FROM_CONDA_FORGE = f"{shlex.quote(sys.executable)} -m tests.support.servers.conda_forge"
INSTALL_HINTS = {
    "redis-server": f"apt-get install redis-server, or {_FROM_CONDA_FORGE}",
    "valkey-server": f"{_FROM_CONDA_FORGE} --all",
    "a second version of redis-server": f"{_FROM_CONDA_FORGE} --all",
    "postgres": f"apt-get install postgresql, or {_FROM_CONDA_FORGE}",
    "promtool": "apt-get install prometheus",
    "apache2": "apt-get install apache2-bin",
    "mod_wsgi": "apt-get install apache2-dev && pip install mod_wsgi",
    "libpython": "use a Python that has its shared library, as `.ci/release embedded` does",
    "cc": "apt-get install gcc libc6-dev",
    "ip": "apt-get install iproute2",
    "nft": "apt-get install nftables",
    "unshare": "apt-get install util-linux",
}


def servers_folder() -> Path:
    """Return the folder that holds one conda-forge environment per server."""
    if chosen := os.environ.get(SERVERS_VARIABLE):
        return Path(chosen).resolve()
    is_root = os.name == "posix" and os.getuid() == 0
    if is_root and not all(folder.stat().st_mode & stat.S_IXOTH for folder in (PROJECT_ROOT, *PROJECT_ROOT.parents)):
        return ROOT_SERVERS_FOLDER
    return PROJECT_ROOT / ".servers"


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


def require_shared_python() -> None:
    """Skip the test unless this Python has the library that other programs embed."""
    if not Path(sysconfig.get_config_var("LIBDIR"), f"libpython{sysconfig.get_python_version()}.so").exists():
        skip_missing("libpython")


def skip_missing(name: str) -> NoReturn:
    """Skip the test with a message that says how to install the missing program."""
    hint = INSTALL_HINTS.get(name, f"apt-get install {name}")
    pytest.skip(f"{name} was not found. To install it: {hint}")


def printed_words(program: str, folder: Path, *arguments: str) -> list[str]:
    """Run Python code in a new process, and return the words of its output."""
    environment = {**os.environ, "PYTHONPATH": str(PROJECT_ROOT)}
    command = [sys.executable, "-c", program, *arguments]
    ended = subprocess.run(
        command, cwd=folder, env=environment, capture_output=True, text=True, timeout=60, check=False
    )
    assert ended.returncode == 0, ended.stderr
    return ended.stdout.split()
