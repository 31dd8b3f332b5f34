"""A pytest plugin that makes collection, and the objects that it leaves in memory, cheaper."""

import contextlib
import gc
import os

import pytest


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
