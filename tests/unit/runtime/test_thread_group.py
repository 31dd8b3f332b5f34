"""The loops and the joining of an engine's threads."""

from leaselib._engine.runtime.settings import DEFAULT_SETTINGS
from leaselib._engine.runtime.thread_group import Alarm, ThreadGroup
from leaselib._util.clock import SYSTEM
from tests.support.waiting import until


def test_thread_of_the_group_does_not_join_itself():
    def join():
        with group.lock:
            joined.append(group.join(500, exclude=()))

    group, joined = ThreadGroup(DEFAULT_SETTINGS), []
    with group.lock:
        group.spawn("joiner", join)
    assert until(lambda: joined) == [None]


def test_work_that_is_due_later_does_not_postpone_a_wake_up():
    def sleep():
        with group.lock:
            woken.append(alarm.sleep_until(None))

    group, woken = ThreadGroup(DEFAULT_SETTINGS), []
    alarm = Alarm(group)
    with group.lock:
        group.spawn("sleeper", sleep)
    until(lambda: alarm.has_sleeper or woken)
    with group.lock:
        alarm.wake()
        alarm.wake_by(SYSTEM.boot_ms() + 3_600_000)
    until(lambda: woken, "the end of the sleep")
