"""A pytest plugin that fails any test that leaves a leaselib thread or a child process running."""

import multiprocessing
import os
import threading
import time
from multiprocessing import forkserver, resource_tracker

import pytest

from tests.support.stores import store_registry

THREAD_EXIT_TIMEOUT_S = 5.0
TASKS = "/proc/self/task"


@pytest.fixture(autouse=True)
def no_leaks():
    """Check for leaks. This fixture is set up first, so the check runs after all other fixtures are torn down."""
    threads_before = set(threading.enumerate())
    children_before = child_pids()
    yield
    new_threads = set(threading.enumerate()) - threads_before
    our_threads = [thread for thread in new_threads if thread.name.startswith("leaselib")]
    deadline = time.monotonic() + THREAD_EXIT_TIMEOUT_S
    for thread in our_threads:
        while not thread.is_alive() and thread in threading.enumerate() and time.monotonic() < deadline:
            time.sleep(0.001)  # A thread that is still starting cannot be joined.
        thread.join(max(0.0, deadline - time.monotonic()))
    running = sorted(thread.name for thread in our_threads if thread.is_alive())
    assert not running, f"The test left threads running: {running}. Stop the scheduler or store that started them."
    children = sorted(child_pids() - children_before - store_registry.kept_processes())
    assert not children, f"The test left child processes: {children}. Wait for them, or call keep_process()."


def child_pids() -> set[int]:
    """Return the ids of this process's children, including zombies. The set is empty on systems without /proc."""
    multiprocessing.active_children()  # Reaps the children of multiprocessing that have exited.
    pids: set[int] = set()
    for thread in os.listdir(TASKS) if os.path.isdir(TASKS) else ():
        try:
            with open(f"{TASKS}/{thread}/children", "rb", buffering=0) as listing:
                pids.update(map(int, listing.read().split()))
        except FileNotFoundError, ProcessLookupError:  # The thread has just exited.
            continue
    multiprocessing_helpers = {
        getattr(resource_tracker._resource_tracker, "_pid", None),
        getattr(forkserver._forkserver, "_forkserver_pid", None),
    }
    return pids - multiprocessing_helpers - {os.getpid()}
