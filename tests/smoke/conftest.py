"""Fixtures that work on every operating system. The smoke tests need no server that a test controls."""

import os
import sys
import uuid
from contextlib import closing
from importlib import import_module

import pytest

from leaselib import open_store
from tests.support.stores import store_registry

SERVERS = {"redis": "LEASELIB_TEST_REDIS_URL", "postgres": "LEASELIB_TEST_POSTGRES_URL"}


def pytest_generate_tests(metafunc):
    if "url" in metafunc.fixturenames:
        chosen = store_registry.chosen_stores(metafunc.config.getoption("--stores"))
        servers = [pytest.param(name, marks=pytest.mark.system) for name in SERVERS if name in chosen]
        metafunc.parametrize("url", ["sqlite", *servers], indirect=True)


def server_url(name):
    if url := os.environ.get(SERVERS[name]):
        return url
    if sys.platform == "win32":
        pytest.skip(f"The tests cannot start servers on Windows. Set {SERVERS[name]}.")
    return import_module(f"tests.support.servers.{name}_servers").session_url()


@pytest.fixture
def url(request, tmp_path):
    """The URL of an empty store, which other processes can also open."""
    if request.param == "sqlite":
        return f"sqlite:///{tmp_path / 'jobs.db'}"
    base = server_url(request.param)
    return f"{base}{'&' if '?' in base else '?'}namespace=smoke-{uuid.uuid4().hex}"


@pytest.fixture
def opened(url):
    """The store at `url`."""
    with closing(open_store(url)) as store:
        yield store
