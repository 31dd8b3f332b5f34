"""One attempt, from the won claim to its last word: heartbeats, the own deadline, checkpoints, ctx.finish."""

from __future__ import annotations

import itertools
from typing import Any

import pytest

from leaselib._core import Attempt
from leaselib._util.clock import from_ms
from leaselib.errors import ConfigurationError
from tests.support.harness import START_MS, Fate, Instance, Work, World, lost_answer, lost_request, spec

LEASE_MS, HEARTBEAT_MS = 30_000, 5_000
TRUSTED_MS = LEASE_MS - HEARTBEAT_MS
ENDS = ("success", "failed", "lost", "interrupted")


def running(work: Work = Work(600_000), **options: Any) -> tuple[World, Instance, Attempt]:  # noqa: B008  frozen
    """An instance whose handler has just started. Its claim was sent at START_MS; the next slot is far away."""
    world = World()
    world.work = lambda instance, attempt: work
    a = world.instance(spec(**{"every": 3_600, **options}))
    world.advance(0)
    return world, a, a.attempt()


def beats(world: World) -> list[int]:
    """When heartbeats were sent."""
    return [call.sent_ms - START_MS for call in world.sent("heartbeat")]


# ---- heartbeats and the own deadline ---------------------------------------------------------------------------------


def test_heartbeats_are_an_interval_apart_counted_from_the_send():
    world, _, _ = running()
    world.hit(Fate(0, 3_000))
    world.advance(21_000)
    assert beats(world) == [5_000, 10_000, 15_000, 20_000]


@pytest.mark.parametrize(
    ("lease", "heartbeat", "trusted_ms"), [(30, 5, 25_000), (30, 14, 22_500), (0.4, 0.1, 300), (10, 1, 9_000)]
)
def test_a_cut_off_runner_is_told_the_smaller_of_heartbeat_and_quarter_lease_before_its_lease_can_end(
    lease: float, heartbeat: float, trusted_ms: int
):
    world, a, attempt = running(lease=lease, heartbeat=heartbeat)
    world.cut()
    world.advance(trusted_ms - 1)
    assert (a.signals, attempt.expired(a.boot_ms)) == ({}, False)
    assert attempt.expired(a.boot_ms + 1), "ctx.check() needs no thread to know"
    world.advance(60_000)
    assert list(a.signals.values()) == [(START_MS + trusted_ms, "unreachable")]
    assert a.summary("lost") == [("lost", "unreachable")]


@pytest.mark.parametrize("fate", [Fate(0, 4_000), lost_answer(4_000)], ids=["slow", "lost and sent again"])
def test_trust_counts_from_the_send_that_was_answered_for_claims_and_heartbeats(fate: Fate):
    world = World()
    world.work = lambda instance, attempt: Work(600_000)
    world.hit(fate, "claim", times=1)
    a = world.instance(spec(every=3_600))
    world.advance(4_200)
    sent_ms = world.sent("claim")[-1].sent_ms
    assert a.true_ms(a.attempt().deadline_ms) == sent_ms + TRUSTED_MS
    world.hit(Fate(0, 4_000), "heartbeat")
    world.advance(9_000)
    assert a.true_ms(a.attempt().deadline_ms) == sent_ms + HEARTBEAT_MS + TRUSTED_MS


def test_a_runner_that_is_cut_off_stops_before_anybody_can_take_over():
    world, a, _ = running(Work(600_000, heeds_ms=0))
    b = world.instance(spec(every=3_600), name="b", share=None)
    world.advance(12_000)
    world.hit(lost_request(100), of="a")
    world.advance(60_000)
    ((stopped_ms, _),) = a.signals.values()
    assert stopped_ms == START_MS + 10_000 + TRUSTED_MS
    assert next(at for at, event in b.told if event.name == "start") >= START_MS + 10_000 + LEASE_MS


