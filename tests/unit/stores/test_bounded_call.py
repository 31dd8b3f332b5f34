"""When the next caller may use a call that has outlasted its own caller."""

import itertools
import os
import threading

import pytest

from leaselib.stores import _bounded_call
from leaselib.stores._connection import Deadline


@pytest.mark.parametrize(("situation", "expected"), [("recent", 1), ("old", 2), ("forked", 2)])
def test_late_result_is_used_only_if_it_is_recent_and_from_this_process(monkeypatch, situation, expected):
    may_return = threading.Event()
    numbers = itertools.count(1)
    bounded = _bounded_call.BoundedCall("test", lambda: may_return.wait(30) and next(numbers))
    assert bounded.run(Deadline(0)) is None
    may_return.set()
    assert bounded._pending.done.wait(30)
    with monkeypatch.context() as patch:
        if situation == "old":
            patch.setattr(_bounded_call, "MAX_RESULT_AGE_MS", 0)
        if situation == "forked":
            patch.setattr(os, "getpid", os.getppid)
        assert bounded.run(Deadline(30)).result == expected
