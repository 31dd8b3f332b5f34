"""Single calls of each store against the least that could do their work, as one would write it by hand.

    python benchmarks/bench_calls.py [--pairs 2000] [sqlite] [redis] [postgres]

Instead of a kind, the URL of an empty store that may be filled will do; for a kind, a server is started.
Both sides take turns, call by call, over one connection each; what is printed is the ratio of their medians.
"""

from __future__ import annotations

import argparse
import itertools
import secrets
import statistics
import time
from collections.abc import Callable
from datetime import timedelta

from bare import BARE, Run
from turns import claim, place, versions

from leaselib._model.requests import Finish
from leaselib._util.clock import to_ms
from leaselib.stores import Store, open_store

JOBS, LEASE_S, LATE_S = 100, 600, 1e5


def ratio(what: str, ours: Callable[[], object], theirs: Callable[[], object], pairs: int) -> None:
    """Prints the medians of two calls that take turns, and how they compare. The first tenth warms up."""
    taken: list[tuple[float, float]] = []
    for _ in range(pairs + pairs // 10):
        began = time.perf_counter()
        ours()
        middle = time.perf_counter()
        theirs()
        taken.append((middle - began, time.perf_counter() - middle))
    one, other = (statistics.median(column) * 1e6 for column in zip(*taken[pairs // 10 :], strict=True))
    print(f"{what:<58} {one / other:5.2f}   ({one:.0f} : {other:.0f} us)", flush=True)


def compare(kind: str, url: str, pairs: int) -> None:
    """The calls of a store against the least that could do their work, and claims with a long history behind them."""
    store, bare = open_store(url), BARE[kind](url)
    start = store.now().replace(microsecond=0) - timedelta(hours=1)
    token, numbers = secrets.token_hex(16), itertools.count()

    def ask(number: int, asker: str) -> str:
        slot = start + timedelta(milliseconds=number)
        options = {"lease": LEASE_S, "overlap": "allow", "max_late": LATE_S}
        return store.claim(f"job{number % JOBS}", slot, asker, "runner", **options).outcome

    def win() -> None:
        assert ask(next(numbers), token) == "won"

    def heartbeat() -> None:
        number = next(numbers)
        assert store.heartbeat(f"job{number % JOBS}", start + timedelta(milliseconds=number), token, LEASE_S)

    def refused() -> None:
        assert ask(next(numbers), "another") == "running"

    slots = itertools.count()
    ratio("a claim that wins / a bare one", win, lambda: bare.execute([], [_run(next(slots), token)]), pairs)
    held = itertools.cycle([_run(slot, token) for slot in range(next(slots) - JOBS, next(slots) - 1)])
    numbers = itertools.count()
    ratio("a heartbeat / a bare UPDATE", heartbeat, lambda: bare.execute([next(held)], []), pairs)
    numbers = itertools.count()
    ratio("a claim told `running`, of a backup / a bare UPDATE", refused, lambda: bare.execute([next(held)], []), pairs)
    long, short = _lives(store, "long", 10_000), _lives(store, "short", 10)
    ratio("claim + finish with 10,000 ended runs / with 10 to 210", long, short, min(pairs, 200))
    store.close()


def _run(number: int, token: str) -> Run:
    return Run(f"job{number % JOBS}", number // JOBS, token)


def _lives(store: Store, job: str, history: int) -> Callable[[], None]:
    """A job with so many ended runs. Each call starts and ends another."""
    start = store.now().replace(microsecond=0) - timedelta(hours=1)
    first_ms, line = to_ms(start), store.open_connection()
    for at in range(0, history, 50):  # many a trip: one by one it would take minutes
        slots = range(first_ms + at, first_ms + min(at + 50, history))
        calls = [call for slot in slots for call in (claim(job, slot, "t"), Finish(job, slot, "t", "success"))]
        assert line.execute(calls, 60)[-1] is True
    line.close()
    slots_to_come = (start + timedelta(milliseconds=number) for number in itertools.count(history))

    def life() -> None:
        slot = next(slots_to_come)
        assert store.claim(job, slot, "t", "runner", max_late=LATE_S, history_size=10**6).outcome == "won"
        assert store.finish(job, slot, "t", "success")

    return life


def main() -> None:
    """Prints versions and ratios."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("stores", nargs="*", default=["sqlite", "redis", "postgres"])
    parser.add_argument("--pairs", type=int, default=2000)
    options = parser.parse_args()
    for store in options.stores:
        kind = next(kind for kind in BARE if store.startswith(kind))
        with place(kind, store if "://" in store else None) as url:
            print(versions({kind: url}, *{"redis": ["redis"], "postgres": ["psycopg"]}.get(kind, [])))
            compare(kind, url, options.pairs)


if __name__ == "__main__":
    main()
