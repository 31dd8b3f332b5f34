"""A pytest plugin that keeps temporary files in memory, unless `TMPDIR` is set or the machine has no room there.

The tests create thousands of SQLite files. On a slow disk, flushing one takes longer than the test that uses it,
and no test cuts the power.
"""

import os
import shutil
import sys
import tempfile

import pytest

MEMORY_FOLDER = "/dev/shm"
MIN_FREE_BYTES = 4 * 2**30
OWN_FOLDER = pytest.StashKey[str]()


def can_use_memory():
    if sys.platform != "linux" or not os.access(MEMORY_FOLDER, os.W_OK):
        return False
    allows_programs = not os.statvfs(MEMORY_FOLDER).f_flag & os.ST_NOEXEC
    return allows_programs and shutil.disk_usage(MEMORY_FOLDER).free >= MIN_FREE_BYTES


def pytest_configure(config):
    if "TMPDIR" in os.environ or not can_use_memory():  # xdist's workers inherit the variable.
        return
    folder = tempfile.mkdtemp(prefix="", dir=MEMORY_FOLDER)  # The path of a Unix socket must stay short.
    os.chmod(folder, 0o711)  # PostgreSQL runs as another user, and must reach its own folders.
    config.stash[OWN_FOLDER] = os.environ["TMPDIR"] = tempfile.tempdir = folder


@pytest.hookimpl(trylast=True)  # The shared servers stop first.
def pytest_unconfigure(config):
    if OWN_FOLDER in config.stash:
        shutil.rmtree(config.stash[OWN_FOLDER], ignore_errors=True)
