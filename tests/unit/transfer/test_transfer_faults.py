"""Exports and imports of unusual jobs, and on a store that fails."""

import json
from contextlib import nullcontext

import pytest

from leaselib import At, Every, MemoryStore, Scheduler, StoreError, overview
from leaselib._leases.metadata import QUEUED_DEADLINE_MS, Pause
from leaselib._leases.records import ClaimRequest
from leaselib._leases.requests import GetJobStates, GetRun, ListRuns, PutEntry
from leaselib._operations.repair.plan import plan_repair
from leaselib._operations.selection import Selection
from leaselib._operations.transfer import exporting, importing
from leaselib._operations.transfer.codec import encode_line
from leaselib._operations.transfer.exporting import ExportResult, export_lines, job_item
from leaselib._operations.transfer.items import JobItem, RunItem
from leaselib._operations.transfer.job_import import is_imported, plan_import
from leaselib._util.clock import to_ms
from leaselib.testing import Simulation
from tests.support.harness import Work, incidents
from tests.support.harness.core_scenarios import SLOT_MS
from tests.support.operators.transfer import export, load
from tests.support.records import stored_runs
from tests.support.records.job_records import HOUR, START
from tests.support.records.job_states import NOW, M, job, lost, run
from tests.support.records.scripted_records import malformed, outage


def line(name="job", slot=START):
    return encode_line(JobItem(name, runs=(RunItem(to_ms(slot), "success"),))) + "\n"


def test_unreadable_job_that_two_indexes_have_is_reported_once(scripted, monkeypatch):
    monkeypatch.setattr(exporting, "JOBS_PER_QUERY", 1)
    scripted.put("job", At(START))
    scripted.update("job", expires=scripted.wall_ms())
    scripted.store.damage("job")
    result = ExportResult()
    list(export_lines(scripted.store._bind(10), result))
    assert result.errors.count == 1


def test_outage_ends_an_export(scripted):
    scripted.register("job")
    scripted.update("job", failures=[M])
    scripted.store.fail(GetRun, outage())
    with pytest.raises(StoreError, match="is down"):
        export(scripted.store)


def test_job_in_code_without_any_state_is_not_exported(scripted):
    scripted.register("job", "Custom()")
    assert [json.loads(text)["type"] for text in export(scripted.store).splitlines()] == ["header", "end"]


def test_deleted_job_whose_run_has_ended_is_not_exported(scripted):
    scripted.put("job", At(START))
    stored_runs.run(scripted.store, "job")
    scripted.store.delete_job("job")
    assert [json.loads(text)["type"] for text in export(scripted.store).splitlines()] == ["header", "end"]


@pytest.mark.parametrize(("kind", "results"), [("code", ["extra", "scheduled"]), ("stored", ["extra"])])
def test_last_success_moves_and_so_does_the_last_scheduled_run_of_a_job_in_code(scripted, kind, results):
    if kind == "code":
        scripted.register("job")
    else:
        scripted.put("job", Every(hours=1))
    scripted.set_time(1, 30)
    stored_runs.run(scripted.store, "job", result="scheduled")
    stored_runs.run(scripted.store, "job", result="extra", slot_ms=scripted.wall_ms(), reason="manual", sets_due=False)
    new = MemoryStore(clock=scripted)
    load(new, export(scripted.store))
    assert [one.result for one in new.runs("job")] == results


def test_job_is_exported_despite_a_malformed_older_run_that_is_not_needed(scripted):
    scripted.register("job")
    for hour in (1, 2):
        scripted.set_time(hour)
        stored_runs.run(scripted.store, "job")
    scripted.store.fail(ListRuns, malformed())
    assert load(MemoryStore(clock=scripted), export(scripted.store)).imported == 1


def test_override_of_an_imported_job_that_no_instance_has_yet_lists_its_lost_slots(scripted):
    scripted.register("job")
    scripted.set_time(1)
    stored_runs.run(scripted.store, "job")
    scripted.set_time(2, 30)
    new = MemoryStore(clock=scripted)
    load(new, export(scripted.store))
    new.reschedule("job", Every(days=1))
    assert [slots.first for slots in overview(new)[0].lost] == [START + 2 * HOUR]


