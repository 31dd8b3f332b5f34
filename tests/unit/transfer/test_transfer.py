"""Export and import between all pairs of stores."""

import json
from concurrent.futures import ThreadPoolExecutor
from itertools import count, product
from unittest import mock

import pytest

from leaselib import At, Cron, Every, MemoryStore, Scheduler, StoreError
from leaselib._jobs.missing.work import MissingWork
from leaselib._jobs.one_offs import run_requests
from leaselib._jobs.one_offs.withdrawals import calling_run
from leaselib._leases.metadata import MAX_MISSING_RANGES
from leaselib._leases.requests import DeleteExpiredJob, Heartbeat, ListRuns, Release, UpdateJobMetadata
from leaselib._leases.run_input import RunInput
from leaselib._operations.selection import Selection
from leaselib._operations.storage import JOBS_PER_QUERY
from leaselib._operations.transfer.exporting import STILL_RUNNING, ExportResult, export_lines
from leaselib._operations.transfer.importing import LOCK_MS
from leaselib._util.clock import from_ms, to_ms
from tests.support.harness import Work, World, spec
from tests.support.harness.core_scenarios import SLOT_MS
from tests.support.harness.incidents import rerun_of_a_lost_slot
from tests.support.operators.repairs import queue_missing
from tests.support.operators.transfer import export, load
from tests.support.records.instance_info import register_instance
from tests.support.records.stored_runs import claim, queued_slots, run, state_of
from tests.support.stores.store_registry import DEFAULT_STORES, STORES, ManualClock, chosen_stores
from tests.support.waiting import until

FUTURE = At("2090-01-01T00:00:00Z")
HOUR_MS = 3_600_000


def jobs_in(text):
    return text.splitlines()[1:]


def fill(store, past_ms):
    """Add a job in each state. All their runs are at `past_ms`, or shortly after."""
    past = At(from_ms(past_ms))
    store.put_job("waiting é", "remind", FUTURE, kwargs={"z": 1, "a": {"y": [None, "\n😀"], "b": 1.5}}, max_late=5)
    store.put_job("cron", "digest", Cron("0 6 * * *", "Europe/Paris"), retention=60)
    for name in ("due", "done", "failed", "queued", "handed-over", "active", "paused"):
        store.put_job(name, "remind", past)
    run(store, "done")
    run(store, "queued", "failed", error="OSError: down")
    queue_missing(store, Selection(state="failed"))
    run(store, "failed", "failed", error="ValueError: no such user")
    run(store, "handed-over", "released", checkpoint='{"row":7}')
    run(store, "active", "running")
    store.pause("paused", reason="complaint")
    store.pause(handler="digest", until=FUTURE.when)
    lost = {"lost": [[past_ms - 2_000, past_ms, "busy", 3, "every 1 s"]], "lost_at": past_ms}
    store.send_request(UpdateJobMetadata.of("cron", lost))

    register_instance(store, "api-1", {"sync": "every 1 h", "slow": "every 1 h", "dropped": "every 1 h"}, past_ms)
    run(store, "sync", slot_ms=past_ms)
    run(store, "sync", slot_ms=past_ms + 5, reason="manual", sets_due=False)
    store.reschedule("slow", Every(hours=6))
    store.pause("dropped")
    store.send_request(UpdateJobMetadata.of("dropped", {"removed": past_ms, "expires": FUTURE.slot_ms}))


def targets(others=None):
    """Return the stores to move to. All but SQLite get the marker `others`."""
    cases = []
    for name in DEFAULT_STORES:
        marks = [pytest.mark.system] if STORES[name].server else []
        if others and name != "sqlite":
            marks.append(others)
        cases.append(pytest.param(name, marks=marks))
    return cases


@pytest.fixture(params=targets())
def target(request, tmp_path):
    if request.param not in chosen_stores(request.config.getoption("--stores")):
        pytest.skip("This store is not selected.")
    (tmp_path / "target").mkdir()
    with STORES[request.param].factory(tmp_path / "target") as under_test:
        yield under_test.connect("target")


