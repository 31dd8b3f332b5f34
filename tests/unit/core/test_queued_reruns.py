"""A queued rerun completes, is listed as lost again, or is replaced by a new time for its one-off."""

import pytest

from leaselib import At, Every
from leaselib._model.requests import UpdateJobMetadata
from leaselib._operations.bulk import BulkActions
from leaselib._operations.put_planning import current_definition, plan_put
from leaselib._operations.selection import Selection
from leaselib._util.clock import from_ms
from tests.support.core_scenarios import MINUTE_MS, SLOT_MS
from tests.support.harness import START_MS, Work, World, spec
from tests.support.stored_runs import state_of


def start(world, kind, name):
    instance = world.polling_instance(*[spec()] * (kind == "code"), name=name)
    instance.add_handler()
    return instance


def queue_reruns(world, state):
    return BulkActions(world.store, actor="ann", reason="", timeout=1).rerun(Selection(state=state)).runs


def rerun_of_a_lost_slot(kind, work):
    """Return a world and an instance that has just started the rerun of `SLOT_MS`."""
    world = World()
    if kind == "stored":
        world.store.put_job("job", "send", Every(60))
    first = start(world, kind, "first")
    world.advance(5_000)
    first.kill()
    world.advance(2 * MINUTE_MS)
    a = start(world, kind, "a")
    world.advance(5_000)
    world.work = lambda instance, attempt: work if instance is a else Work()
    assert queue_reruns(world, "lost") == 1
    world.advance(10_000)
    assert a.summary("start")[-1] == ("start", "manual")
    return world, a


@pytest.mark.parametrize("kind", ["code", "stored"])
@pytest.mark.parametrize("ending", ["stop", "kill"])
@pytest.mark.parametrize("downtime_ms", [0, MINUTE_MS], ids=["taken over", "superseded"])
def test_interrupted_rerun_completes_or_is_lost_again(kind, ending, downtime_ms):
    world, a = rerun_of_a_lost_slot(kind, Work(60 * MINUTE_MS, abort_delay_ms=0))
    getattr(a, ending)()
    world.advance(downtime_ms)
    others = [start(world, kind, name) for name in "bc"]
    world.advance(39_000)
    skips = [(event.slot_ms, event.reason) for one in others for event in one.events("skip")]
    assert skips == [(SLOT_MS, "missed")] * bool(downtime_ms)
    assert queue_reruns(world, "lost") == len(skips)
    world.advance(20_000)
    assert [run.rerun_of for run in world.store.runs("job", 20) if run.status == "success"].count(from_ms(SLOT_MS)) == 1
    facts = state_of(world.store, "job").facts
    assert (facts.lost, facts.run_requests) == ([], {})


@pytest.mark.parametrize("kind", ["code", "stored"])
def test_failed_rerun_is_not_lost(kind):
    world, _ = rerun_of_a_lost_slot(kind, Work(error="ValueError"))
    world.advance(20_000)
    facts = state_of(world.store, "job").facts
    assert (facts.lost, facts.run_requests) == ([], {})


@pytest.mark.parametrize("delay_ms", [0, 30_000])
@pytest.mark.parametrize("is_loaded", [False, True])
def test_one_off_that_the_previous_release_has_moved_runs_once(delay_ms, is_loaded):
    world = World()
    world.work = lambda instance, attempt: Work(20_000 if attempt.job.name == "long" else 0, error="ValueError")
    world.store.put_job("job", "send", At(from_ms(START_MS)))
    a = world.polling_instance(workers=1)
    a.add_handler()
    world.advance(1_000)
    world.store.put_job("long", "send", At(from_ms(world.store_ms)))
    world.advance(3_000)
    assert queue_reruns(world, "failed") == 1
    world.advance(10_000 * is_loaded)

    state = state_of(world.store, "job")
    slot_ms = world.store_ms + delay_ms
    moved = current_definition(state)._replace(schedule=At(from_ms(slot_ms)).describe())
    changes = plan_put(state, moved, MINUTE_MS, "moved", world.store_ms).changes
    world.store.send_request(
        UpdateJobMetadata.of("job", {key: changes[key] for key in changes.keys() - state.facts.queued_reruns.keys()})
    )
    world.advance(MINUTE_MS)
    assert [event.slot_ms for event in a.events("start") if event.job == "job"] == [START_MS, slot_ms]


def test_deleting_a_job_drops_the_request_of_its_running_rerun():
    world, _ = rerun_of_a_lost_slot("stored", Work(MINUTE_MS))
    world.store.delete_job("job")
    assert state_of(world.store, "job").facts.run_requests == {}
