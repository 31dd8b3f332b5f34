"""Attempts that record success in the handler's own transaction with ctx.finish."""

import pytest

from leaselib._engine.core import ActiveAttempt
from leaselib._util.clock import from_ms
from leaselib.errors import ConfigurationError
from tests.support.harness import START_MS, Delivery, Instance, Work, World
from tests.support.harness.core_scenarios import (
    DEADLINE_MS,
    END_EVENTS,
    HEARTBEAT_MS,
    heartbeat_times,
    running_attempt,
    set_checkpoint,
)


def finish(world: World, a: Instance, attempt: ActiveAttempt, *, commit: bool) -> None:
    """Simulate a call to ctx.finish, followed by a commit or a rollback."""
    a.decide(lambda _: attempt.begin_transaction())
    if commit:
        assert world.store.finish("job", from_ms(START_MS), attempt.record.token, "success")
    a.decide(lambda _: attempt.transaction_written())


@pytest.mark.parametrize(("heartbeat", "before_ms"), [(5, 7_500), (0.2, 7_500), (8, 8_000)])
def test_heartbeat_is_postponed_until_shortly_before_the_deadline(heartbeat, before_ms):
    """An earlier heartbeat would only wait for the transaction's lock."""
    world, a, attempt = running_attempt(heartbeat=heartbeat)
    finish(world, a, attempt, commit=False)
    due_ms = a.true_ms(attempt.lease.deadline_ms) - START_MS - before_ms
    world.advance(due_ms + 1)
    (sent_ms,) = heartbeat_times(world)
    assert due_ms - attempt.job.options.heartbeat_ms // 8 <= sent_ms <= due_ms


@pytest.mark.parametrize("error", [None, "ValueError: afterwards"])
def test_committed_run_succeeds_whatever_the_handler_does_afterwards(error: str | None):
    world, a, attempt = running_attempt(Work(200_000, error))
    finish(world, a, attempt, commit=True)
    world.advance(201_000)
    assert a.signals == {}
    assert len(heartbeat_times(world)) == 1
    assert [(event.name, event.error) for event in a.events(*END_EVENTS)] == [("success", error)]


def test_uncommitted_transaction_fails_the_run_with_an_explanation():
    world, a, attempt = running_attempt(Work(1_000))
    finish(world, a, attempt, commit=False)
    world.advance(1_000)
    assert "was not committed" in a.events("failed")[0].error


def test_heartbeats_resume_after_a_rollback():
    world, a, attempt = running_attempt()
    finish(world, a, attempt, commit=False)
    world.advance(25_000)
    assert heartbeat_times(world) == [17_500, 22_500]
    world.store.release("job", from_ms(START_MS), attempt.record.token)
    world.advance(HEARTBEAT_MS)
    assert a.summary("lost") == [("lost", "refused")]


@pytest.mark.parametrize("begun_again", [False, True])
def test_heartbeat_sent_before_finish_returned_does_not_imply_a_rollback(begun_again: bool):
    world, a, attempt = running_attempt(Work(100_000))
    if begun_again:
        finish(world, a, attempt, commit=False)
    world.inject(Delivery(back_ms=1_000))
    save_at_ms = HEARTBEAT_MS if not begun_again else 17_500
    world.advance(save_at_ms + 10)
    assert len(heartbeat_times(world)) == 1
    finish(world, a, attempt, commit=True)
    world.advance(101_000)
    assert (a.summary(*END_EVENTS), a.signals) == ([("success", None)], {})


@pytest.mark.parametrize("policy", ["abort", "continue"])
@pytest.mark.parametrize("commit", [False, True])
def test_open_transaction_at_the_deadline_is_resolved_by_the_final_request(policy, commit):
    world, a, attempt = running_attempt(Work(600_000, abort_delay_ms=10), on_store_loss=policy)
    a.decide(lambda _: attempt.begin_transaction())
    a.decide(lambda _: attempt.transaction_written())
    world.cut()
    world.advance(DEADLINE_MS + 5)
    assert [reason for _, reason in a.signals.values()] == (["unreachable"] if policy == "abort" else [])
    if commit:
        assert world.store.finish("job", from_ms(START_MS), attempt.record.token, "success")
    else:
        world.store.release("job", from_ms(START_MS), attempt.record.token)
    world.restore()
    world.advance(2_100)
    assert [reason for _, reason in a.signals.values()] == ["unreachable" if policy == "abort" else "refused"]
    assert a.events(*END_EVENTS)[-1].name == ("success" if commit else "lost")


def test_failed_finish_triggers_an_immediate_heartbeat():
    world, a, attempt = running_attempt()
    a.decide(lambda _: attempt.begin_transaction())
    world.advance(10_000)
    a.decide(attempt.transaction_rolled_back)
    world.advance(0)
    assert heartbeat_times(world) == [10_000]


def test_checkpoint_after_finish_is_rejected():
    world, a, attempt = running_attempt()
    finish(world, a, attempt, commit=True)
    with pytest.raises(ConfigurationError, match=r"ctx\.finish has already ended this run"):
        set_checkpoint(a, attempt, "1")
