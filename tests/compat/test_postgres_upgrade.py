"""A schema that an earlier release created has the same current functions as a new one, once it has been opened."""

import subprocess
import sys
from contextlib import closing

import pytest

from leaselib import PostgresStore
from tests.support.releases import RELEASES, extract_release
from tests.support.servers.postgres_servers import postgres_server
from tests.support.stores.postgres_schemas import describe_schema

pytestmark = [pytest.mark.system, pytest.mark.slow]

CREATE_SCHEMA = """
import os, sys, leaselib
assert leaselib.__file__.startswith(os.getcwd()), leaselib.__file__
leaselib.open_store(sys.argv[1]).ping()
"""


def open_and_describe(server):
    """Open the store with the current code, describe its schema, and drop it."""
    with closing(PostgresStore(server.url())) as store, server.admin() as admin:
        store.ping()
        description = describe_schema(admin)
        admin.execute("DROP SCHEMA leaselib CASCADE")
    return description


@pytest.fixture(scope="module")
def server():
    with postgres_server() as server:
        yield server


@pytest.mark.parametrize("release", RELEASES)
def test_schema_of_each_release_gets_the_objects_of_a_new_one(server, release, tmp_path):
    new = open_and_describe(server)
    assert "function execute_request_9" in new
    command = [sys.executable, "-c", CREATE_SCHEMA, server.url()]
    subprocess.run(command, cwd=extract_release(release, tmp_path), check=True, timeout=60)
    upgraded = open_and_describe(server)
    assert {name: upgraded.get(name) for name in new} == new
