"""Each operation's answer is lost once, after the store did the work: under a whole scheduler, not a bare store.

Two instances in the test's process share a store. The first reaches a server through a proxy that knows operations by
what their requests hold (the script's digest or text, the function's name); a file's answer is lost on its way out of
the store object. Used by the test's thread; `rewrite` is called by the proxy's.
"""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Any

import leaselib
from leaselib._model.records import ClaimRequest
from leaselib._model.requests import Finish, Heartbeat, Release
from tests.support.proxy import Proxy
from tests.support.waiting import until
from tests.system.cluster import Recorder, due_in, tap

KINDS = {"claim": ClaimRequest, "heartbeat": Heartbeat, "finish": Finish, "release": Release}
OPERATIONS = tuple(KINDS)
LEASE_S, BEAT_S = 3.0, 0.4
"""Long enough that no takeover can pass for the answer to a lost one."""


def signs_of(store: str, operation: str) -> tuple[bytes, ...]:
    """What a request of that operation holds, and no other."""
    if store == "postgres":
        return (f'["{KINDS[operation].__name__}",'.encode(),)
    return (f'["{operation}",'.encode(),)


@dataclass
class Loser:
    """Counts the requests of an operation; the answer to the first is to be lost.

    sent: how many there were.
    look: reads the store's runs, by another way.
    between: what the store had when the operation was sent for the second time, before that got through: whether the
        first was carried out, though nobody learnt of it.
    """

    look: Callable[[], list[leaselib.Run]]
    sent: int = 0
    between: list[leaselib.Run] = field(default_factory=list)
    lock: threading.Lock = field(default_factory=threading.Lock)

    def first(self) -> bool:
        """One more request; whether it is the first."""
        with self.lock:
            self.sent += 1
            number = self.sent
        if number == 2:
            self.between = self.look()
        return number == 1

    def behind(self, proxy: Proxy, signs: tuple[bytes, ...]) -> Callable[[bytes], bytes]:
        """What the proxy does with requests; see Direction.rewrite."""

        def rewrite(data: bytes) -> bytes:
            if any(sign in data for sign in signs) and self.first():
                proxy.drop_answer()
            return data

        return rewrite

    def inside(self, store: leaselib.Store, operation: str) -> None:
        """The same for a store without a server."""
        kind = KINDS[operation]

        def forget(call: Any, carry: Callable[[], Any]) -> Any:
            first, answer = type(call) is kind and self.first(), carry()
            return leaselib.StoreError("the answer was lost", transient=True) if first else answer

        tap(store, forget)


@dataclass
class Told:
    """What became of a run whose operation's answer was lost."""

    sent: int
    starts: list[tuple[int, str]]
    """Attempt and token of each handler start, in order."""
    reasons: list[str]
    lost: int
    troubles: int
    """How often the first instance had trouble with its store: the lost answer, and nothing else."""
    between: list[leaselib.Run]
    """See Loser."""
    run: leaselib.Run

    def carried_out(self, operation: str) -> bool:
        """Whether the store had done what was asked when it was asked again."""
        if len(self.between) != 1:
            return False
        run = self.between[0]
        renewed_s = (run.lease_end - run.started_at).total_seconds() - LEASE_S
        return {
            "claim": run.attempt == 1 and run.status == "running",
            "heartbeat": renewed_s >= BEAT_S / 2,
            "finish": run.status == "success",
            "release": run.handovers == 1,
        }[operation]


@contextlib.contextmanager
def lossy(store: str, url: str, port: int | None, operation: str, loser: Loser) -> Iterator[leaselib.Store]:
    """The way of the first instance to that place, on which the first answer to the operation is lost."""
    if port is None:
        with contextlib.closing(leaselib.open_store(url)) as found:
            loser.inside(found, operation)
            yield found
        return
    with Proxy(("127.0.0.1", port)) as proxy:
        proxy.requests.rewrite = loser.behind(proxy, signs_of(store, operation))
        with contextlib.closing(leaselib.open_store(url.replace(f":{port}/", f":{proxy.port}/"))) as found:
            yield found


def lose_answer(store: str, url: str, port: int | None, operation: str) -> Told:
    """One run of one job, in which the first answer to that operation is lost.

    Args:
        store: one of `drive.STORES`.
        url: a place of its own. The second instance, which joins in for a hand-over, reaches it undisturbed.
        port: the server's, if there is one.
        operation: one of OPERATIONS.
    """
    with contextlib.closing(leaselib.open_store(url)) as reader:
        loser = Loser(lambda: reader.runs(operation))
        with lossy(store, url, port, operation, loser) as far:
            return _one_run(url, far, operation, loser)


def _one_run(near: str, far: leaselib.Store, operation: str, loser: Loser) -> Told:
    starts: list[tuple[int, str]] = []
    reasons: list[str] = []
    started = threading.Event()
    seconds = {"heartbeat": 3 * BEAT_S, "release": 60.0}.get(operation, 0.0)

    def handler(ctx: leaselib.RunContext) -> None:
        starts.append((ctx.attempt, ctx.token))
        reasons.append(ctx.reason)
        started.set()
        ctx.sleep(seconds if ctx.attempt == 1 else 0.0)

    def instance(url: str | leaselib.Store) -> tuple[leaselib.Scheduler, Recorder]:
        scheduler = leaselib.Scheduler(url, lease=LEASE_S, heartbeat=BEAT_S, jitter=0, catch_up=0)
        scheduler.add(handler, leaselib.Every(every_ms / 1000), name=operation)
        return scheduler, Recorder(scheduler)

    every_ms = due_in(0.8)
    first, told = instance(far)
    first.start()
    second, told_second = instance(near)
    try:
        assert started.wait(8), f"no handler started; {told.events('store_error')}"
        if operation == "release":
            second.start()
            until(lambda: second.health().backups_held, "the second instance backs the run up")
            assert first.stop(), "a handler outlived stop()"
            told_second.wait("success", 8)
        else:
            told.wait("success", 8)
            _quiet(lambda: loser.sent)
    finally:
        first.stop()
        second.stop()
    runs = loser.look()
    assert len(runs) == 1, f"one slot was due, the store has {runs}"
    lost = len(told.events("lost")) + len(told_second.events("lost"))
    return Told(loser.sent, starts, reasons, lost, len(told.events("store_error")), loser.between, runs[0])


def _quiet(count: Callable[[], int], for_s: float = 2 * BEAT_S) -> None:
    """Waits until nothing was counted for that long: whatever was under way has come."""
    seen, since = count(), time.monotonic()
    while time.monotonic() - since < for_s:
        time.sleep(0.05)
        if count() != seen:
            seen, since = count(), time.monotonic()