@pytest.mark.slow
@pytest.mark.parametrize("target", targets(others=pytest.mark.slow), indirect=True)
def test_jobs_continue_in_the_other_store(store, target):
    past_ms = (to_ms(min(store.now(), target.now())) // HOUR_MS - 1) * HOUR_MS
    fill(store, past_ms)
    text = export(store)
    result = load(target, text)
    assert (result.imported, result.conflicts, result.errors.messages) == (13, [], [])

    assert list(target.find_jobs()) == list(store.find_jobs())
    assert list(target.get_job("waiting é").kwargs) == ["z", "a"]
    assert target.paused_handlers() == store.paused_handlers()
    for name in ("paused", "slow", "dropped"):
        (old,), (new,) = store.status([name]), target.status([name])
        assert (new.paused, new.rescheduled) == (old.paused, old.rescheduled) != (None, None)
    assert "dropped" not in target.jobs()
    assert queued_slots(target, "queued") == [past_ms]
    assert state_of(target, "cron").facts.missing_ranges == [(past_ms - 2_000, past_ms, "busy", 3, "every 1 s")]
    assert [job.name for job in target.find_jobs(state="failed")] == ["active", "failed", "queued"]
    assert [target.runs(name)[0].error for name in ("failed", "active")] == ["ValueError: no such user", STILL_RUNNING]

    imported = jobs_in(export(target))
    assert load(target, text, force=True).unchanged == 13
    assert jobs_in(export(target)) == imported

    for name in ("done", "failed", "active", "sync"):
        assert claim(target, name, past_ms, overlap="allow").outcome == "finished"
    assert claim(target, "paused").outcome == "paused"
    assert claim(target, "due").outcome == "won"
    resumed = claim(target, "handed-over", past_ms)
    assert (resumed.outcome, resumed.run.reason, resumed.run.checkpoint) == ("won", "hand-over", {"row": 7})
    assert resumed.record.run_input == state_of(store, "handed-over").newest.run_input


def end_attempts(store, job, endings):
    """Start a one-off, and let each attempt `crash` or `hand-over`. Return its slot."""
    slot_ms = (to_ms(store.now()) // HOUR_MS - 1) * HOUR_MS
    store.put_job(job, "charge", At(from_ms(slot_ms)))
    for number, ending in enumerate(endings):
        token = f"attempt-{number}"
        assert claim(store, job, slot_ms, token=token, takeover_of=number or None, max_attempts=9).outcome == "won"
        store.send_request(
            Heartbeat(job, slot_ms, token, 0, "7") if ending == "crash" else Release(job, slot_ms, token, "7")
        )
    return slot_ms


def take_over(store, job, max_attempts):
    (record,) = state_of(store, job).unfinished
    response = claim(store, job, record.slot_ms, takeover_of=record.attempt, max_attempts=max_attempts)
    return response.outcome, response.run.reason if response.outcome == "won" else None, response.run.checkpoint


@pytest.mark.slow
@pytest.mark.parametrize("target", targets(others=pytest.mark.slow), indirect=True)
def test_max_attempts_applies_as_in_the_old_store(target):
    old = MemoryStore(clock=ManualClock(to_ms(target.now())))
    histories = [endings for count in (1, 2, 3) for endings in product(("crash", "hand-over"), repeat=count)]
    jobs = {f"{limit} {endings}": (limit, endings) for limit in (1, 2, 3) for endings in histories}
    for job, (_, endings) in jobs.items():
        end_attempts(old, job, endings)
    text = export(old)
    assert load(target, text).imported == len(jobs)
    assert load(target, text, force=True).unchanged == len(jobs)
    assert jobs_in(export(target)) == jobs_in(text)
    for job, (limit, _) in jobs.items():
        assert take_over(target, job, limit) == take_over(old, job, limit), job


class FailingStore(MemoryStore):
    """Executes only the next `budget` requests."""

    budget = float("inf")

    def send_batch(self, requests, timeout=10):
        allowed = int(min(self.budget, len(requests)))
        self.budget -= allowed
        responses = super().send_batch(requests[:allowed], timeout)
        return responses + [StoreError("The connection was lost.")] * (len(requests) - allowed)


@pytest.mark.slow
def test_import_can_be_resumed_after_each_request(old, new, clock):
    fill(old, to_ms(old.now()) - HOUR_MS)
    end_attempts(old, "crashed", ["crash"] * 3)
    end_attempts(old, "deleted", ["crash", "hand-over"])
    old.delete_job("deleted")
    text = export(old)
    load(new, text)
    expected = jobs_in(export(new))
    for budget in count():
        store = FailingStore(clock=clock)
        store.budget = budget
        try:
            load(store, text)
            break
        except StoreError:
            store.budget = float("inf")
        clock.advance(LOCK_MS / 1000 + 1)
        result = load(store, text)
        assert (result.conflicts, result.errors.messages) == ([], []), budget
        assert without_expiry(jobs_in(export(store))) == without_expiry(expected), budget
    assert budget > 40


def without_expiry(lines):
    return [json.loads(line) | {"expires": None} for line in lines]


def test_second_import_waits_for_the_first(target, caplog):
    old = MemoryStore(clock=ManualClock(to_ms(target.now())))
    end_attempts(old, "job", ["crash"] * 2)
    text = export(old)
    second = []

    def start_second(done):
        second.append(pool.submit(load, target, text))
        until(lambda: "Waiting for another import" in caplog.text, "the second import waits")
        assert not second[0].done()

    with ThreadPoolExecutor() as pool:
        assert load(target, text, progress=start_second).imported == 1
    assert second[0].result().earlier == 1
    assert take_over(target, "job", 3) == ("won", "takeover", 7)


@pytest.mark.parametrize("ending", ["crash", "hand-over"])
def test_cancelled_run_does_not_continue_in_the_other_store(old, new, clock, ending):
    old.put_job("job", "charge", At(old.now()))
    slot_ms = to_ms(old.now())
    assert claim(old, "job", slot_ms, token="t").outcome == "won"
    old.cancel("job", actor="ann")
    old.send_request(Heartbeat("job", slot_ms, "t", 0) if ending == "crash" else Release("job", slot_ms, "t"))
    clock.advance(1)
    load(new, export(old))
    assert [(one.status, one.error) for one in new.runs("job")] == [("failed", "cancelled by ann")]
    assert claim(new, "job", slot_ms).outcome == "finished"


@pytest.mark.slow
def test_last_success_moves_with_its_result(target):
    old = MemoryStore(clock=ManualClock(to_ms(target.now())))
    first_ms = to_ms(old.now()) - HOUR_MS
    rerun = {"run_input": RunInput(rerun_of_ms=0).encode(), "result": "of a rerun"}
    later_runs = {
        "none": [],
        "failures": [{"status": "failed"}] * 30,
        "rerun": [rerun],
        "active": [{"status": "running"}],
    }
    old.put_jobs((f"stored {name}", "sync", Every(hours=1)) for name in later_runs)
    register_instance(old, "api-1", {f"code {name}": "every 1 h" for name in later_runs}, first_ms)
    for job in old.jobs():
        runs = [{"result": "outdated"}, {"result": {"cursor": "é"}}, *later_runs[job.split()[1]]]
        for offset_ms, fields in enumerate(runs):
            run(old, job, slot_ms=first_ms + offset_ms, sets_due=False, **fields)
    load(target, export(old))
    for job in old.jobs():
        runs = target.runs(job)
        assert (to_ms(runs[-1].slot), runs[-1].status, runs[-1].result) == (first_ms + 1, "success", {"cursor": "é"})
        assert runs[0].slot == old.runs(job)[0].slot
        assert state_of(target, job).facts.has_failed == job.endswith(("failures", "active"))


def test_slots_during_the_switch_are_recorded_as_lost(target):
    old = MemoryStore(clock=ManualClock(to_ms(target.now())))
    due_ms = (to_ms(old.now()) // HOUR_MS - 5) * HOUR_MS
    register_instance(old, "api-1", {"sync": "every 1 h"}, due_ms - HOUR_MS)
    run(old, "sync", slot_ms=due_ms - HOUR_MS)
    load(target, export(old))
    scheduler = Scheduler(target, handle_sigterm=False)
    scheduler.add(print, Every(hours=1), name="sync")
    with scheduler:
        until(lambda: state_of(target, "sync").facts.missing_ranges, "the lost slots")
    lost = state_of(target, "sync").facts.missing_ranges[0]
    assert (lost.first_ms, lost.reason) == (due_ms, "missed")


@pytest.mark.slow
@pytest.mark.parametrize("change", ["none", "deploy", "reschedule", "pause"])
def test_switch_changes_neither_the_lost_slots_nor_the_runs(change):
    def day(*, switches):
        world = World()
        a = world.instance(spec())
        world.advance(30_000)
        a.kill()
        world.advance(300_000)
        if change == "pause":
            world.store.pause("job")
        world.advance(120_000)
        if switches:
            text = export(world.store)
            world.reset_store()
            load(world.store, text)
        if change == "reschedule":
            world.store.reschedule("job", Every(45))
        elif change == "pause":
            world.store.resume("job")
        b = world.instance(spec(every=30 if change == "deploy" else 60), name="b")
        world.advance(90_000)
        return set(MissingWork(state_of(world.store, "job")).slots()), [event.slot_ms for event in b.events("start")]

    lost, started = day(switches=True)
    assert len(lost) >= 5
    assert (lost, started) == day(switches=False)


def test_rerun_that_is_superseded_after_the_switch_is_lost_again():
    world, a = rerun_of_a_lost_slot("stored", Work(HOUR_MS, abort_delay_ms=0))
    a.stop()
    world.advance(60_000)
    text = export(world.store)
    world.reset_store()
    load(world.store, text)
    assert load(world.store, text, force=True).imported == 0
    world.instance(name="b").add_handler()
    world.advance(20_000)
    assert list(MissingWork(state_of(world.store, "job")).slots()) == [SLOT_MS]


@pytest.fixture
def clock():
    return ManualClock()


@pytest.fixture
def old(clock):
    return MemoryStore(clock=clock)


@pytest.fixture
def new(clock):
    return MemoryStore(clock=clock)


@pytest.mark.slow
def test_lost_slots_move_although_their_range_has_been_split_many_times(old, new, clock):
    old.put_job("sync", "sync", Every(hours=1))
    clock.advance((2 * MAX_MISSING_RANGES + 10) * 3600)
    old.pause("sync")
    for slot_ms in list(MissingWork(state_of(old, "sync")).slots())[::2]:
        old.dismiss("sync", from_ms(slot_ms))
    lost = state_of(old, "sync").facts.missing_ranges
    assert len(lost) > MAX_MISSING_RANGES
    load(new, export(old))
    assert state_of(new, "sync").facts.missing_ranges == lost


def test_import_does_not_extend_the_retention_of_a_finished_job(old, new, clock):
    old.put_job("remind:1", "remind", At(old.now()), retention=3600)
    run(old, "remind:1")
    load(new, export(old))
    clock.advance(3599)
    assert not new.send_request(DeleteExpiredJob("remind:1"))
    clock.advance(2)
    assert new.send_request(DeleteExpiredJob("remind:1"))


def test_second_import_does_not_bring_back_jobs_that_ran_and_expired(old, new):
    old.put_job("remind:1", "remind", At(old.now()), retention=0)
    text = export(old)
    load(new, text)
    run(new, "remind:1")
    assert new.send_request(DeleteExpiredJob("remind:1"))
    result = load(new, text.replace("\n", "\r\n"))
    assert (result.imported, result.earlier, new.jobs(), len(new.audit_log())) == (0, 1, [], 1)


@pytest.mark.slow
@pytest.mark.parametrize("number", [0, JOBS_PER_QUERY + 4])
def test_second_import_tries_only_the_jobs_that_were_left_out(old, new, number):
    old.put_jobs((f"remind:{number:03}", "remind", FUTURE) for number in range(JOBS_PER_QUERY + 5))
    conflicting = old.jobs()[number]
    new.put_job(conflicting, "another", FUTURE)
    text = export(old)
    assert [load(new, text).conflicts for _ in range(2)] == [[f"Job {conflicting!r}"]] * 2
    for job in new.jobs():
        new.delete_job(job)
    result = load(new, text)
    assert (result.imported, result.earlier, new.jobs()) == (1, JOBS_PER_QUERY + 4, [conflicting])
    assert load(new, text).earlier == JOBS_PER_QUERY + 5


def test_interrupted_import_continues(old, new):
    old.put_jobs((f"remind:{number:03}", "remind", FUTURE) for number in range(JOBS_PER_QUERY + 5))
    text = export(old)

    def interrupt(done):
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        load(new, text, progress=interrupt)
    new.delete_job("remind:000")
    assert load(new, text).imported == 5
    assert new.jobs() == old.jobs()[1:]


CHANGES = {
    "Job 'due'": lambda store: run(store, "due"),
    "Job 'paused'": lambda store: store.resume("paused"),
    "Job 'slow'": lambda store: store.reschedule("slow", Every(hours=2)),
    "Job 'cron'": lambda store: store.put_job("cron", "digest", Cron("0 6 * * *", "Europe/Paris"), kwargs={"a": 1}),
    "Job 'queued'": lambda store: store.send_request(
        UpdateJobMetadata.of("queued", dict.fromkeys(run_requests.queued(state_of(store, "queued"), 0)))
    ),
    "Job 'handed-over'": lambda store: store.cancel("handed-over"),
    "Job 'sync'": lambda store: run(store, "sync", slot_ms=to_ms(store.now()), reason="manual", sets_due=False),
    "The pause of handler 'digest'": lambda store: store.resume(handler="digest"),
}


@pytest.mark.slow
@pytest.mark.parametrize("changed", ["old", "new"])
@pytest.mark.parametrize("item", CHANGES)
def test_later_export_adds_new_jobs_and_names_those_with_other_state(old, new, clock, item, changed):
    fill(old, to_ms(old.now()) - HOUR_MS)
    load(new, export(old))
    clock.advance(1)
    CHANGES[item](old if changed == "old" else new)
    before = jobs_in(export(new))
    old.put_job("added", "remind", FUTURE)
    result = load(new, export(old))
    assert (result.imported, result.conflicts) == (1, [item])
    assert new.delete_job("added")
    assert jobs_in(export(new)) == before


def test_job_that_has_only_runs_is_not_changed_either(old, new, clock):
    run(old, "job", slot_ms=to_ms(old.now()), sets_due=False)
    load(new, export(old))
    clock.advance(1)
    run(old, "job", slot_ms=to_ms(old.now()), sets_due=False)
    assert (load(new, export(old)).conflicts, len(new.runs("job"))) == (["Job 'job'"], 1)


def test_force_creates_a_deleted_job_again(old, new):
    fill(old, to_ms(old.now()) - HOUR_MS)
    text = export(old)
    load(new, text)
    for name in ("cron", "done", "queued", "paused"):
        new.delete_job(name)
    result = load(new, text, force=True)
    assert (result.imported, result.conflicts) == (4, [])
    assert list(new.find_jobs()) == list(old.find_jobs())


def test_unfinished_run_of_a_deleted_job_moves(old, new):
    slot_ms = end_attempts(old, "job", ["hand-over"])
    token = calling_run.set(("job", slot_ms))  # Any other caller would withdraw the run.
    old.delete_job("job")
    calling_run.reset(token)
    load(new, export(old))
    assert (new.jobs(), new.get_job("job")) == ([], None)
    assert take_over(new, "job", 1) == ("won", "hand-over", 7)
    assert state_of(new, "job").newest.run_input == state_of(old, "job").newest.run_input
    assert state_of(new, "job").newest.slot_ms == slot_ms


def test_bulk_pause_can_be_ended_after_the_move(old, new, clock):
    old.put_jobs((name, "remind", FUTURE) for name in "ab")
    old.pause("a", until="1h")
    clock.advance(1)
    old.pause()
    load(new, export(old))
    assert new.resume(bulk_only=True) == ["a", "b"]
    assert [job.paused for job in new.find_jobs()] == [True, False]


def test_job_of_another_kind_is_reported_and_left_alone(old, new):
    old.put_job("a", "remind", FUTURE)
    register_instance(old, "api-1", {"b": "every 1 h"}, 0)
    old.pause("b")
    register_instance(new, "api-1", {"a": "every 1 h"}, 0)
    new.put_job("b", "remind", FUTURE)
    assert len(load(new, export(old)).conflicts) == 2
    assert (new.get_job("a"), new.get_job("b").paused) == (None, False)


def test_export_with_a_malformed_job_has_the_others_but_no_end(old):
    old.put_jobs((name, "remind", FUTURE) for name in "ab")
    old.send_request(UpdateJobMetadata.of("a", {"stored": "{"}))
    result = ExportResult()
    assert [getattr(line, "name", None) for line in export_lines(old._bind(10), result)] == [None, "b"]
    assert "'a'" in result.errors.messages[0]


def test_only_a_live_lease_counts_as_an_active_run(old, new):
    def count_active_runs(store):
        result = ExportResult()
        list(export_lines(store._bind(10), result))
        return result.active_runs

    for name in ("active", "handed-over"):
        old.put_job(name, "remind", At(old.now()))
    run(old, "active", "running")
    run(old, "handed-over", "released")
    load(new, export(old))
    assert new.runs("active")[0].error == STILL_RUNNING
    assert (count_active_runs(old), count_active_runs(new)) == (1, 0)


def test_own_zone_of_a_job_is_exported_and_restored():
    source, target = MemoryStore(), MemoryStore()
    source.put_job("own", "remind", At("2090-01-01 09:00", "Asia/Tokyo"))
    source.put_job("none", "remind", FUTURE)
    text = export(source)
    assert text.count('"tz"') == 1
    load(target, text)
    assert str(target.get_job("own").schedule.tz) == "Asia/Tokyo"


def test_export_does_not_search_the_history_of_a_job_with_one_run(old):
    old.put_job("failed", "remind", At(old.now()))
    run(old, "failed", "failed")
    with mock.patch.object(old, "send_batch", wraps=old.send_batch) as send_batch:
        assert '"failed"' in export(old)
    assert not [each for call in send_batch.call_args_list for each in call.args[0] if isinstance(each, ListRuns)]
