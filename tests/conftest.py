"""What every test has: the choice of stores, and a check that it leaves no thread and no process behind.

Runs in the main thread. Owns nothing; the registry of stores is in `fix_stores`. What is where stands in README.md.
"""

from __future__ import annotations

import multiprocessing
import os
import signal
import threading
import time
from collections.abc import Iterator
from multiprocessing import forkserver, resource_tracker
from pathlib import Path

import pytest
from hypothesis import settings

from tests.support import store_registry
from tests.support.store_registry import (
    clock,  # noqa: F401
    store,  # noqa: F401
    sut,  # noqa: F401
)

# An example that took long says something about the machine.
settings.register_profile("without a deadline", settings.default, deadline=None)
settings.load_profile("without a deadline")

LEAK_TIMEOUT_S = 5.0
"""So long may a thread that was told to stop take to end."""


def pytest_configure(config: pytest.Config) -> None:
    """Signals mean what they usually mean, also to the child processes of tests.

    A shell starts what it runs in the background with SIGINT ignored, nohup with SIGHUP, and children inherit that.

    Raises:
        pytest.UsageError: `--stores` names one that can't be tested. Said here, it is said once, and not for each file.
    """
    store_registry.chosen_stores(config.getoption("--stores"))
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    hang_up = getattr(signal, "SIGHUP", None)
    if hang_up is not None and signal.getsignal(hang_up) is signal.SIG_IGN:
        signal.signal(hang_up, signal.SIG_DFL)


def pytest_addoption(parser: pytest.Parser) -> None:
    """--stores: which registered stores the contract and model tests run on. --effort: how long random tests search."""
    parser.addoption(
        "--stores",
        metavar="LIST",
        help=f"the stores, as memory,sqlite, on which the tests of `contract` and `model` run (default: all that are "
        f"found), and those of clusters in `system` (default: sqlite). Others don't heed it. To choose from: "
        f"{', '.join(store_registry.STORES)}. All but memory and sqlite are servers; tests on them count as `system`",
    )
    parser.addoption(
        "--long",
        action="store_true",
        help="also what takes long: tests marked so, and those on further kinds of servers (Valkey, Redis Cluster, the "
        "oldest and the newest Redis)",
    )
    parser.addoption(
        "--effort",
        type=int,
        default=1,
        metavar="N",
        help="so many times more random examples (default: 1); above 1 they differ from run to run",
    )


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Without --long, leaves out what takes long, unless it was asked for by name."""
    if config.getoption("--long") or any("::" in argument for argument in config.args):
        return
    further = store_registry.further_servers() - set((config.getoption("--stores") or "").split(","))

    def is_long(item: pytest.Item) -> bool:
        values = item.callspec.params.values() if hasattr(item, "callspec") else ()
        return item.get_closest_marker("long") is not None or any(type(v) is str and v in further for v in values)

    left_out = [item for item in items if is_long(item)]
    items[:] = [item for item in items if not is_long(item)]
    config.hook.pytest_deselected(items=left_out)


def pytest_report_header(config: pytest.Config) -> str:
    """Names the stores that this session tests, and why others are left out."""
    chosen = store_registry.chosen_stores(config.getoption("--stores"))
    left_out = {
        name: kind.missing() or "not chosen" for name, kind in store_registry.STORES.items() if name not in chosen
    }
    notes = "".join(f"; without {name} ({why})" for name, why in left_out.items())
    return f"leaselib stores: {', '.join(chosen)}{notes}"


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """A test that uses a store runs once on each chosen one."""
    if "store_name" not in metafunc.fixturenames:
        return
    chosen = store_registry.chosen_stores(metafunc.config.getoption("--stores"))
    names = [name for name in chosen if store_registry.STORES[name].runs(metafunc.definition.path)]
    params = [
        pytest.param(name, marks=pytest.mark.system if store_registry.STORES[name].server else ()) for name in names
    ]
    metafunc.parametrize("store_name", params)


def pytest_unconfigure() -> None:
    """Stops the servers that lived for the whole session."""
    store_registry.at_session_end.close()


@pytest.fixture
def effort(pytestconfig: pytest.Config) -> int:
    """How many times more random examples than in a quick run."""
    return int(pytestconfig.getoption("--effort"))


@pytest.fixture(autouse=True)
def no_leaks() -> Iterator[None]:
    """Fails a test that leaves a `leaselib*` thread or a child process behind.

    Set up before every other fixture, so it looks once they are all torn down.
    """
    threads_before, children_before = set(threading.enumerate()), _children()
    yield
    started = [t for t in threading.enumerate() if t.name.startswith("leaselib") and t not in threads_before]
    deadline = time.monotonic() + LEAK_TIMEOUT_S
    for thread in started:
        thread.join(max(0.0, deadline - time.monotonic()))
    left = sorted(t.name for t in started if t.is_alive())
    assert not left, f"the test left threads running: {left}. Stop the scheduler or store that started them"
    children = _children() - children_before - store_registry.kept_processes()
    assert not children, (
        f"the test left child processes {sorted(children)}. End and wait for them, or call fix_stores.keep_process"
    )


def _children() -> set[int]:
    """The process ids of this process's children, where the system can tell; those that ended unwaited-for too."""
    multiprocessing.active_children()  # waits for those that have ended
    found: set[int] = set()
    for listing in Path("/proc/self/task").glob("*/children"):
        try:
            found.update(int(pid) for pid in listing.read_text().split())
        except FileNotFoundError:  # that thread has just ended
            continue
    helpers = (
        getattr(resource_tracker._resource_tracker, "_pid", None),
        getattr(forkserver._forkserver, "_forkserver_pid", None),
    )
    return found - {pid for pid in helpers if pid is not None} - {os.getpid()}
