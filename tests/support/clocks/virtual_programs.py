"""Start the programs that run on virtual threads, and provide stores that follow their clock."""

import contextlib
import itertools
import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from tests.support.clocks.clock_shim import SteppedClock
from tests.support.clocks.frozen_clock import freeze_clock
from tests.support.programs import PROJECT_ROOT

BACKENDS = ("memory", "sqlite", "redis", "redis-cluster", "postgres")


def run_program(module, arguments, package_root=PROJECT_ROOT):
    """Run a module with the leaselib package in `package_root`, and return the JSON that it prints."""
    command = [sys.executable, "-m", module, *map(str, arguments)]
    environment = {**os.environ, "PYTHONPATH": str(PROJECT_ROOT), "PYTHONHASHSEED": "0"}
    with tempfile.TemporaryDirectory() as folder:  # `package_root` may also have tests, which must not be imported.
        Path(folder, "leaselib").symlink_to(Path(package_root, "leaselib").resolve())
        result = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)
    assert result.returncode == 0, f"{' '.join(command)} failed:\n{result.stderr[-6_000:]}"
    return json.loads(result.stdout)


@contextlib.contextmanager
def empty_stores(backend, folder):
    """Yield a function that returns the arguments of `SharedStore` for an empty store of one kind."""
    numbers = itertools.count()
    if backend == "memory":
        yield list
    elif backend == "sqlite":
        yield lambda: [f"sqlite:///{folder}/{next(numbers)}.db"]
    else:
        with tempfile.TemporaryDirectory() as name:
            Path(name).chmod(0o755)  # PostgreSQL may run as another user.
            clock = SteppedClock(Path(name))
            with _server(backend, clock) as server:
                yield lambda: [f"{server.url()}?namespace=virtual-{next(numbers)}", str(clock.path)]
                freeze_clock(clock.path, 0)


@pytest.fixture
def new_store(backend, tmp_path):
    """Return a function that gives a program's arguments for an empty store of the kind `backend`."""
    with empty_stores(backend, tmp_path) as new_arguments:
        yield new_arguments


def _server(backend, clock):
    if backend == "postgres":
        from tests.support.servers.postgres_servers import postgres_server

        return postgres_server(env=clock.environment)
    from tests.support.servers.redis_servers import RedisCluster, RedisServer

    server_class = RedisCluster if backend == "redis-cluster" else RedisServer
    return server_class(environment=clock.environment)
