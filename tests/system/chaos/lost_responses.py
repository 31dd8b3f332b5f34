"""Drop the first response to one kind of request after the store has executed it, under a real scheduler.

For a server, a proxy recognizes the request by its bytes. For SQLite, a wrapper around the connection drops it.
"""

import contextlib
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Any

import leaselib
from leaselib._leases.records import ClaimRequest
from leaselib._leases.requests import Finish, Heartbeat, Release
from tests.support.cluster import Recorder, due_in, intercept_requests
from tests.support.servers.proxy import Proxy
from tests.support.waiting import until

KINDS = {"claim": ClaimRequest, "heartbeat": Heartbeat, "finish": Finish, "release": Release}
OPERATIONS = tuple(KINDS)
# The lease is long enough that a takeover cannot be mistaken for a retry.
LEASE_S = 3.0
HEARTBEAT_S = 0.4


def job_name(operation: str) -> str:
    """Return a name that differs from the operation's, so that other requests do not contain its markers."""
    return f"lost-{operation}"


def request_markers(store: str, operation: str) -> tuple[bytes, ...]:
    """Return byte strings that occur only in requests of this operation."""
    if store == "postgres":
        return (f'["{KINDS[operation].__name__}",'.encode(),)
    return (f'["{operation}",'.encode(),)


@dataclass
class ResponseDropper:
    """Count the requests of one operation and drop the response to the first.

    Attributes:
        read_runs: Reads the runs over an undisturbed connection.
        runs_before_retry: The stored runs just before the second request was delivered.
    """

    read_runs: Callable[[], list[leaselib.Run]]
    sent: int = 0
    runs_before_retry: list[leaselib.Run] = field(default_factory=list)
    lock: threading.Lock = field(default_factory=threading.Lock)

    def count_request(self) -> bool:
        """Count a request and return whether it is the first."""
        with self.lock:
            self.sent += 1
            number = self.sent
        if number == 2:
            self.runs_before_retry = self.read_runs()
        return number == 1

    def proxy_hook(self, proxy: Proxy, markers: tuple[bytes, ...]) -> Callable[[bytes], bytes]:
        """Return a function for the proxy's `rewrite` hook."""

        def rewrite(data: bytes) -> bytes:
            if any(marker in data for marker in markers) and self.count_request():
                proxy.drop_answer_to_this_request()
            return data

        return rewrite

    def wrap_store(self, store: leaselib.Store, operation: str) -> None:
        """Drop the response inside a store that has no server."""
        kind = KINDS[operation]

        def drop_first(request: Any, execute: Callable[[], Any]) -> Any:
            first = type(request) is kind and self.count_request()
            response = execute()
            return leaselib.StoreError("the response was lost", transient=True) if first else response

        intercept_requests(store, drop_first)


@dataclass
class Outcome:
    """What happened to the run. `starts` holds the attempt number and token of each handler start."""

    sent: int
    starts: list[tuple[int, str]]
    reasons: list[str]
    lost: int
    store_errors: int
    runs_before_retry: list[leaselib.Run]
    run: leaselib.Run

    def was_executed(self, operation: str) -> bool:
        """Return whether the store had executed the first request before the retry arrived."""
        if len(self.runs_before_retry) != 1:
            return False
        run = self.runs_before_retry[0]
        renewed_s = (run.lease_end - run.started_at).total_seconds() - LEASE_S
        return {
            "claim": run.attempt == 1 and run.status == "running",
            "heartbeat": renewed_s >= HEARTBEAT_S / 2,
            "finish": run.status == "success",
            "release": run.handovers == 1,
        }[operation]


@contextlib.contextmanager
def lossy_store(
    store: str, url: str, port: int | None, operation: str, dropper: ResponseDropper
) -> Iterator[leaselib.Store]:
    """Yield a store that loses the first response to the operation."""
    if port is None:
        with contextlib.closing(leaselib.open_store(url)) as found:
            dropper.wrap_store(found, operation)
            yield found
        return
    with Proxy(("127.0.0.1", port)) as proxy:
        proxy.requests.rewrite = dropper.proxy_hook(proxy, request_markers(store, operation))
        with contextlib.closing(leaselib.open_store(url.replace(f":{port}/", f":{proxy.port}/"))) as found:
            yield found


def run_with_lost_response(store: str, url: str, port: int | None, operation: str) -> Outcome:
    """Execute one run while the first response to `operation` is lost. `port` is None for SQLite."""
    with contextlib.closing(leaselib.open_store(url)) as reader:
        dropper = ResponseDropper(lambda: reader.runs(job_name(operation)))
        with lossy_store(store, url, port, operation, dropper) as faulty_store:
            return _one_run(url, faulty_store, operation, dropper)


def _one_run(direct_url: str, faulty_store: leaselib.Store, operation: str, dropper: ResponseDropper) -> Outcome:
    starts: list[tuple[int, str]] = []
    reasons: list[str] = []
    started = threading.Event()
    seconds = {"heartbeat": 3 * HEARTBEAT_S, "release": 60.0}.get(operation, 0.0)

    def handler(ctx: leaselib.RunContext) -> None:
        starts.append((ctx.attempt, ctx.token))
        reasons.append(ctx.reason)
        started.set()
        ctx.sleep(seconds if ctx.attempt == 1 else 0.0)

    def instance(url: str | leaselib.Store) -> tuple[leaselib.Scheduler, Recorder]:
        scheduler = leaselib.Scheduler(url, lease=LEASE_S, heartbeat=HEARTBEAT_S, jitter=0, catch_up=0)
        scheduler.add(handler, leaselib.Every(every_ms / 1000), name=job_name(operation))
        return scheduler, Recorder(scheduler)

    every_ms = due_in(0.8)
    first, first_events = instance(faulty_store)
    first.start()
    second, second_events = instance(direct_url)
    try:
        assert started.wait(8), f"no handler started; {first_events.events('store_error')}"
        if operation == "release":
            second.start()
            until(lambda: second.health().backups_held, "the second instance backs the run up")
            assert first.stop(), "a handler outlived stop()"
            second_events.wait("success", 8)
        else:
            first_events.wait("success", 8)
            _wait_until_unchanged(lambda: dropper.sent)
    finally:
        first.stop()
        second.stop()
    runs = dropper.read_runs()
    assert len(runs) == 1, f"one slot was due, the store has {runs}"
    lost = len(first_events.events("lost")) + len(second_events.events("lost"))
    return Outcome(
        sent=dropper.sent,
        starts=starts,
        reasons=reasons,
        lost=lost,
        store_errors=len(first_events.events("store_error")),
        runs_before_retry=dropper.runs_before_retry,
        run=runs[0],
    )


def _wait_until_unchanged(count: Callable[[], int], for_s: float = 2 * HEARTBEAT_S) -> None:
    """Wait until the count has not changed for `for_s` seconds."""
    seen = count()
    since = time.monotonic()
    while time.monotonic() - since < for_s:
        time.sleep(0.05)
        if count() != seen:
            seen = count()
            since = time.monotonic()
