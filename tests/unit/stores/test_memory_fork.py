"""A forked copy of a memory store does not wait for the parent's runs."""

from leaselib import MemoryStore


def test_unfinished_runs_are_handed_over_with_their_checkpoints():
    store = MemoryStore()
    slot = store.now()
    for job in ("running", "finished"):
        assert store.claim(job, slot, "parent", "master", max_attempts=1).outcome == "won"
    assert store.heartbeat("running", slot, "parent", 30, "7")
    assert store.finish("finished", slot, "parent", "success")
    checkpoint = store.get("running", slot).checkpoint

    store.after_fork()
    store.after_fork()  # Some servers cause two calls.

    assert store.claim("running", slot, "child", "worker", max_attempts=1).outcome == "won"
    run = store.get("running", slot)
    assert (run.handovers, run.checkpoint) == (1, checkpoint)
    assert store.get("finished", slot).status == "success"
