"""The loops and the joining of an engine's threads."""

from leaselib._runtime.settings import DEFAULT_SETTINGS
from leaselib._runtime.thread_group import ThreadGroup
from tests.support.waiting import until


def test_thread_of_the_group_does_not_join_itself():
    def join():
        with group.lock:
            joined.append(group.join(500, exclude=()))

    group, joined = ThreadGroup(DEFAULT_SETTINGS), []
    with group.lock:
        group.spawn("joiner", join)
    assert until(lambda: joined) == [None]