def test_rerun_that_was_handed_over_repairs_its_slot_in_the_new_store():
    world, a = incidents.rerun_of_a_lost_slot("stored", Work(3_600_000, abort_delay_ms=0))
    a.stop()
    world.advance(1_000)
    text = export(world.store)
    world.reset_store()
    load(world.store, text)
    assert incidents.lost(world) == [SLOT_MS]
    world.instance(name="b").add_handler()
    world.advance(20_000)
    assert incidents.lost(world) == []


def test_import_can_use_the_name_of_a_deleted_job_that_has_run(scripted):
    old = MemoryStore(clock=scripted)
    old.put_job("job", "remind", At(START + HOUR))
    scripted.put("job", At(START))
    stored_runs.run(scripted.store, "job")
    scripted.store.delete_job("job")
    assert load(scripted.store, export(old)).conflicts == []
    assert scripted.store.get_job("job") == old.get_job("job")


def test_import_that_has_lost_its_store_delays_the_next_one_only_briefly(scripted):
    def fail_after_two_lock_periods():
        assert scripted.wall_ms() < to_ms(START) + 2 * importing.LOCK_MS, "The import is still waiting."
        scripted.on_wait.append(fail_after_two_lock_periods)

    scripted.store.fail(PutEntry, outage(), skip=1, times=3)  # The first import cannot say that it has ended.
    with pytest.raises(StoreError, match="is down"):
        load(scripted.store, line())
    scripted.on_wait.append(fail_after_two_lock_periods)
    assert load(scripted.store, line()).imported == 1
    assert scripted.wall_ms() > to_ms(START) + importing.LOCK_MS


def test_queued_request_without_a_slot_is_not_exported_as_a_rerun():
    assert job_item(job(**{"request:a": [QUEUED_DEADLINE_MS, None, None]}), NOW).reruns == ()


def test_job_that_joined_files_repeat_is_imported_once(scripted):
    result = load(scripted.store, line() * 2)
    assert (result.imported, result.unchanged) == (1, 1)


@pytest.mark.parametrize(
    ("obstacle", "message"),
    [("read", "malformed"), ("claim", "malformed"), ("clock", "in the future"), ("rival", "the job is in use")],
)
def test_job_that_cannot_be_imported_is_reported_and_not_created(scripted, obstacle, message):
    store = scripted.store
    if obstacle == "read":
        store.damage("job")
    elif obstacle == "claim":
        store.fail(ClaimRequest, malformed())
    elif obstacle == "rival":
        store.before(ClaimRequest, lambda _: scripted.update("job", version="1"))
    slot = START + HOUR if obstacle == "clock" else START
    bad = JobItem("job", runs=(RunItem(to_ms(slot), "success"),), code_due_ms=M)
    result = load(store, f"{encode_line(bad)}\n{line('other')}")
    (error,) = result.errors.messages
    assert message in error
    store.unreadable.clear()
    assert (result.imported, scripted.metadata("job").get("due")) == (1, None)


def test_import_that_leaves_out_too_many_jobs_does_not_remember_them(scripted, monkeypatch):
    monkeypatch.setattr(importing, "MAX_REMEMBERED_LEFT_OUT", 0)
    scripted.store.damage("bad")
    text = line("bad") + line("good")
    load(scripted.store, text)
    again = load(scripted.store, text)
    assert (again.earlier, again.unchanged) == (0, 1)


def test_own_pause_that_has_ended_since_the_export_is_no_conflict():
    exported = job_item(job(), NOW)
    assert is_imported(exported._replace(own_pause=Pause(M, 0, "ann", "")), job(), NOW)
    assert not is_imported(exported._replace(own_pause=Pause(None, 0, "ann", "")), job(), NOW)


