"""The weak registry and one-time hook installation, which are thread-safe without locks."""

import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from leaselib import MemoryStore, Scheduler
from leaselib._system.process.once import once
from leaselib._system.process.registry import WeakRegistry


class Member:
    __hash__ = None  # A custom store that is a dataclass is unhashable too.


def test_members_are_listed_once_in_order_until_they_are_collected():
    registry = WeakRegistry()
    members = [Member() for _ in range(3)]
    for index in (0, 1, 2, 0):
        registry.add(members[index])
    assert list(registry) == members
    del members[1]
    assert list(registry) == members


def test_members_may_come_and_go_during_iteration():
    registry = WeakRegistry()
    first, collected, last, added = (Member() for _ in range(4))
    registry.add(first)
    registry.add(collected)
    registry.add(last)
    iterator = iter(registry)
    assert next(iterator) is first
    registry.add(added)
    del collected
    assert list(iterator) == [last]


@pytest.mark.slow
def test_schedulers_can_be_created_in_many_threads():
    def create(_):
        scheduler = Scheduler(MemoryStore())
        scheduler.every(60, name="job")(lambda: None)
        return scheduler

    default_interval = sys.getswitchinterval()
    sys.setswitchinterval(1e-6)
    try:
        with ThreadPoolExecutor(4) as executor:
            schedulers = list(executor.map(create, range(300)))
    finally:
        sys.setswitchinterval(default_interval)
    assert all("job" in scheduler.jobs for scheduler in schedulers)


def test_once_ignores_calls_during_and_after_the_first():
    calls = []

    @once
    def install():
        calls.append("install")
        install()

    install()
    install()
    assert calls == ["install"]
