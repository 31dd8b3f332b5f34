"""Apply planned faults to a cluster of processes, log them in the journal, and undo them.

Faults always begin and end in the planned order. A slow step, such as a server restart, delays all later steps.
"""

import functools
import heapq
import itertools
import json
import math
import os
import signal
import sqlite3
import struct
import sys
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from tests.support.clocks.clock_shim import SteppedClock
from tests.support.cluster import Cluster, Instance
from tests.support.servers.proxy import Direction, Proxy
from tests.system.chaos.plan import PROCESS_FAULTS, STORE_TARGET, Fault

PROGRAM = Path(__file__).with_name("program.py")
EXIT_TIMEOUT_S = 4 + 4.0
"""The time to exit after SIGTERM: the stop timeout, plus a request timeout and an allowance for load."""
STARTUP_TIMEOUT_S = 20.0
LOCK_TIMEOUT_S = 0.5
"""How long to wait for SQLite's write lock."""
NEVER = 1 << 62


class Member:
    """A position in the cluster, with its proxies by their server's port, its clock and its current process."""

    def __init__(self, number: int, proxies: Mapping[int, Proxy], clock: SteppedClock | None, url: str) -> None:
        self.number = number
        self.proxies = proxies
        self.clock = clock
        self.url = url
        self.instance: Instance | None = None

    @property
    def process(self) -> Instance:
        assert self.instance is not None
        return self.instance


class FaultInjector:
    """Inject faults. Each fault method returns a function that undoes the fault.

    Args:
        cluster: The cluster in which processes are started.
        members: The instances, not yet started.
        jobs: The jobs of each instance. The last one is used for manual runs.
        server: The store's server, or None for SQLite.

    Attributes:
        clock: With SQLite, the clock that the store and all instances share.
    """

    def __init__(
        self, cluster: Cluster, members: list[Member], jobs: list[Mapping[str, Any]], server: Any | None
    ) -> None:
        self.cluster = cluster
        self.members = members
        self.jobs = jobs
        self.server = server
        self.clock = members[0].clock if server is None else None
        self._journal = os.open(cluster.journal.path, os.O_WRONLY | os.O_APPEND)
        self._undo: list[tuple[float, int, Callable[[], None]]] = []  # A heap ordered by planned time.
        self._order = itertools.count()
        self._origin = 0.0  # The monotonic time that corresponds to 0 in the plan.

    def close(self) -> None:
        os.close(self._journal)

    def log_fault(self, kind: str, **fields: Any) -> None:
        """Write a `fault` fact to the journal."""
        line = {"t": time.monotonic(), "fact": "fault", "pid": 0, "kind": kind, **fields}
        os.write(self._journal, json.dumps(line).encode() + b"\n")

    def boot(self) -> None:
        """Start all instances and wait for their schedulers."""
        for member in self.members:
            self._spawn(member)
        for member in self.members:
            self._wait_until_up(member)

    def inject_all(self, faults: list[Fault]) -> float:
        """Inject and undo all faults. Return the monotonic time at which the cluster was healthy again."""
        self._origin = time.monotonic()
        for fault in faults:
            self._undo_until(fault.at_s)
            undo = self._at(fault.at_s, functools.partial(self._begin, fault))
            heapq.heappush(self._undo, (fault.at_s + fault.seconds, next(self._order), undo))
        self._undo_until(math.inf)
        for member in self.members:
            for proxy in member.proxies.values():
                _heal(proxy)
            self._wait_until_up(member)
        if self.clock is not None:  # Move past the slots that ran while the clock was ahead.
            self._step(self.clock, (self.clock.furthest_ms - self.clock.step_ms) / 1000)
        self.log_fault("healed")
        return time.monotonic()

    def _undo_until(self, at_s: float) -> None:
        while self._undo and self._undo[0][0] <= at_s:
            end_s, _, undo = heapq.heappop(self._undo)
            self._at(end_s, undo)

    def _at[T](self, at_s: float, action: Callable[[], T]) -> T:
        """Call `action` at a planned time. The plan's clock stops while it runs."""
        self.cluster.wait_until(self._origin + at_s)
        done = action()
        self._origin = max(self._origin, time.monotonic() - at_s)
        return done

    def _spawn(self, member: Member) -> None:
        env = {} if member.clock is None else member.clock.environment
        conf = self.cluster.make_config(self.jobs, {"max_workers": 12}, then="forever", url=member.url)
        member.instance = self.cluster.run(
            [sys.executable, str(PROGRAM)], conf, {**env, **self._zone_environment(member)}
        )

    def _zone_environment(self, member: Member) -> dict[str, str]:
        """Write time zone data in which the test zone is one second ahead for every other instance."""
        folder = self.cluster.folder / f"zones-{member.number}"
        folder.mkdir(exist_ok=True)
        (folder / "Chaos").write_bytes(struct.pack(">4s32x3l2x4s", b"TZif", 1, 4, member.number % 2, b"CHA"))
        return {"PYTHONTZPATH": str(folder)}

    def release_hung_handlers(self, member: Member) -> None:
        """Let handlers that ignore their abort signal return, so that they do not delay a shutdown."""
        member.process.call("go", name="hanging")

    def _wait_until_up(self, member: Member) -> None:
        process = member.process
        end = time.monotonic() + STARTUP_TIMEOUT_S
        while not self.cluster.facts("up", pid=process.pid):
            assert process.alive(), f"instance {member.number} exited during startup; {self.cluster.output()}"
            assert time.monotonic() < end, f"instance {member.number} is not up within {STARTUP_TIMEOUT_S} s"
            time.sleep(0.1)

    def _begin(self, fault: Fault) -> Callable[[], None]:
        if fault.target == STORE_TARGET:
            self.log_fault(fault.kind, seconds=fault.seconds)
            return {
                "server-kill": self._server_kill,
                "server-freeze": self._server_freeze,
                "migration": self._migrate,
                "failover": self._fail_over,
                "file-lock": self._lock,
            }[fault.kind]()
        member = self.members[fault.target]
        details = {"target": fault.target, "seconds": fault.seconds, "amount": fault.amount, "way": fault.direction}
        self.log_fault(fault.kind, victim=member.process.pid, **details)
        if fault.kind in PROCESS_FAULTS:
            return {
                "kill": self._kill,
                "kill-during-manual-run": self._kill_during_manual_run,
                "freeze": self._freeze,
                "terminate": self._terminate,
            }[fault.kind](member)
        if fault.kind == "clock":
            assert member.clock is not None
            self._step(member.clock, fault.amount)
            return lambda: None  # Clock steps are not undone.
        assert self.server is not None
        return _network(member.proxies[self.server.port], fault)

    def _step(self, clock: SteppedClock, seconds: float) -> None:
        if clock is self.clock:  # Log before and after, so that the unstable period contains the step.
            self.log_fault("store-clock", amount=seconds)
        clock.step(seconds)
        if clock is self.clock:
            self.log_fault("store-clock", amount=0)

    def _kill(self, member: Member) -> Callable[[], None]:
        member.process.kill()
        return lambda: self._spawn(member)

    def _kill_during_manual_run(self, member: Member) -> Callable[[], None]:
        """Start a manual run, which no other instance knows about, and kill its process."""
        self._wait_until_up(member)
        self.log_fault("manual run", outcome=member.process.call("run-now", name=self.jobs[-1]["name"]))
        return self._kill(member)

    def _freeze(self, member: Member) -> Callable[[], None]:
        # The process may be inside a SQLite transaction, in which case it blocks the others.
        process = member.process
        process.popen.send_signal(signal.SIGSTOP)
        return lambda: process.popen.send_signal(signal.SIGCONT)

    def _terminate(self, member: Member) -> Callable[[], None]:
        self._wait_until_up(member)
        process = member.process
        self.release_hung_handlers(member)
        process.terminate()

        def restart() -> None:
            process.wait_exit(EXIT_TIMEOUT_S)
            self._spawn(member)

        return restart

    def _server_kill(self) -> Callable[[], None]:
        assert self.server is not None
        self.server.kill()
        started: Callable[[], None] = self.server.start
        return started

    def _server_freeze(self) -> Callable[[], None]:
        assert self.server is not None
        self.server.freeze()
        thaw: Callable[[], None] = self.server.thaw
        return thaw

    def _migrate(self) -> Callable[[], None]:
        assert self.server is not None
        self.server.begin_migration()
        finish: Callable[[], None] = self.server.finish_migration
        return finish

    def _fail_over(self) -> Callable[[], None]:
        assert self.server is not None
        self.server.fail_over()
        return lambda: None

    def _lock(self) -> Callable[[], None]:
        assert self.cluster.file is not None
        file = Path(self.cluster.file)
        database = sqlite3.connect(file, timeout=LOCK_TIMEOUT_S, isolation_level=None)
        try:
            database.execute("BEGIN IMMEDIATE")
        except sqlite3.OperationalError:
            # A frozen instance already holds the lock, which has the same effect.
            database.close()
            self.log_fault("file-lock already held")
            return lambda: None

        def unlock() -> None:
            database.execute("ROLLBACK")
            database.close()

        return unlock


