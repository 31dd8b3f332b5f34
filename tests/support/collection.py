"""A pytest plugin that makes collection, and the objects that it leaves in memory, cheaper."""

import contextlib
import gc
import os
import re

import pytest

OPTIONAL_MODULE = re.compile(r"^pytestmark = .*pytest\.mark\.(extended|long)\b", re.MULTILINE)


def pytest_ignore_collect(collection_path, config):
    """Do not even import a file whose tests all need --long. A node ID can select such a test too."""
    has_node_id = any("::" in argument for argument in config.args)
    if config.getoption("--long") or has_node_id or not collection_path.match("test_*.py"):
        return None
    if OPTIONAL_MODULE.search(collection_path.read_text("utf-8")):
        return True
    return None  # False would overrule --ignore.


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    """Hide the collected tests from the garbage collector. Scanning them would stop all threads for half a second."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.enable()
        gc.collect()
        gc.freeze()


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector):
    """Let xdist's workers import a file in turn, so that only the first one has to compile it."""
    if not (isinstance(collector, pytest.Module) and hasattr(collector.config, "workerinput") and os.name == "posix"):
        return (yield)
    import fcntl

    with collector.path.open("rb") as file:
        with contextlib.suppress(OSError):  # Some file systems have no locks.
            fcntl.flock(file, fcntl.LOCK_EX)
        return (yield)
