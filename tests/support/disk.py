"""A `tmp_path` that is not in memory, for the tests whose SQLite files must meet a real file system."""

import tempfile
from pathlib import Path

import pytest

from tests.support.plugins.temporary_files import MEMORY_FOLDER


@pytest.fixture
def tmp_path(tmp_path):
    """Replace pytest's fixture in each folder whose conftest.py imports this one."""
    if not tmp_path.is_relative_to(MEMORY_FOLDER):
        yield tmp_path
        return
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:
        yield Path(folder)
