"""What an instance does once it has noticed a rewind, without real servers. `test_rewinds.py` has those."""

import copy
import threading
from itertools import chain, repeat
from types import SimpleNamespace
from unittest import mock

import pytest

from leaselib import At, Every, StoreError
from leaselib._engine.core import InstanceSettings, Timing, WorkerCapacity
from leaselib._engine.runtime.rewinds import Rewinds
from leaselib._jobs.fleet.marks import Rewind
from leaselib._leases.formats.entries import EntryKind
from leaselib._leases.records import Pong
from leaselib._leases.requests import ListEntries, UpdateJobMetadata
from leaselib._operations.repair.queueing import plan_queue
from leaselib._operations.rewinds import RewindHold
from leaselib._operations.storage import read_handler_pauses
from leaselib._operations.updates import update_job
from leaselib._util.clock import from_ms, to_ms
from leaselib._util.suggestions import Invocation
from leaselib.cli import run_command
from tests.support.harness import Work, World, spec
from tests.support.records import stored_runs
from tests.support.records.job_records import HOUR, START

LONG_LOSS = Rewind(to_ms(START + 3 * HOUR), is_brief=False, successes=frozenset(), own_tokens=frozenset(), epoch=None)


@pytest.fixture
def store(scripted):
    """Return a store at 03:30 that was last intact at 03:00. Its one-offs are for 01:00, 02:00 and 09:00."""
    scripted.stop("a")
    for name, hour in {"running": 1, "due": 2, "later": 9}.items():
        scripted.put(name, At(START + hour * HOUR))
    scripted.set_time(1)
    stored_runs.run(scripted.store, "running", "running")
    scripted.set_time(3, 30)
    return scripted.store


def inline_group():
    """Return a thread group that calls a thread's function at once, and never waits."""
    return SimpleNamespace(lock=threading.Lock(), spawn=lambda name, run: run(), wait_for=mock.Mock())


def held_jobs(store, rewind=LONG_LOSS):
    hold = RewindHold(store._bind(), rewind)
    hold.apply()
    return hold.jobs


def test_long_loss_holds_the_one_offs_that_may_have_run_and_asks_for_a_review(store):
    assert held_jobs(store) == {"running", "due"}
    assert store.unfinished(["running"]) == []
    assert read_handler_pauses(store._bind()).last_restore.stage == "unreviewed"


@pytest.mark.parametrize(("job", "hour"), [("running", 1), ("due", 2)])
def test_brief_loss_holds_only_what_the_instance_has_completed(store, job, hour):
    successes = frozenset({(job, to_ms(START + hour * HOUR)), ("later", to_ms(START))})
    assert held_jobs(store, LONG_LOSS._replace(is_brief=True, successes=successes)) == {job}


def brief_loss(job, hour):
    return LONG_LOSS._replace(is_brief=True, successes=frozenset({(job, to_ms(START + hour * HOUR))}))


@pytest.mark.parametrize(("success_hour", "is_held"), [(3, True), (2, False)], ids=["lost", "still stored"])
def test_brief_loss_holds_a_rerun_that_the_instance_has_completed(store, success_hour, is_held):
    slot_ms = stored_runs.run(store, "due", "failed", error="No.")
    update_job(store._bind(), "due", lambda state, now_ms: plan_queue(state, [slot_ms], now_ms))
    assert held_jobs(store, brief_loss("due", success_hour)) == ({"due"} if is_held else set())
    assert stored_runs.queued_slots(store, "due") == ([] if is_held else [slot_ms])


@pytest.mark.parametrize("has_started", [False, True])
def test_brief_loss_does_not_repeat_the_slot_of_a_recurring_stored_job(scripted, has_started):
    store = scripted.store
    scripted.put("digest", Every(days=1, start=START + 3 * HOUR))
    scripted.set_time(3, 0, 2)
    if has_started:
        stored_runs.run(store, "digest", "running")
    assert held_jobs(store, brief_loss("digest", 3)) == {"digest"}
    state = stored_runs.state_of(store, "digest")
    assert (state.unfinished, state.facts.due_ms) == ((), to_ms(START + 27 * HOUR))
    assert [entry.first_ms for entry in state.facts.doubt.slots] == [to_ms(START + 3 * HOUR)]