def _directions(proxy: Proxy, fault: Fault) -> list[Direction]:
    directions = {"requests": [proxy.requests], "responses": [proxy.answers], "both": [proxy.requests, proxy.answers]}
    return directions[fault.direction]


def _network(proxy: Proxy, fault: Fault) -> Callable[[], None]:
    """Begin a network fault and return a function that ends it."""
    if fault.kind == "cut":
        proxy.refuse()
        return lambda: proxy.refuse(False)
    if fault.kind == "drop-responses":
        return _drop_responses(proxy, int(fault.amount))
    directions = _directions(proxy, fault)
    for direction in directions:
        if fault.kind == "delay":
            direction.delay = fault.amount
        elif fault.kind == "cut-midway":
            direction.cut_after(int(fault.amount))
        else:
            direction.hold()

    def end() -> None:
        if fault.kind == "blackhole" and fault.amount:
            proxy.reset_all()
        for direction in directions:
            direction.delay = 0.0
            direction.go_on()

    return end


def _drop_responses(proxy: Proxy, count: int) -> Callable[[], None]:
    """Drop the responses to the next `count` requests."""
    left = count

    def mark(data: bytes) -> bytes:
        nonlocal left
        if left > 0:
            left -= 1
            proxy.drop_answer()
        return data

    proxy.requests.rewrite = mark

    def end() -> None:
        proxy.requests.rewrite = None

    return end


def _heal(proxy: Proxy) -> None:
    """Cancel all active and pending network faults."""
    proxy.requests.rewrite = None
    for direction in (proxy.requests, proxy.answers):
        direction.delay = 0.0
        direction.cut_after(NEVER)
        direction.cut_at_piece(NEVER)
        direction.go_on()
    proxy.refuse(False)
