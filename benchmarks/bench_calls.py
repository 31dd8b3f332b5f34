"""Compare single store calls with the baseline.

    python benchmarks/bench_calls.py [--pairs 2000] [sqlite] [redis] [postgres]

A store name starts a temporary server. The URL of an empty, disposable store also works. The two implementations
alternate call by call, and the output is the ratio of their median times.
"""

from __future__ import annotations

import argparse
import itertools
import secrets
import statistics
import time
from collections.abc import Callable
from datetime import timedelta

from baseline import BASELINES, Run
from common import claim, store_url, versions

from leaselib._model.requests import Finish
from leaselib._util.clock import to_ms
from leaselib.stores import Store, open_store

JOBS = 100
LEASE_S = 600
LATE_S = 1e5


def ratio(what: str, ours: Callable[[], object], theirs: Callable[[], object], pairs: int) -> None:
    """Alternate two calls and print their median times. The first tenth is a warm-up."""
    timings: list[tuple[float, float]] = []
    for _ in range(pairs + pairs // 10):
        began = time.perf_counter()
        ours()
        middle = time.perf_counter()
        theirs()
        timings.append((middle - began, time.perf_counter() - middle))
    one, other = (statistics.median(column) * 1e6 for column in zip(*timings[pairs // 10 :], strict=True))
    print(f"{what:<58} {one / other:5.2f}   ({one:.0f} : {other:.0f} us)", flush=True)


def compare(kind: str, url: str, pairs: int) -> None:
    """Compare each kind of call with the baseline, and a long history with a short one."""
    store = open_store(url)
    baseline = BASELINES[kind](url)
    start = store.now().replace(microsecond=0) - timedelta(hours=1)
    token = secrets.token_hex(16)
    numbers = itertools.count()

    def claim_run(number: int, claim_token: str) -> str:
        slot = start + timedelta(milliseconds=number)
        options = {"lease": LEASE_S, "overlap": "allow", "max_late": LATE_S}
        return store.claim(f"job{number % JOBS}", slot, claim_token, "runner", **options).outcome

    def win() -> None:
        assert claim_run(next(numbers), token) == "won"

    def heartbeat() -> None:
        number = next(numbers)
        assert store.heartbeat(f"job{number % JOBS}", start + timedelta(milliseconds=number), token, LEASE_S)

    def refused() -> None:
        assert claim_run(next(numbers), "another") == "running"

    slots = itertools.count()
    ratio("a claim that wins / a baseline one", win, lambda: baseline.execute([], [_run(next(slots), token)]), pairs)
    held = itertools.cycle([_run(slot, token) for slot in range(next(slots) - JOBS, next(slots) - 1)])
    numbers = itertools.count()
    ratio("a heartbeat / a baseline UPDATE", heartbeat, lambda: baseline.execute([next(held)], []), pairs)
    numbers = itertools.count()
    ratio("a claim that loses / a baseline UPDATE", refused, lambda: baseline.execute([next(held)], []), pairs)
    long = _job_with_history(store, "long", 10_000)
    short = _job_with_history(store, "short", 10)
    ratio("claim + finish with 10,000 ended runs / with 10 to 210", long, short, min(pairs, 200))
    store.close()


def _run(number: int, token: str) -> Run:
    return Run(f"job{number % JOBS}", number // JOBS, token)


def _job_with_history(store: Store, job: str, history: int) -> Callable[[], None]:
    """Create a job with `history` finished runs. Return a function that starts and finishes one more."""
    start = store.now().replace(microsecond=0) - timedelta(hours=1)
    first_ms = to_ms(start)
    connection = store.open_connection()
    for at in range(0, history, 50):  # Single requests would take minutes.
        slots = range(first_ms + at, first_ms + min(at + 50, history))
        calls = [call for slot in slots for call in (claim(job, slot, "t"), Finish(job, slot, "t", "success"))]
        assert connection.execute(calls, 60)[-1] is True
    connection.close()
    next_slots = (start + timedelta(milliseconds=number) for number in itertools.count(history))

    def claim_and_finish() -> None:
        slot = next(next_slots)
        assert store.claim(job, slot, "t", "runner", max_late=LATE_S, history_size=10**6).outcome == "won"
        assert store.finish(job, slot, "t", "success")

    return claim_and_finish


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("stores", nargs="*", default=["sqlite", "redis", "postgres"])
    parser.add_argument("--pairs", type=int, default=2000)
    options = parser.parse_args()
    for store in options.stores:
        kind = next(kind for kind in BASELINES if store.startswith(kind))
        with store_url(kind, store if "://" in store else None) as url:
            print(versions({kind: url}, *{"redis": ["redis"], "postgres": ["psycopg"]}.get(kind, [])))
            compare(kind, url, options.pairs)


if __name__ == "__main__":
    main()