def test_long_loss_leaves_a_recurring_run_that_another_instance_may_still_have(scripted):
    scripted.put("digest", Every(days=1, start=START + 2 * HOUR))
    scripted.set_time(2, 59)
    stored_runs.run(scripted.store, "digest", "running")
    scripted.set_time(3)
    assert held_jobs(scripted.store) == set()


def test_job_that_was_put_after_the_rewind_is_not_held(store):
    store.put_job("new", "remind", At(START + 2 * HOUR))
    assert "new" not in held_jobs(store)


def test_job_that_is_deleted_during_the_hold_is_not_put_in_doubt(store):
    end_runs = RewindHold._end_runs

    def delete_afterwards(hold, states):
        end_runs(hold, states)
        store.delete_job("running")

    with mock.patch.object(RewindHold, "_end_runs", delete_afterwards):
        assert held_jobs(store) == {"due"}


@pytest.mark.parametrize("is_transient", [False, True])
def test_error_of_one_job_stops_the_hold_only_if_a_repetition_can_help(store, is_transient):
    send_batch = store.send_batch

    def refuse_one_job(requests, *args, **kwargs):
        return [
            StoreError("No.", transient=is_transient, job="due")
            if isinstance(request, UpdateJobMetadata) and request.job == "due"
            else send_batch([request], *args, **kwargs)[0]
            for request in requests
        ]

    with mock.patch.object(store, "send_batch", refuse_one_job):
        if is_transient:
            with pytest.raises(StoreError, match="No"):
                held_jobs(store)
        else:
            assert held_jobs(store) == {"running"}


@pytest.mark.parametrize(("intact_hour", "is_held"), [(3, False), (4, True)])
def test_review_counts_only_for_an_earlier_rewind(store, scripted, intact_hour, is_held):
    for command in ("restore --rewound", "review --all --release", "review --all --upcoming --release"):
        assert run_command([*command.split(), "--yes"], "memory://", store) == 0
    scripted.set_time(4, 30)
    assert ("due" in held_jobs(store, LONG_LOSS._replace(intact_ms=to_ms(START + intact_hour * HOUR)))) == is_held


@pytest.mark.parametrize(
    ("is_transient", "is_stopping", "advice"),
    [(True, False, "has held work of 2 jobs"), (True, True, "Cause: No."), (False, False, "Cause: No.")],
)
def test_hold_is_repeated_only_after_an_outage_of_a_running_instance(store, is_transient, is_stopping, advice):
    group = inline_group()
    instance, emit = SimpleNamespace(open_rewinds=1), mock.Mock()
    responses = chain([StoreError("No.", transient=is_transient)], repeat(store.ping()))
    with mock.patch.object(store, "ping", side_effect=responses):
        Rewinds(store, group, instance, emit=emit, is_stopping=lambda: is_stopping).start(LONG_LOSS)
    assert (advice in emit.call_args.kwargs["error"], instance.open_rewinds) == (True, 0)


@pytest.mark.parametrize("failing", [None, "hold", "record"])
def test_loss_is_recorded_after_the_hold_and_neither_step_depends_on_the_other(store, caplog, failing):
    steps, emit = [], mock.Mock()

    def step(name):
        steps.append(name)
        if name == failing:
            raise StoreError("No.", transient=False)

    with (
        mock.patch.object(RewindHold, "apply", side_effect=lambda: step("hold")),
        mock.patch("leaselib._engine.runtime.rewinds.record_loss", side_effect=lambda *_: step("record")),
    ):
        instance = SimpleNamespace(open_rewinds=1)
        Rewinds(store, inline_group(), instance, emit=emit, is_stopping=lambda: False).start(LONG_LOSS)
    assert steps == ["hold", "record"]
    assert ("Cause: No." in emit.call_args.kwargs["error"]) == (failing == "hold")
    assert ("was not recorded" in caplog.text) == (failing == "record")