@pytest.mark.parametrize(("status", "imported"), [("success", True), ("unfinished", False)])
def test_job_is_not_imported_while_the_store_lacks_an_older_unfinished_run(status, imported):
    state = job(run(2 * M))
    exported = job_item(state, NOW)
    assert is_imported(exported._replace(runs=(RunItem(M, status), *exported.runs)), state, NOW) == imported


def test_older_file_does_not_import_a_failure_that_its_rerun_has_repaired():
    runs = RunItem(M, "failed"), RunItem(2 * M, "failed"), RunItem(3 * M, "success", rerun_of_ms=M)
    assert plan_import(JobItem("job", runs=runs), job(), NOW).changes["failures"] == [2 * M]


def test_older_file_does_not_import_a_lost_slot_that_its_rerun_has_repaired(scripted):
    ranges = tuple(job(lost=[lost(1, 1)]).facts.missing_ranges)
    item = JobItem("job", runs=(RunItem(to_ms(START), "success", rerun_of_ms=M),), lost=ranges)
    assert load(scripted.store, encode_line(item)).imported == 1
    assert '"lost"' not in export(scripted.store)


@pytest.mark.parametrize(("ignores_slot", "calls"), [(True, 1), (None, 3)])
@pytest.mark.parametrize("is_lost", [False, True])
def test_repair_has_the_same_plan_after_each_move(scripted, ignores_slot, calls, is_lost):
    scripted.register("job")
    scripted.update("job", ignores_slot=ignores_slot)
    for hour in range(3):
        scripted.set_time(hour)
        if not is_lost:
            scripted.run("job", "failed")
    if is_lost:
        lost_range = [to_ms(START), to_ms(START + 2 * HOUR), "missed", 3, "every 1 h"]
        scripted.update("job", lost=[lost_range], lost_at=scripted.wall_ms())
    first, second = MemoryStore(clock=scripted), MemoryStore(clock=scripted)
    load(first, export(scripted.store))
    load(second, export(first))
    for store in (scripted.store, first, second):
        assert [plan.calls for plan in plan_repair(store._bind(10), Selection(state="missing")).jobs] == [calls]


@pytest.mark.parametrize("is_overtaken", [False, True])
@pytest.mark.parametrize("stalls_in_a_batch", [False, True])
def test_stalled_import_stops_only_if_another_has_continued(scripted, monkeypatch, is_overtaken, stalls_in_a_batch):
    monkeypatch.setattr(importing, "JOBS_PER_QUERY", 1)
    old = MemoryStore(clock=scripted)
    for name in "abc":
        old.put_job(name, "remind", At(START + 9 * HOUR))
    text, store = export(old), scripted.store

    def stall(*_):
        scripted.set_time(1)
        if is_overtaken:
            load(store, text)
            store.delete_job("c")

    def stall_after_the_first_job(count):
        if count == 1 and not stalls_in_a_batch:
            stall()

    if stalls_in_a_batch:
        store.before(GetJobStates, stall)
    with pytest.raises(StoreError, match="was stalled") if is_overtaken else nullcontext():
        load(store, text, progress=stall_after_the_first_job)
    load(store, text)
    assert store.jobs() == (["a", "b"] if is_overtaken else ["a", "b", "c"])


@pytest.mark.parametrize(("new_hour", "calls"), [(1, []), (2, ["launch"])])
def test_cancelled_one_off_in_code_runs_after_a_move_only_if_it_gets_another_time(new_hour, calls):
    def program(hour):
        scheduler = Scheduler("memory://")
        scheduler.add(lambda: made.append("launch"), At(START + hour * HOUR), name="launch")
        return scheduler

    made = []
    with Simulation(program(1), at=START) as old:
        old.advance(minutes=1)
        old.store.cancel("launch")
        text = export(old.store)
    with Simulation(program(new_hour), at=START + HOUR / 2, instances=0) as new:
        assert load(new.store, text).imported == 1
        new.start()
        new.advance(hours=3)
    assert made == calls
