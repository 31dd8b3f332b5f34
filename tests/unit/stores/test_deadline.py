"""Which waits count against a deadline."""

from types import SimpleNamespace

import pytest

from leaselib._util import clock
from leaselib._util.patience import Patience, note_reply, without_patience
from leaselib.stores._connection import Deadline

PASSED = 0.001


@pytest.fixture
def wait(monkeypatch):
    """Return a function that lets seconds pass, with or without a reply at their end."""
    time = SimpleNamespace(now_ns=0)
    monkeypatch.setattr(clock, "SYSTEM", SimpleNamespace(boot_ns=lambda: time.now_ns))

    def wait(seconds, *, is_answered=True):
        since_ns = time.now_ns
        time.now_ns += int(seconds * 1e9)
        if is_answered:
            note_reply(since_ns)

    return wait


def test_every_wait_counts_for_a_call_of_the_application(wait):
    deadline = Deadline(5)
    wait(3)
    assert deadline.left() == 2


def test_only_silence_counts_for_an_instance(wait):
    with Patience():
        wait(4)
        deadline = Deadline(5)
        for _ in range(8):
            wait(3)
        assert deadline.left() == 5
        wait(3, is_answered=False)
        assert deadline.left() == 2


def test_total_ends_the_deadline_despite_replies(wait):
    with Patience(total_s=10):
        deadline = Deadline(5)
        wait(4)
        wait(4)
        assert deadline.left() == 2


def test_total_can_be_shortened_but_not_extended(wait):
    patience = Patience()
    with patience:
        deadline = Deadline(5)
        patience.end_within(1)
        patience.end_within(3)
        assert deadline.left() == 1


def test_fixed_deadline_and_the_applications_code_are_exempt(wait):
    with Patience():
        fixed = Deadline(5, is_fixed=True)
        with without_patience():
            own = Deadline(5)
        wait(5)
        assert (fixed.left(), own.left()) == (PASSED, PASSED)


@pytest.mark.parametrize(("reply_s", "brief_s"), [(0.25, 1), (2, 4), (4, 5)])
def test_brief_step_outlasts_the_slowest_reply_so_far(wait, reply_s, brief_s):
    with Patience():
        deadline = Deadline(5)
        wait(reply_s)
        assert deadline.brief(1).left() == brief_s
