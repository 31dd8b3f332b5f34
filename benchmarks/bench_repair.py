"""Measure how long `leaselib rerun --lost --follow` takes for the lost slots of a trivial job.

python benchmarks/bench_repair.py [SLOTS]
"""

from __future__ import annotations

import subprocess
import sys
import time
from datetime import timedelta

from common import STORES, claim, markdown_table, number, store_url

from leaselib import Every, Scheduler, Store
from leaselib._model.metadata import MAX_SKIP_COUNT, LostSlots
from leaselib._model.requests import Finish, UpdateJobMetadata
from leaselib._util.clock import from_ms, to_ms

SCHEDULE = Every(seconds=1)


def time_bare_runs(store: Store, count: int) -> float:
    """Return the seconds that the store needs to claim and finish this many runs, one request at a time."""
    first_ms = to_ms(store.now()) - count
    began = time.perf_counter()
    for slot_ms in range(first_ms, first_ms + count):
        store.send_request(claim("baseline", slot_ms, "token"))
        store.send_request(Finish("baseline", slot_ms, "token", "success", None, None))
    return time.perf_counter() - began


def measure(kind: str, count: int) -> list[str]:
    reruns, own = [], set()
    with store_url(kind) as url, Scheduler(url) as scheduler:
        store = scheduler.store
        baseline = time_bare_runs(store, count)
        first_ms = SCHEDULE.latest_ms(to_ms(store.now() - timedelta(seconds=count + 60)))
        slots_ms = range(first_ms, first_ms + 1000 * count, 1000)
        lost = LostSlots(first_ms, slots_ms[-1], "missed", min(count, MAX_SKIP_COUNT), SCHEDULE.describe())
        store.send_request(UpdateJobMetadata.of("job", {"lost": [lost.to_json()], "lost_at": slots_ms[-1]}))
        scheduler.add(
            lambda ctx: (reruns.append if ctx.reason == "manual" else own.add)(ctx.slot), SCHEDULE, name="job"
        )
        began = store.now()
        command = [sys.executable, "-m", "leaselib", "rerun", url, "--lost", "--follow", "--yes"]
        subprocess.run(command, check=True, stdout=sys.stderr)
        ended = store.now()
        time.sleep(1)  # The last slot may be waiting out its jitter.
    assert reruns == [from_ms(slot_ms) for slot_ms in slots_ms]
    due = {from_ms(slot_ms) for slot_ms in range(SCHEDULE.next_ms(to_ms(began)), to_ms(ended), 1000)}
    seconds = (ended - began).total_seconds()
    return [STORES[kind], number(seconds), f"{seconds / baseline:.1f}×", f"{len(due & own)} of {len(due)}"]


def repair_table(count: int = 2_000) -> str:
    """Compare the repair with as many bare claims and completions."""
    rows = [measure(kind, count) for kind in ("sqlite", "redis", "postgres")]
    return markdown_table(["Store", "Time (s)", "Relative", "The job's own slots that ran"], rows)


if __name__ == "__main__":
    print(repair_table(*map(int, sys.argv[1:])))
