"""Run the writers and the instances, and compare the database with what they have listed."""

import os
import resource
import sqlite3
import subprocess
import sys
import time
from collections import Counter
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass, field
from pathlib import Path

from leaselib import StoreError, open_store
from tests.support.programs import PROJECT_ROOT
from tests.support.waiting import until
from tests.system.shared_sqlite import program

SYSTEM_SQLITE = str(next(Path("/usr/lib").glob("*/libsqlite3.so.0"), ""))
"""The stress prefers this library. The newer one of some Python builds survives the stress without leaselib's help."""
WRITERS = INSTANCES = 3
PAUSE_S = 0.03
MAX_STALL_S = 15
"""The history may stand still for this long, which allows for a busy machine. A run is due five times a second."""


@dataclass
class Report:
    """The figures of one stress run, and a sentence for each promise that it broke."""

    figures: dict = field(default_factory=dict)
    problems: list = field(default_factory=list)

    def expect_none(self, found, what):
        self.figures[what] = len(found)
        if found:
            self.problems.append(f"{len(found)} {what}, such as {min(found)}")


def listed(folder, kind):
    return [line for path in folder.glob(f"{kind}.*") for line in path.read_text().splitlines()]


def successful_slots(folder, limit):
    """Return the latest slots that another process finds in the history, or none if it cannot read the store."""
    with suppress(StoreError), closing(open_store(f"sqlite:///{folder / program.DATABASE}")) as store:
        return {run.slot.isoformat() for run in store.runs("tick", limit=limit) if run.status == "success"}
    return set()


def query(folder, statement):
    try:
        with closing(sqlite3.connect(folder / program.DATABASE, timeout=30)) as db:
            return [value for (value,) in db.execute(statement)]
    except sqlite3.Error as error:
        return [repr(error)]


def longest_stall(folder, seconds):
    """Watch the history, and return the longest time without a new run. Give up once that is too long."""
    grown = began = time.monotonic()
    latest, longest = "", 0
    while time.monotonic() < began + seconds and longest <= MAX_STALL_S:
        time.sleep(1)
        longest = max(longest, time.monotonic() - grown)
        if (slot := max(successful_slots(folder, 5), default="")) > latest:
            latest, grown = slot, time.monotonic()
    return longest


def children_cpu_s():
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def stress(folder, seconds, package=PROJECT_ROOT, pause_s=PAUSE_S, side_files=False):
    """Run the stress test in an empty folder, with the `leaselib` package that is in the folder `package`."""
    assert query(folder, "CREATE TABLE orders (id TEXT PRIMARY KEY, details BLOB)") == []
    cpu_before_s = children_cpu_s()
    with ExitStack() as stack:
        log = stack.enter_context((folder / "log").open("w"))

        def launch(*arguments):
            command = [sys.executable, program.__file__, *arguments]
            environment = {**os.environ, "PYTHONPATH": str(package), "LD_PRELOAD": SYSTEM_SQLITE}
            process = stack.enter_context(subprocess.Popen(command, cwd=folder, env=environment, stderr=log))
            stack.callback(process.kill)
            return process

        processes = [launch("instance", *(["-wal", "-shm"] if side_files else [])) for _ in range(INSTANCES)]
        until(lambda: listed(folder, "ticks"), "the first run", 60)
        processes += [launch("writer", str(pause_s)) for _ in range(WRITERS)]
        stall_s = longest_stall(folder, seconds)
        (folder / "stop").touch()
        statuses = [process.wait(60) for process in processes]

    orders, ticks = listed(folder, "orders"), listed(folder, "ticks")
    integrity = query(folder, "PRAGMA integrity_check")
    report = Report(
        {
            "SQLite": SYSTEM_SQLITE or sqlite3.sqlite_version,
            "CPU seconds": round(children_cpu_s() - cpu_before_s),
            "committed rows": len(orders),
            "runs": len(ticks),
            "copies": len(listed(folder, "copies")),
            "instances that copied": len(list(folder.glob("copies.*"))),
            "longest time without a new run": f"{stall_s:.1f} s",
            "integrity check": integrity[0],
        }
    )
    report.expect_none(set(orders) - set(query(folder, "SELECT id FROM orders")), "missing rows")
    report.expect_none(set(ticks) - successful_slots(folder, len(ticks) + 1), "runs missing from the history")
    report.expect_none([slot for slot, calls in Counter(ticks).items() if calls > 1], "repeated runs")
    report.expect_none(listed(folder, "errors"), "errors in the application")
    report.expect_none([status for status in statuses if status], "failed processes")
    if integrity != ["ok"]:
        report.problems.append(f"The integrity check failed: {integrity[0]}")
    if stall_s > MAX_STALL_S:
        report.problems.append("The history stopped growing.")
    if not (orders and report.figures["copies"]):
        report.problems.append("No row was written, or no copy was made.")
    return report
