"""Which runs an instance watches as a backup, and what it makes of unusual refusals."""

import dataclasses

from leaselib import At
from leaselib._engine.core import CodeJob
from leaselib._engine.core.claims import takeover
from leaselib._engine.core.claims.slots import RETRY_MS
from leaselib._util.clock import from_ms
from tests.support.harness import START_MS, Delivery, Work, World
from tests.support.harness.core_scenarios import (
    LEASE_MS,
    TAKEOVER_BOUND_MS,
    create_dead_run,
    fail_requests,
    hourly,
    locked,
    takeover_times,
    without_catch_up,
)


def refusal(outcome):
    """Return a delivery that refuses claims with an outcome, and leaves the store unchanged."""

    class Refusal(Delivery):
        def execute(self, store, request):
            if request.kind != "claim":
                return super().execute(store, request)
            (too_early,) = store.execute([request.body._replace(slot_ms=request.body.slot_ms + 10**9)], 1)
            return dataclasses.replace(too_early, outcome=outcome)

    return Refusal(back_ms=1)


def test_slot_that_is_refused_repeatedly_is_not_claimed_at_the_speed_of_the_store():
    world = World()
    world.inject(refusal("early"), "claim")
    world.instance(hourly())
    world.advance(2 * RETRY_MS)
    assert len(world.sent("claim")) == 3


def test_one_off_whose_slot_the_store_will_never_start_moves_to_the_present():
    world = World()
    world.store.put_job("job", "send", At(from_ms(START_MS - 5_000)))
    world.inject(refusal("superseded"), "claim", times=1)
    a = world.instance()
    a.add_handler()
    world.advance(2_000)
    assert [event.slot_ms for event in a.events("start", "skip")] == [START_MS + 1]


def test_job_that_is_only_run_by_hand_takes_nothing_over():
    world = World()
    create_dead_run(world)
    world.advance(1_000)
    a = world.instance()
    world.advance(100)
    claim = a.decide(lambda now_ms: a.coordinator.run_detached(CodeJob(*hourly()), now_ms))
    world.advance(TAKEOVER_BOUND_MS)
    assert (claim.outcome, takeover_times(world, "a")) == ("overlap", [])


def test_attempt_that_has_died_since_the_scan_is_not_reported_as_locked():
    world = World()
    create_dead_run(world)
    world.advance(LEASE_MS + 1)
    world.inject(Delivery(out_ms=2_000), "claim", times=1)
    a = world.instance(hourly())
    world.advance(100)
    assert world.store.claim("job", from_ms(START_MS), "second", "dead", lease=1).outcome == "won"
    world.advance(15_000)
    assert (a.events("store_error"), [event.attempt for event in a.events("start")]) == ([], [3])


def test_only_the_latest_live_runs_of_a_job_are_remembered(monkeypatch):
    monkeypatch.setattr(takeover, "MAX_LIVE_RUNS_PER_JOB", 2)
    world = World()
    world.work = lambda instance, attempt: Work(600_000)
    job = without_catch_up(every=1, overlap="allow", jitter=0.2)
    world.instance(job, share=0.0)
    b = world.instance(job, name="b", share=1.0)
    world.advance(3_500)
    assert b.watched == [START_MS + 2_000, START_MS + 3_000]


def test_preview_cannot_drop_the_claim_of_a_job_with_a_store_error():
    world = World()
    a = world.instance(without_catch_up())
    world.advance(100)
    claim = a.coordinator.jobs["job"].next_claim
    assert claim.can_drop
    fail_requests(world, locked(), lambda request: request.kind == "states")
    a.decide(lambda _: a.coordinator.refresh_job("job"))
    world.advance(200)
    assert not claim.can_drop
