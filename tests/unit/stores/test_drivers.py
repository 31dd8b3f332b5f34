"""A driver that lacks an undocumented name is rejected when the store is opened."""

import re
import sys

import psycopg
import pytest
import redis

from leaselib import ConfigurationError, RedisStore
from tests.support.web import Project

WITHOUT_CONNINFO_ATTEMPTS = """
import leaselib, psycopg.conninfo

del psycopg.conninfo.conninfo_attempts
try:
    leaselib.open_store("postgresql://db.invalid/shop")
except leaselib.ConfigurationError as error:
    print(error)
"""


def test_redis_py_without_its_socket_attribute_is_named_with_its_version(monkeypatch):
    monkeypatch.setattr(redis, "Connection", object)
    for module in ("_connection", "_node"):
        monkeypatch.delitem(sys.modules, f"leaselib.stores.redis.{module}", raising=False)
    with pytest.raises(ConfigurationError, match=rf"redis {re.escape(redis.__version__)} .*_sock"):
        RedisStore("redis://redis.invalid")


@pytest.mark.system
@pytest.mark.long
def test_psycopg_without_conninfo_attempts_is_named_with_its_version(tmp_path):
    project = Project(tmp_path)
    project.write("main.py", WITHOUT_CONNINFO_ATTEMPTS)
    output = project.run("main.py")
    assert f"psycopg {psycopg.__version__} (cannot import name 'conninfo_attempts'" in output
    assert "pip install" not in output
