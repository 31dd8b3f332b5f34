"""A rolling deploy and its way back, in which people steer, beside instances of a version that knows nothing of that.

    python -m tests.chaos.rolling CHECKOUT

CHECKOUT is that version's. No test runs this, as a copy of the project needn't have its history.
"""

from __future__ import annotations

import sys
import tempfile
from pathlib import Path

from leaselib import Every
from tests.chaos import drive
from tests.system.cluster import Cluster, Instance, assert_started_once, wall_ms

JOBS = [
    {"name": "tick", "do": "quick", "every_ms": 500},
    {"name": "long", "do": "hold", "seconds": 60, "every_ms": 1000},
]
PROGRAM = """
import sys; sys.path.insert(0, sys.argv[1])
import instance_program, leaselib
assert not hasattr(leaselib.Store, "pause")
instance_program.main()
"""


def deploy(cluster: Cluster, checkout: Path, *, obeys: bool) -> None:
    """`obeys`: whether the rules are the server's, so that old instances are held up too."""

    def start_old() -> Instance:
        conf = cluster.configured([*JOBS], {"lease": 5}, then="forever")
        return cluster.run([sys.executable, "-c", PROGRAM, str(checkout)], conf, {})

    def ticks(instance: Instance, fact: str = "start", **match: str) -> int:
        since_ms = wall_ms()
        found = cluster.wait(fact, 30, count=3, pid=instance.pid, job="tick", slot=lambda ms: ms > since_ms, **match)
        return int(found["slot"])

    store, old = cluster.store, start_old()
    ticks(old)
    (new,) = cluster.boot(1, *JOBS, lease=5)
    store.pause("tick")
    store.reschedule("tick", Every(0.701))
    paused_ms, (run,) = wall_ms() + 1000, store.cancel("long")
    ticks(new, "event", reason="paused")
    ticks(old, "event", event="skip" if obeys else "success")
    started = {fact["pid"] for fact in cluster.facts("start", job="tick", slot=lambda ms: ms > paused_ms)}
    assert started == (set() if obeys else {old.pid})
    old.terminate()
    old.ended(20)
    cluster.until(lambda: store.get("long", run.slot).status == "failed", "the cancelled run has failed")
    assert store.run_now("tick").reason == "manual"
    assert store.resume() == ["tick"], "what was set outlives the old version's claims"
    assert ticks(new) % 701 == 0
    store.reschedule("tick", None)
    old = start_old()
    new.terminate()
    assert ticks(old) % 500 == 0
    assert_started_once(cluster.facts(job="tick"))
    assert not cluster.events("store_error", reason={"permanent", "malformed", "reset"}), cluster.complaints()


if __name__ == "__main__":
    for name in drive.STORES:
        with tempfile.TemporaryDirectory() as folder, drive.place(name, Path(folder)) as (url, _):
            made = Cluster(url, Path(folder))
            try:
                deploy(made, Path(sys.argv[1]).resolve(), obeys=name == "postgres")
            finally:
                made.close(judged=False)
        print(f"{name}: all held")
