"""Locking, crashes and stop signals, which depend on the operating system."""

import queue
from contextlib import ExitStack, closing
from datetime import UTC, datetime

import pytest

from leaselib import Every, Scheduler, SQLiteStore, StoreError
from tests.smoke.programs import INTERRUPT, expect_line, running
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.slow]

CLAIMANT = """
import sys, uuid
from datetime import datetime
from leaselib import open_store

store = open_store(sys.argv[1])
print("ready")
slot = datetime.fromisoformat(input())
for number in range(50):
    if store.claim(f"job-{number}", slot, uuid.uuid4().hex, "runner", timeout=30).outcome == "won":
        print(number)
"""


def test_processes_create_a_store_together_and_win_each_slot_once(url, opened):
    with ExitStack() as stack:
        processes = [stack.enter_context(running(CLAIMANT, url)) for _ in range(3)]
        for process in processes:
            expect_line(process, "ready")
        slot = datetime.now(UTC).replace(microsecond=0)
        for process in processes:
            print(slot.isoformat(), file=process.stdin, flush=True)
        outputs = [process.communicate(timeout=60) for process in processes]
    assert [process.returncode for process in processes] == [0, 0, 0], outputs
    assert sorted(int(line) for won, _ in outputs for line in won.split()) == list(range(50))
    assert len(opened.jobs()) == 50


LOCK_HOLDER = """
import sqlite3, sys

db = sqlite3.connect(sys.argv[1], isolation_level=None)
db.execute("BEGIN IMMEDIATE")
print("locked")
input()
"""


def test_write_lock_of_another_process_ends_when_it_is_killed(tmp_path):
    with closing(SQLiteStore(tmp_path / "jobs.db")) as store:
        slot = store.now()
        assert store.claim("first", slot, "token-1", "runner").outcome == "won"
        with running(LOCK_HOLDER, store.path) as holder:
            expect_line(holder, "locked")
            with pytest.raises(StoreError) as raised:
                store.claim("second", slot, "token-2", "runner", timeout=0.3)
            assert raised.value.transient
            assert store.get("first", slot).status == "running"
        assert store.claim("second", slot, "token-2", "runner", timeout=20).outcome == "won"


INSTANCE = (
    INTERRUPT
    + """
import time
from leaselib import Scheduler

scheduler = Scheduler(sys.argv[1], lease=float(sys.argv[2]), catch_up=0, jitter=0)

@scheduler.every(days=36500, run_on_start=True)
def work(ctx):
    ctx.checkpoint("half", flush=True)
    print("started")
    if sys.argv[3]:
        interrupt(sys.argv[3])
    ctx.sleep(100)

exec(sys.argv[4])
"""
)
RUN_FOREVER = "scheduler.run_forever()"
OWN_LOOP = "scheduler.start()\nwhile True: time.sleep(0.1)"


@pytest.mark.parametrize("key", ["Ctrl-C", "Ctrl-Break"])
@pytest.mark.parametrize("main", [RUN_FOREVER, OWN_LOOP], ids=["run_forever", "start"])
def test_stop_signal_hands_the_run_over(tmp_path, main, key):
    with running(INSTANCE, f"sqlite:///{tmp_path}/jobs.db", 60, key, main) as instance:
        errors = instance.communicate(timeout=60)[1]
    assert (instance.returncode == 0) == (main == RUN_FOREVER), errors
    with closing(SQLiteStore(tmp_path / "jobs.db")) as store:
        (run,) = store.runs("work")
    assert run.released, errors


def test_run_of_a_killed_process_is_taken_over(url, opened):
    with running(INSTANCE, url, 2, "", RUN_FOREVER) as instance:
        expect_line(instance, "started")
    attempts = queue.Queue()
    backup = Scheduler(opened, lease=2, catch_up=0)
    backup.add(lambda ctx: attempts.put((ctx.reason, ctx.resume)), Every(days=36500), name="work")
    with backup:
        assert attempts.get(timeout=30) == ("takeover", "half")
        until(lambda: [run.status for run in opened.runs("work")] == ["success"], "the recorded success")