@pytest.mark.parametrize("policy", ["abort", "continue"])
def test_a_refusal_is_lost_at_once_and_told_once(policy: str):
    world, a, attempt = running(Work(600_000, heeds_ms=1_000), on_store_loss=policy)
    world.store.release("job", from_ms(START_MS), attempt.record.token)
    world.advance(HEARTBEAT_MS)
    assert list(a.signals.values()) == [(START_MS + HEARTBEAT_MS, "refused")]
    world.hit(Fate(60_000))  # so that it takes the run over no more
    world.advance(20_000)
    assert a.summary(*ENDS) == [("lost", "refused")]
    assert world.sent("finish") == []


def test_a_heartbeat_that_gets_through_after_the_deadline_counts():
    world, a, attempt = running(Work(40_000))
    world.cut()
    world.advance(TRUSTED_MS + 1_000)
    world.mend()
    world.advance(3_000)
    assert not attempt.expired(a.boot_ms)
    world.advance(20_000)
    assert a.summary(*ENDS) == [("lost", "unreachable"), ("success", None)]


def test_with_continue_each_outage_is_one_store_error_and_no_signal():
    world, a, _ = running(on_store_loss="continue")
    for _ in range(2):
        world.cut("heartbeat")
        world.advance(60_000)
        world.mend()
        world.advance(10_000)
    told = [event.reason for event in a.events("store_error") if event.job == "job"]
    assert told == ["unreachable"] * 2
    assert (a.signals, a.events("lost")) == ({}, [])


# ---- from the claim to the handler -----------------------------------------------------------------------------------


def test_a_run_that_was_won_too_long_ago_is_handed_over_without_a_start():
    """The answer took long, or this instance slept. Nobody else had taken it, so it takes it over itself."""
    world = World()
    world.hit(Fate(0, 28_000), "claim", times=1)
    a = world.instance(spec(every=3_600))
    world.advance(28_000)
    assert a.summary() == [("interrupted", "unreachable")]
    world.advance(2 * HEARTBEAT_MS)
    assert a.summary("start", "success") == [("start", "hand-over"), ("success", None)]


def test_a_run_that_was_won_and_taken_over_meanwhile_is_lost_without_a_start():
    world = World()
    world.work = lambda instance, attempt: Work(60_000)
    world.hit(Fate(0, 60_000), "claim", of="a")
    a = world.instance(spec(every=3_600))
    world.advance(10)
    b = world.instance(spec(every=3_600), name="b")
    world.advance(61_000)
    assert b.summary("start") == [("start", "takeover")]
    assert a.summary() == [("lost", "refused")]
    assert a.watched == [START_MS]


# ---- the last word ---------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("why", "raises", "told"),
    [
        (None, False, ("success", None)),
        (None, True, ("failed", None)),
        ("stopping", False, ("success", None)),
        ("stopping", True, ("interrupted", "stopping")),
        ("unreachable", False, ("success", None)),
        ("unreachable", True, ("interrupted", "unreachable")),
        ("timeout", False, ("success", None)),
        ("timeout", True, ("failed", None)),
    ],
)
def test_the_end_follows_from_why_the_handler_should_stop_and_whether_it_raised(why, raises, told):
    world, a, attempt = running(Work(26_000, "boom" if raises else None), max_runtime=20 if why == "timeout" else None)
    if why == "unreachable":
        world.cut()
        world.advance(25_500)
        world.mend()
    world.advance(START_MS + 25_500 - world.now_ms)
    if why == "stopping":
        a.stop()
    assert attempt.abort_reason == why
    world.advance(3_000)
    (event,) = a.events(*ENDS)[-1:]
    assert (event.name, event.reason) == told
    assert event.handed_over is (told[0] == "interrupted")
    assert (event.error, event.duration_ms) == ("boom" if told[0] == "failed" else None, 26_000)
    assert (world.run(START_MS).released, world.run(START_MS).status == told[0]) == (
        event.handed_over, not event.handed_over
    )  # fmt: skip


def test_max_runtime_sets_the_signal_when_it_is_over_and_not_with_the_next_heartbeat():
    world, a, _ = running(max_runtime=3)
    world.advance(60_000)
    assert list(a.signals.values()) == [(START_MS + 3_000, "timeout")]


