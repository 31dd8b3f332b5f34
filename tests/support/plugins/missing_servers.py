"""A pytest plugin that installs Redis and PostgreSQL from conda-forge if they are missing.

Only the main process does so, before xdist starts its workers. If it fails, the tests that need the server are skipped.
"""

import os
import shutil
import subprocess
import sys
from importlib.util import find_spec

import pytest

from tests.support.clocks.clock_shim import DATE_SHIFT_VARIABLE
from tests.support.plugins import shell_variables
from tests.support.programs import PROJECT_ROOT, servers_folder
from tests.support.servers import conda_forge
from tests.support.stores import store_registry

NO_DOWNLOADS_VARIABLE = "LEASELIB_TEST_NO_DOWNLOADS"
INSTALL_TIMEOUT_S = 600
INSTALL_COMMAND = [sys.executable, "-m", "tests.support.servers.conda_forge", "--into"]


@pytest.hookimpl(tryfirst=True)
def pytest_sessionstart(session):
    config = session.config
    if hasattr(config, "workerinput") or os.environ.get(NO_DOWNLOADS_VARIABLE) or os.name != "posix":
        return
    stores = store_registry.chosen_stores(config.getoption("--stores"))
    if "not system" not in config.option.markexpr and any(store_registry.STORES[name].server for name in stores):
        install_missing_servers()
    os.environ[NO_DOWNLOADS_VARIABLE] = "1"  # Some tests run pytest.


def install_missing_servers():
    if not (find_spec("redis") and find_spec("psycopg")):
        return  # The tests could not use the servers.
    from tests.support.servers import postgres_servers, redis_servers

    for name, find in (("redis-newest", redis_servers.programs), ("postgres-newest", postgres_servers.all_binaries)):
        if find():
            continue
        try:
            _install_once(name)
        except (OSError, subprocess.SubprocessError) as error:
            lines = (getattr(error, "stderr", None) or str(error)).strip().splitlines()
            print(f"Cannot install {conda_forge.DEFAULT_SERVERS[name]}, so its tests will be skipped: {lines[-1]}")
        find.cache_clear()


def _install_once(name):
    """Install a server, unless another pytest process has done so meanwhile. Leave no partial installation."""
    import fcntl

    folder = servers_folder() / name
    folder.parent.mkdir(parents=True, exist_ok=True)
    with (folder.parent / ".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if folder.exists():
            return
        command = [*INSTALL_COMMAND, folder, conda_forge.DEFAULT_SERVERS[name]]
        with_the_proxy = os.environ | shell_variables.removed
        on_the_real_date = with_the_proxy | {DATE_SHIFT_VARIABLE: "0"}  # The download checks TLS certificates.
        try:
            subprocess.run(
                command,
                cwd=PROJECT_ROOT,
                env=on_the_real_date,
                stderr=subprocess.PIPE,
                text=True,
                check=True,
                timeout=INSTALL_TIMEOUT_S,
            )
        except BaseException:
            shutil.rmtree(folder, ignore_errors=True)
            raise
