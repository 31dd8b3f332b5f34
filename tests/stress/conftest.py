"""Stores for the stress program."""

import contextlib
import itertools
import tempfile
from pathlib import Path

import pytest

from tests.support.clock_shim import SteppedClock
from tests.support.frozen_clock import freeze_clock


@contextlib.contextmanager
def _server(backend, clock):
    """Start a server that reads `clock`, and yield its URL."""
    if backend == "postgres":
        from tests.support.postgres_servers import postgres_server

        server = postgres_server(env=clock.environment)
    else:
        from tests.support.redis_servers import RedisCluster, RedisServer

        server_class = RedisCluster if backend == "redis-cluster" else RedisServer
        server = server_class(environment=clock.environment)
    with server as started:
        yield started.url()


@pytest.fixture
def new_store(backend, tmp_path):
    """Return a function that gives the program's arguments for an empty store of the kind `backend`."""
    numbers = itertools.count()
    if backend == "memory":
        yield list
    elif backend == "sqlite":
        yield lambda: [f"sqlite:///{tmp_path}/{next(numbers)}.db"]
    else:
        with tempfile.TemporaryDirectory() as name:
            folder = Path(name)
            folder.chmod(0o755)  # PostgreSQL may run as another user.
            clock = SteppedClock(folder)
            with _server(backend, clock) as url:
                yield lambda: [f"{url}?namespace=stress-{next(numbers)}", str(clock.path)]
                freeze_clock(clock.path, 0)