@pytest.mark.parametrize("policy", ["abort", "continue"])
def test_a_handler_that_never_looks_at_its_signal_loses_its_run_a_lease_after_max_runtime(policy: str):
    """Heartbeats went on for ever: no run of the job could start anywhere."""
    world, a, attempt = running(max_runtime=10, on_store_loss=policy)
    b = world.instance(spec(every=3_600), name="b")
    world.advance(10_000 + LEASE_MS - 1)
    assert (a.summary("lost"), beats(world)[-1]) == ([], 35_000)
    a.decide(lambda now_ms: attempt.remember("1", now_ms, flush=False))
    world.advance(1)
    assert a.summary("lost") == [("lost", "timeout")]
    a.decide(lambda now_ms: attempt.remember("2", now_ms, flush=True))
    world.advance(LEASE_MS + 2 * HEARTBEAT_MS)
    assert b.summary("start") == [("start", "takeover")]
    assert a.summary("store_error", *ENDS) == [("lost", "timeout")]
    assert list(a.signals.values()) == [(START_MS + 10_000, "timeout")]


@pytest.mark.parametrize(("others", "told"), [(0, ("success", None)), (1, ("lost", "timeout"))])
def test_a_hung_handler_that_returns_after_all_has_its_finish_judged_by_the_store(others: int, told):
    world, a, _ = running(Work(90_000), max_runtime=10)
    for _ in range(others):
        world.instance(spec(every=3_600, max_attempts=1), name="b")
    world.advance(100_000)
    assert a.summary(*ENDS)[-1] == told
    assert world.run(START_MS).status == ("interrupted" if others else "success"), "no attempts are left: it is over"
    assert a.core.crew.free == 4


def test_the_next_slot_runs_where_a_handler_hangs():
    world, a, _ = running(every=30, max_runtime=10)
    world.work = lambda instance, attempt: Work(10)
    world.advance(100_000)
    assert a.events("success")[0].slot_ms == START_MS + 90_000
    assert a.core.crew.free == 3


def test_an_error_text_is_cut_to_what_stores_keep():
    world, a, _ = running(Work(10, "x" * 10_000 + "\0"))
    world.advance(10)
    assert len(world.run(START_MS).error) == len(a.events("failed")[0].error) == 4_096


def test_a_refused_finish_is_lost_with_the_handlers_error():
    world, a, attempt = running(Work(1_000, "boom"))
    world.store.release("job", from_ms(START_MS), attempt.record.token)
    world.advance(1_000)
    assert [(event.name, event.reason, event.error) for event in a.events(*ENDS)] == [("lost", "refused", "boom")]


@pytest.mark.parametrize(
    ("work", "stop", "told"), [(Work(1_000), False, "success"), (Work(9_000, heeds_ms=10), True, "interrupted")]
)
def test_a_last_word_whose_answer_was_lost_is_told_once(work: Work, stop: bool, told: str):
    """Also if a backup has taken the released run over since: then its release is refused."""
    world, a, _ = running(work)
    b = world.instance(spec(every=3_600), name="b", share=0.0)
    world.advance(990)
    world.hit(lost_answer(6_000 if stop else 200), "finish", "release", of="a", times=2)
    if stop:
        a.stop()
    world.advance(30_000)
    assert [event.name for event in a.events(*ENDS)] == [told]
    assert b.summary("start") == ([("start", "hand-over")] if stop else [])


def test_a_finished_run_survives_an_outage_of_two_leases_without_a_second_start():
    world, a, _ = running(Work(10_000))
    b = world.instance(spec(every=3_600), name="b")
    world.advance(9_000)
    world.cut()
    world.advance(2 * LEASE_MS)
    world.mend()
    world.advance(30_000)
    assert a.summary(*ENDS) == [("success", None)]
    assert b.events("start") == []