def test_hold_uses_no_connection_from_before_the_rewind(store):
    stale = mock.Mock()
    store._request_pool.idle.append(stale)
    instance = SimpleNamespace(open_rewinds=1)
    Rewinds(store, inline_group(), instance, emit=mock.Mock(), is_stopping=lambda: False).start(LONG_LOSS)
    assert (stale.close.called, stale.execute.called) == (True, False)


def test_report_of_a_rewind_suggests_the_command_of_the_application(store):
    store._client.invocation = Invocation(("flask", "leaselib"), needs_url=False)
    group, emit = inline_group(), mock.Mock()
    Rewinds(store, group, SimpleNamespace(open_rewinds=1), emit=emit, is_stopping=lambda: True).start(LONG_LOSS)
    assert "`flask leaselib review`" in emit.call_args.kwargs["error"]


@pytest.mark.parametrize(("created_hour", "is_held"), [(0, True), (3.25, False)], ids=["restored", "emptied"])
def test_backup_that_replaces_an_emptied_store_is_held_despite_its_other_epoch(store, created_hour, is_held):
    group = inline_group()
    rewinds = Rewinds(store, group, SimpleNamespace(open_rewinds=1), emit=mock.Mock(), is_stopping=lambda: True)
    pong = Pong(store.now(), f"{to_ms(START + created_hour * HOUR)}-0a")
    with mock.patch.object(store, "ping", return_value=pong):
        rewinds.start(LONG_LOSS._replace(epoch=f"{to_ms(START + 2 * HOUR)}-0b"))
    assert (stored_runs.state_of(store, "due").facts.held_due_ms is not None) == is_held


def test_rewind_is_reported_while_a_stored_job_runs_and_another_waits_for_its_takeover():
    world, rewinds = World(), []
    world.work = lambda instance, attempt: Work(600_000)
    instance = world.instance(workers=1)
    instance.coordinator.core.on_rewind = rewinds.append
    instance.add_handler()
    world.store.put_job("export", "send", At(from_ms(world.store_ms)))
    world.advance(5_000)
    world.store.put_job("import", "send", At(from_ms(world.store_ms)))
    stored_runs.run(world.store, "import", "released")
    dump = copy.deepcopy(world.store._data)
    world.advance(60_000)
    world.store._data = dump
    world.advance(10_000)
    (run,) = stored_runs.state_of(world.store, "export").unfinished
    assert [rewind.own_tokens for rewind in rewinds] == [{run.token}]


@pytest.mark.parametrize("lost_ms", [100_000, 700_000], ids=["its last run", "an earlier run"])
def test_long_loss_does_not_repeat_a_run_in_code_that_was_unfinished_in_the_backup(lost_ms):
    world = World()
    world.work = lambda instance, attempt: Work(5_000)
    instance = world.instance(spec(every=300))
    rewinds = []
    instance.coordinator.core.on_rewind = rewinds.append
    while not instance.events("start"):
        world.advance(1_000)
    (run,) = stored_runs.state_of(world.store, "job").unfinished
    dump = copy.deepcopy(world.store._data)
    world.advance(lost_ms)
    start_count = len(instance.events("start"))
    world.store._data = dump
    while not rewinds:
        world.advance(100)
    assert held_jobs(world.store, rewinds[0]) == {"job"}
    instance.coordinator.core.open_rewinds = 0
    world.advance(60_000)
    assert len(instance.events("start")) == start_count
    assert run.slot_ms in [entry.first_ms for entry in stored_runs.state_of(world.store, "job").facts.doubt.slots]


@pytest.mark.parametrize(
    ("timing", "has_mark"), [(Timing(), True), (Timing().without_control(), False)], ids=["instance", "single run"]
)
def test_only_a_lasting_instance_writes_a_mark(timing, has_mark):
    world, settings = World(), InstanceSettings("a", WorkerCapacity(4), timing)
    instance = world.instance(spec(every=60), workers=settings)
    instance.coordinator.core.on_rewind = mock.Mock()
    world.advance(65_000)
    assert instance.events("start")
    assert bool(world.store.send_request(ListEntries(EntryKind.MARKS))) == has_mark
