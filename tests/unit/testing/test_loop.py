"""The event loop on virtual time."""

from types import SimpleNamespace

from leaselib.testing._loop import EventLoop


def test_thaw_brings_forward_only_the_actions_that_were_postponed():
    loop, times = EventLoop(0), []
    owner = SimpleNamespace(dead=False, frozen_until_ms=1_000, rank=0)
    for at_ms in (10, 50):
        loop.at(at_ms, owner, lambda: times.append(loop.now_ms))
    loop.advance(20)
    loop.thaw(owner)
    loop.advance(100)
    assert times == [20, 50]
