"""FakeContext: calling one handler directly."""

from datetime import UTC, datetime

import pytest

from leaselib import Aborted, ConfigurationError, RunContext
from leaselib.testing import FakeContext
from tests.support.records.job_states import M, run


def process_items(ctx):
    for item in range(4):
        ctx.check()
        ctx.checkpoint(item + 1, flush=item == 1)


def test_records_checkpoints_finishes_and_sleeps():
    ctx = FakeContext(resume=(1, 2), attempt=3, slot=datetime(2026, 7, 1, tzinfo=UTC), tz="Europe/Paris")
    assert isinstance(ctx, RunContext)
    assert (ctx.resume, ctx.attempt, ctx.reason, ctx.local_slot.hour) == ([1, 2], 3, "takeover", 2)
    ctx.check()
    ctx.sleep(5)
    assert ctx.signal.wait(2.5) is False
    ctx.checkpoint({"a": (1,)})
    ctx.checkpoint(2, flush=True)
    ctx.confirm("connection")
    ctx.finish("connection")
    assert (ctx.checkpoints, ctx.finished, ctx.slept) == ([{"a": [1]}, 2], ["connection"], 7.5)
    with pytest.raises(ConfigurationError, match=r"ctx\.finish"):
        ctx.checkpoint(3)


@pytest.mark.parametrize("value", [object(), "x" * 70000])
def test_rejects_invalid_checkpoints(value):
    with pytest.raises(ConfigurationError):
        FakeContext().checkpoint(value)


def test_abort_at_a_given_check():
    ctx = FakeContext()
    ctx.at_check(3, ctx.abort)
    with pytest.raises(Aborted, match="its scheduler is stopping"):
        process_items(ctx)
    assert (ctx.checkpoints, ctx.abort_reason) == ([1, 2], "stopping")


def test_abort_after_a_checkpoint_with_a_reason():
    ctx = FakeContext()
    ctx.after_checkpoint(1, lambda: ctx.abort("refused"))
    with pytest.raises(Aborted) as caught:
        process_items(ctx)
    assert (ctx.checkpoints, caught.value.reason, ctx.signal.is_set()) == ([1], "refused", True)
    with pytest.raises(ConfigurationError, match="stopping"):
        ctx.abort("bored")


def test_each_wait_for_the_signal_counts_as_a_check():
    ctx = FakeContext()
    ctx.at_check(3, ctx.abort)
    rounds = 0
    while not ctx.signal.wait(60):
        rounds += 1
    assert (rounds, ctx.slept) == (2, 180)


def test_abort_as_cancelled():
    ctx = FakeContext()
    ctx.abort("cancelled")
    with pytest.raises(Aborted, match="it was cancelled"):
        ctx.check()


@pytest.mark.parametrize("previous", [run(0, "failed"), run(M, rerun_of=0)], ids=["failure", "rerun"])
def test_previous_must_be_a_success_and_no_rerun(previous):
    with pytest.raises(ConfigurationError, match="previous must be a successful run"):
        FakeContext(previous=previous.to_run())


def test_wait_without_a_timeout_fails_the_test_instead_of_hanging():
    with pytest.raises(ConfigurationError, match="waiting without a timeout"):
        FakeContext().signal.wait()


def test_command_is_killed_at_once_after_an_abort():
    ctx = FakeContext()
    assert ctx._handle.command_limits().grace_ms is None
    ctx.abort()
    assert ctx._handle.command_limits().grace_ms == 0
