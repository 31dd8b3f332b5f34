from contextlib import ExitStack

import pytest

from tests.restores.backups.databases import ExportFile, PostgresDatabase, RedisDatabase, SQLiteDatabase
from tests.system.conftest import pytest_generate_tests  # noqa: F401  # It selects the stores for `cluster_store`.


@pytest.fixture
def stack(tmp_path, monkeypatch):
    """Work in an empty folder, and stop the servers afterwards."""
    monkeypatch.chdir(tmp_path)
    with ExitStack() as stack:
        yield stack


@pytest.fixture
def database(cluster_store, stack):
    return {"sqlite": SQLiteDatabase, "postgres": PostgresDatabase, "redis": RedisDatabase}[cluster_store](stack)


@pytest.fixture(params=["native", pytest.param("export", marks=pytest.mark.slow)])
def backup(request, database):
    return database if request.param == "native" else ExportFile(database.url)