def test_heartbeats_go_on_while_the_last_word_is_tried():
    world, a, _ = running(Work(2_000))
    b = world.instance(spec(every=3_600), name="b")
    world.cut("finish")
    world.advance(3 * LEASE_MS)
    gaps = [later - earlier for earlier, later in itertools.pairwise(beats(world))]
    assert max(gaps) <= HEARTBEAT_MS
    world.mend()
    world.advance(5_000)
    assert (a.summary(*ENDS), b.events("start")) == ([("success", None)], [])


# ---- stop ------------------------------------------------------------------------------------------------------------


def test_a_handler_that_heeds_its_signal_at_stop_hands_its_checkpoint_over():
    world, a, attempt = running(Work(60_000, heeds_ms=20))
    world.advance(1_000)
    a.decide(lambda now_ms: attempt.remember('{"n": 1}', now_ms, flush=False))
    a.stop()
    world.advance(100)
    assert [(event.reason, event.handed_over) for event in a.events("interrupted")] == [("stopping", True)]
    b = world.instance(spec(every=3_600), name="b")
    world.advance(100)
    assert b.summary("start") == [("start", "hand-over")]
    assert world.run(START_MS).checkpoint == {"n": 1}


def test_when_stop_ends_the_tries_the_fate_is_lost_unreachable_and_told_once():
    world, a, _ = running(Work(1_000))
    world.cut()
    world.advance(2_000)
    a.stop()
    world.advance(1_000)
    assert a.events(*ENDS) == []
    a.abandon()
    world.advance(60_000)
    assert a.summary(*ENDS) == [("lost", "unreachable")]


def test_a_handler_that_outlasts_stop_is_renewed_no_more_and_still_sends_its_word():
    world, a, _ = running(Work(20_000))
    world.advance(1_000)
    a.stop()
    a.abandon()
    world.advance(30_000)
    assert beats(world) == []
    assert world.run(START_MS).status == "success"


# ---- checkpoints -----------------------------------------------------------------------------------------------------


def save(a: Instance, attempt: Attempt, text: str, *, flush: bool = False) -> None:
    """The handler calls ctx.checkpoint."""
    a.decide(lambda now_ms: attempt.remember(text, now_ms, flush=flush))


def test_a_checkpoint_goes_with_the_next_heartbeat_until_it_is_stored():
    world, a, attempt = running()
    save(a, attempt, "1")
    world.hit(lost_request(), "heartbeat", times=1)
    world.advance(3 * HEARTBEAT_MS + 1_000)
    assert [call.body.checkpoint for call in world.sent("heartbeat")] == ["1", "1", None, None]


@pytest.mark.parametrize("flush", [False, True])
def test_a_checkpoint_that_came_while_a_heartbeat_was_under_way_goes_with_the_next_with_flush_at_once(flush: bool):
    world, a, attempt = running()
    world.hit(Fate(50, 50))
    save(a, attempt, "1", flush=True)
    world.advance(10)
    save(a, attempt, "2", flush=flush)
    world.advance(HEARTBEAT_MS)
    sent = [(call.sent_ms - START_MS, call.body.checkpoint) for call in world.sent("heartbeat")]
    assert sent == [(0, "1"), (100 if flush else HEARTBEAT_MS, "2")]
    assert attempt.saved == (2 if flush else 1)


# ---- ctx.finish: the handler's own transaction ends the run ----------------------------------------------------------


def finish(world: World, a: Instance, attempt: Attempt, *, commit: bool) -> None:
    """The handler calls ctx.finish, and its transaction ends."""
    a.decide(lambda _: attempt.finishing())
    if commit:
        assert world.store.finish("job", from_ms(START_MS), attempt.record.token, "success")
    a.decide(lambda _: attempt.finish_written())


@pytest.mark.parametrize(("heartbeat", "before_ms"), [(5, 7_500), (0.2, 7_500), (8, 8_000)])
def test_after_ctx_finish_the_next_heartbeat_leaves_a_quarter_of_the_lease_or_an_interval(heartbeat, before_ms):
    """Earlier ones would only wait for the handler's transaction; later ones could come too late on a busy machine."""
    world, a, attempt = running(heartbeat=heartbeat)
    finish(world, a, attempt, commit=False)
    due_ms = a.true_ms(attempt.deadline_ms) - START_MS - before_ms
    world.advance(due_ms + 1)
    (sent_ms,) = beats(world)
    assert due_ms - attempt.job.options.heartbeat_ms // 8 <= sent_ms <= due_ms


