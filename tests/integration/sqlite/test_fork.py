"""Using a SQLiteStore on both sides of a fork()."""

import ctypes
import os
import signal
import threading
from functools import partial

import pytest

from leaselib import Every, Scheduler, SQLiteStore
from leaselib._system.process import fork
from tests.integration.sqlite.sqlite_files import (
    CHILD_TIMEOUT_S,
    check_integrity,
    child,
    claim,
    forked,
    pooled_file,
    receive,
    slot,
)
from tests.support.stores.sql_stores import (
    background_load,
)
from tests.support.waiting import until

pytestmark = pytest.mark.system


@pytest.mark.slow
def test_forking_under_load_harms_neither_parent_nor_child(store, path):
    def complete_run(worker, number):
        assert claim(store, f"job{worker}", slot(number), "token") == "won"
        assert store.get(f"job{worker}", slot(number)) is not None
        assert store.finish(f"job{worker}", slot(number), "token", "success")

    with background_load(complete_run, workers=3) as completed:
        for number in range(40):
            assert forked(partial(claim, store, "child", slot(number), "token", overlap="allow")) == "won"
    assert len(store.runs("child")) == 40
    for worker, count in enumerate(completed):
        assert len(store.runs(f"job{worker}", 10**6)) == count > 0
    check_integrity(path)


def _claim_and_leave(pipe, path):
    store = SQLiteStore(path)
    pipe.send(claim(store, "job", slot(50), "other", overlap="allow"))
    store.close()


@pytest.mark.slow
def test_child_keeps_its_writes_after_other_processes_close_the_file(store, path):
    """If the child relied on inherited locks, the last other process would delete its -wal file."""
    assert claim(store, "job", slot(0), "0", overlap="allow") == "won"
    go_reading, go_writing = os.pipe()
    ready_reading, ready_writing = os.pipe()
    pid = os.fork()
    if pid == 0:
        signal.alarm(60)  # End the child even if the parent fails.
        outcomes = [claim(store, "job", slot(1), "1", overlap="allow")]
        os.write(ready_writing, b"x")
        os.read(go_reading, 1)
        outcomes += [claim(store, "job", slot(n), f"{n}", overlap="allow") for n in range(2, 10)]
        os._exit(0 if outcomes == ["won"] * 9 else 1)
    os.read(ready_reading, 1)
    store.close()
    with child(_claim_and_leave, str(path)) as (pipe, _):
        assert receive(pipe) == "won"
    os.write(go_writing, b"x")
    assert os.waitpid(pid, 0)[1] == 0
    for descriptor in (go_reading, go_writing, ready_reading, ready_writing):
        os.close(descriptor)
    assert {run.slot for run in store.runs("job")} == {slot(n) for n in [*range(10), 50]}


def test_fork_that_bypasses_python_neither_uses_nor_closes_the_inherited_file(store):
    """uWSGI forks in C and then calls the hook that leaselib has registered with it."""
    assert claim(store, "job", slot(0), "0", overlap="allow") == "won"
    inherited = pooled_file(store)

    def work():
        fork.reset_child()
        outcome = claim(store, "job", slot(1), "1", overlap="allow")
        assert inherited.db.total_changes > 0  # Raises if the connection is closed.
        assert pooled_file(store) is not inherited
        return outcome

    assert forked(work, fork=ctypes.PyDLL(None).fork) == "won"
    assert pooled_file(store) is inherited
    assert len(store.runs("job")) == 2


def test_child_does_not_wait_for_locks_held_at_the_fork(store):
    scheduler = Scheduler(store)
    parent = os.getpid()
    listening = threading.Event()
    resume = threading.Event()
    succeeded = threading.Event()

    @scheduler.on("success")
    def listen(_):
        if os.getpid() == parent:
            listening.set()
            resume.wait(CHILD_TIMEOUT_S)

    def hold():
        with scheduler._internals.process_launcher.lock, store._write_gate.lock:
            held.set()
            resume.wait(CHILD_TIMEOUT_S)

    def work():
        scheduler.on("success", lambda _: succeeded.set())
        scheduler.add(lambda: None, Every(days=300), name="child's")
        until(lambda: scheduler.runner, "the child's own instance")
        outcome = scheduler.run_now("child's")
        return f"{outcome} {succeeded.wait(20)} {scheduler.stop()}"

    held = threading.Event()
    holder = threading.Thread(target=hold)
    scheduler.add(lambda: None, Every(days=300), name="parent's")
    with scheduler:
        assert scheduler.run_now("parent's") == "won"
        assert listening.wait(CHILD_TIMEOUT_S)
        holder.start()
        assert held.wait(CHILD_TIMEOUT_S)
        result = forked(work)
        resume.set()
        holder.join()
    assert result == "won True True"
