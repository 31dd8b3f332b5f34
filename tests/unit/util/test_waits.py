"""The waker's own rules. `system/test_clock_steps.py` steps the clock of a running instance."""

import errno
import os
import sys
import threading
from functools import partial

import psutil
import pytest

from leaselib import Scheduler
from leaselib._util import clock, threads, waits
from tests.support.schedulers.runtime import thread_names
from tests.support.waiting import until

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="Only Linux has the waker.")


@pytest.fixture(autouse=True)
def _on_an_affected_build(monkeypatch):
    monkeypatch.setattr(waits, "_locks_wait_by_time_of_day", lambda: True)
    monkeypatch.setattr(waits, "CHECK_INTERVAL_MS", 1)


@pytest.fixture
def waker():
    waker = waits.Waker()
    waker.start(threads.spawn)
    yield waker
    waker.stop()


def wait_for_an_hour(condition, results):
    with condition:
        results.append(condition.wait(3600))


def test_only_an_overdue_wait_of_this_process_is_ended(monkeypatch):
    condition, results = waits.Condition(), []
    thread = threads.spawn("test", partial(wait_for_an_hour, condition, results))
    until(lambda: condition._waiters)
    waits._wake_overdue_waits()
    assert condition._waiters

    in_two_hours_ns = clock.SYSTEM.boot_ns() + 7200 * 10**9
    monkeypatch.setattr(clock.SYSTEM, "boot_ns", lambda: in_two_hours_ns)
    with monkeypatch.context() as in_a_fork:
        in_a_fork.setattr(os, "getpid", lambda: -1)
        waits._wake_overdue_waits()
    assert condition._waiters

    waits._wake_overdue_waits()
    thread.join()
    assert results == [True]
    assert all(wait.condition is not condition for wait in waits._waits.copy().values())


@pytest.mark.usefixtures("waker")
def test_waking_does_not_set_an_event():
    event = waits.Event()
    assert not any(event.wait(0.001) for _ in range(20))
    event.set()
    assert event.wait(0)
    event.clear()
    assert not event.wait(0)


@pytest.mark.parametrize("refused", [None, "waker", "scheduler"])
def test_a_scheduler_leaves_neither_the_thread_nor_its_descriptor(refused, monkeypatch):
    start_thread = threading.Thread.start

    def start_unless_refused(thread):
        if thread.name == f"leaselib-{refused}":
            raise RuntimeError("can't start new thread")
        start_thread(thread)

    monkeypatch.setattr(threading.Thread, "start", start_unless_refused)
    descriptors_before = psutil.Process().num_fds()
    scheduler = Scheduler("memory://", handle_sigterm=False)
    if refused:
        with pytest.raises(RuntimeError, match="can't start new thread"):
            scheduler.start()
    else:
        scheduler.start()
        assert thread_names("waker") == ["leaselib-waker"]
        scheduler.stop()
    until(lambda: not thread_names("waker"))
    assert psutil.Process().num_fds() <= descriptors_before


def test_a_lack_of_descriptors_is_reported_like_a_lack_of_threads(monkeypatch):
    def refuse(clock_id):
        raise OSError(errno.EMFILE, "Too many open files")

    monkeypatch.setattr(os, "timerfd_create", refuse)
    with pytest.raises(RuntimeError, match="Too many open files"):
        waits.Waker().start(threads.spawn)


def test_file_that_takes_over_the_descriptor_is_neither_written_nor_closed(waker, tmp_path):
    with (tmp_path / "orders").open("wb", buffering=0) as file:
        descriptor = os.dup2(file.fileno(), waker._timer)
    waker.stop()
    until(lambda: not thread_names("waker"))
    os.write(descriptor, b"order")
    os.close(descriptor)
    assert (tmp_path / "orders").read_bytes() == b"order"


@pytest.mark.usefixtures("waker")
def test_held_lock_does_not_keep_other_waits_from_ending(monkeypatch):
    stalled, other, results = waits.Condition(), waits.Condition(), []
    for condition in (stalled, other):
        threads.spawn("test", partial(wait_for_an_hour, condition, results))
        until(lambda condition=condition: condition._waiters)
    with stalled:
        in_two_hours_ns = clock.SYSTEM.boot_ns() + 7200 * 10**9
        monkeypatch.setattr(clock.SYSTEM, "boot_ns", lambda: in_two_hours_ns)
        until(lambda: results == [True])
    until(lambda: results == [True, True])
