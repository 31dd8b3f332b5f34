"""A driver that lacks a name which the backend imports is rejected when the store is opened."""

from importlib.metadata import version

import pytest

from tests.support.hosts.web import Project

pytestmark = [pytest.mark.system, pytest.mark.slow]

PROGRAM = """
import leaselib, {package}

{removal}
try:
    leaselib.open_store("{scheme}://db.invalid")
except leaselib.ConfigurationError as error:
    print(error)
"""


@pytest.mark.parametrize(
    ("package", "scheme", "name", "removal"),
    [
        ("redis", "redis", "Retry", "del redis.retry.Retry"),
        ("psycopg", "postgresql", "conninfo_attempts", "del psycopg.conninfo.conninfo_attempts"),
    ],
    ids=["redis", "psycopg"],
)
def test_error_names_the_version_and_what_it_lacks(tmp_path, package, scheme, name, removal):
    project = Project(tmp_path)
    project.write("main.py", PROGRAM.format(package=package, scheme=scheme, removal=removal))
    output = project.run("main.py")
    assert f"{package} {version(package)}" in output
    assert repr(name) in output
    assert "pip install" not in output