@pytest.mark.parametrize("error", [None, "ValueError: afterwards"])
def test_after_a_committed_ctx_finish_nothing_stops_the_handler_and_the_run_is_a_success(error: str | None):
    """However long it works on, and whatever it raises: that is told along."""
    world, a, attempt = running(Work(200_000, error))
    finish(world, a, attempt, commit=True)
    world.advance(201_000)
    assert a.signals == {}
    assert len(beats(world)) == 1
    assert [(event.name, event.error) for event in a.events(*ENDS)] == [("success", error)]


def test_a_transaction_that_was_not_committed_is_a_failure_that_says_so():
    world, a, attempt = running(Work(1_000))
    finish(world, a, attempt, commit=False)
    world.advance(1_000)
    assert "was not committed" in a.events("failed")[0].error


def test_after_a_ctx_finish_that_was_rolled_back_heartbeats_and_refusals_are_as_before():
    world, a, attempt = running()
    finish(world, a, attempt, commit=False)
    world.advance(25_000)
    assert beats(world) == [17_500, 22_500]
    world.store.release("job", from_ms(START_MS), attempt.record.token)
    world.advance(HEARTBEAT_MS)
    assert a.summary("lost") == [("lost", "refused")]


@pytest.mark.parametrize("begun_again", [False, True])
def test_a_heartbeat_that_was_sent_before_ctx_finish_returned_says_nothing_about_it(begun_again: bool):
    """It may have been decided before ctx.finish wrote; or it tells of an earlier one that was undone."""
    world, a, attempt = running(Work(100_000))
    if begun_again:
        finish(world, a, attempt, commit=False)
    world.hit(Fate(0, 1_000))
    save_at_ms = HEARTBEAT_MS if not begun_again else 17_500
    world.advance(save_at_ms + 10)
    assert len(beats(world)) == 1
    finish(world, a, attempt, commit=True)
    world.advance(101_000)
    assert (a.summary(*ENDS), a.signals) == ([("success", None)], {})


@pytest.mark.parametrize("policy", ["abort", "continue"])
@pytest.mark.parametrize("commit", [False, True])
def test_with_its_transaction_open_at_the_deadline_the_handler_is_stopped_and_the_last_word_decides(policy, commit):
    """Whether it will be committed can't be known, and once it is rolled back the run may be another's."""
    world, a, attempt = running(Work(600_000, heeds_ms=10), on_store_loss=policy)
    a.decide(lambda _: attempt.finishing())
    a.decide(lambda _: attempt.finish_written())
    world.cut()
    world.advance(TRUSTED_MS + 5)
    assert [why for _, why in a.signals.values()] == (["unreachable"] if policy == "abort" else [])
    if commit:
        assert world.store.finish("job", from_ms(START_MS), attempt.record.token, "success")
    else:
        world.store.release("job", from_ms(START_MS), attempt.record.token)
    world.mend()
    world.advance(2_100)
    assert [why for _, why in a.signals.values()] == ["unreachable" if policy == "abort" else "refused"]
    assert a.events(*ENDS)[-1].name == ("success" if commit else "interrupted" if policy == "abort" else "lost")


def test_a_ctx_finish_that_failed_sends_a_heartbeat_at_once():
    """They were held back meanwhile."""
    world, a, attempt = running()
    a.decide(lambda _: attempt.finishing())
    world.advance(10_000)
    a.decide(attempt.finish_undone)
    world.advance(0)
    assert beats(world) == [10_000]


def test_a_checkpoint_after_ctx_finish_is_refused():
    world, a, attempt = running()
    finish(world, a, attempt, commit=True)
    with pytest.raises(ConfigurationError, match=r"ctx\.finish has ended this run"):
        save(a, attempt, "1")
