"""`rerun --missing` shows what it will call, and calls nothing else."""

import io
import json
from contextlib import ExitStack, nullcontext
from functools import partial

import pytest

from leaselib import Every, Scheduler, overview
from leaselib._monitoring.repair_report import plan_rows
from leaselib._operations.repair.plan import plan_repair
from leaselib._operations.selection import Selection
from leaselib.cli import run_command
from leaselib.testing import Simulation
from tests.support.dashboard import SampleStore
from tests.support.work import at_most_calls

both_kinds = pytest.mark.parametrize("kind", ["code", "stored"])


class Shop:
    """A job that runs every ten minutes, after a downtime that has cost it slots."""

    def __init__(self, stack, capsys, lost, kind="code", *, plain=False, **options):
        self.calls, self.duration = [], 0
        self.fails = lambda slot: False
        self._capsys = capsys
        function = (lambda shop: self._work(None)) if plain else (lambda ctx, shop: self._work(ctx.slot))
        self.scheduler = scheduler = Scheduler("memory://")
        if kind == "code":
            scheduler.add(function, Every(minutes=10), name="job", kwargs={"shop": 1}, **options)
        else:
            scheduler.handler("work", **options)(function)
        self.simulation = simulation = stack.enter_context(Simulation(scheduler, raise_errors=False))
        self.store = simulation.store
        if kind == "stored":
            scheduler.put_job("job", "work", Every(minutes=10), kwargs={"shop": 1})
        simulation.advance(minutes=17)
        scheduler.stop()
        simulation.advance(minutes=10 * lost)
        simulation.start()
        simulation.advance(seconds=10)
        self.calls.clear()

    def _work(self, slot):
        self.calls.append(slot)
        if self.duration:
            self.simulation.advance(self.duration)
        if self.fails(slot):
            raise ConnectionError("cancelled by the bank")

    def command(self, *words, code=0):
        assert run_command(list(words), "sqlite:///jobs.db", self.store) == code
        self.out, err = self._capsys.readouterr()
        return " ".join((self.out + err).split())

    def repair(self, *words, code=0):
        return self.command("rerun", "--missing", *words, code=code)

    @property
    def missing(self):
        (job,) = overview(self.store)
        return len(job.failed_slots) + sum(lost.count for lost in job.lost)


@pytest.fixture
def open_shop(capsys):
    with ExitStack() as stack:
        yield partial(Shop, stack, capsys)


@both_kinds
@pytest.mark.parametrize(
    ("options", "calls"),
    [
        ({}, 5),
        ({"covers_missed": True}, 1),
        ({"plain": True}, 1),
        ({"plain": True, "covers_missed": False}, 5),
        ({"plain": True, "around": lambda ctx: nullcontext()}, 5),
    ],
)
def test_repair_makes_the_calls_of_its_plan(open_shop, kind, options, calls):
    shop = open_shop(4, kind, **options)
    shop.fails = lambda slot: len(shop.calls) == 1
    shop.simulation.advance(minutes=4)
    assert f"job {calls} 1 failed, 4 lost" in shop.repair("--dry-run")
    assert (shop.missing, shop.store.audit_log()) == (5, [])
    result = json.loads(shop.repair("--json"))
    assert result["plan"][0]["calls"] == result["done"] == len(shop.calls) - 1 == calls
    assert ("dismiss" in [entry.action for entry in shop.store.audit_log()]) == (options == {"plain": True})
    assert shop.repair() == "No failed or lost slots are listed."


def test_declined_plan_changes_nothing(open_shop, monkeypatch):
    shop = open_shop(2)
    terminal = io.StringIO("n\n")
    terminal.isatty = lambda: True
    monkeypatch.setattr("sys.stdin", terminal)
    assert "job 2 2 lost" in shop.repair("--json", code=1)
    assert (shop.out, shop.calls, shop.missing) == ("", [], 2)


@both_kinds
def test_slots_of_a_plain_function_are_dismissed_only_after_a_success(open_shop, kind):
    shop = open_shop(4, kind, plain=True)
    shop.fails = lambda slot: len(shop.calls) == 1
    shop.repair(code=1)
    shop.simulation.advance(minutes=4)
    assert (len(shop.calls), shop.missing) == (2, 4)
    assert "has succeeded since" in shop.repair()
    assert (len(shop.calls), shop.missing) == (2, 0)


@both_kinds
@pytest.mark.parametrize("overlap", ["skip", "allow"])
def test_catch_up_serves_the_queued_call_of_a_plain_function(open_shop, kind, overlap):
    shop = open_shop(4, kind, plain=True, overlap=overlap)
    shop.scheduler.stop()
    shop.simulation.advance(minutes=4)
    assert "reruns of job wait for an instance" in shop.repair()
    shop.simulation.start()
    shop.simulation.advance(minutes=1)
    shop.repair()
    assert (len(shop.calls), shop.missing) == (1, 0)


def test_adding_ctx_to_a_function_changes_its_plan(open_shop):
    shop = open_shop(4, plain=True)
    shop.scheduler.add(lambda ctx: None, Every(minutes=10), name="job", replace=True)
    shop.simulation.advance(seconds=5)
    assert "job 4 4 lost" in shop.repair("--dry-run")


def test_three_failures_end_a_repair_and_do_not_block_the_next(open_shop):
    shop = open_shop(8)
    shop.fails = lambda slot: slot in shop.calls[:3]
    assert "Left job after 3 failures in a row. The cause is not fixed." in shop.repair(code=1)
    assert (len(shop.calls), shop.missing) == (3, 8)
    assert "5 done, 3 failed" in shop.repair(code=1)


@pytest.mark.parametrize(("lost", "queued", "code"), [(5, 5, 0), (45, 40, 1)])
def test_paused_job_gets_what_its_queue_holds(open_shop, lost, queued, code):
    shop = open_shop(lost)
    shop.store.pause("job")
    for _ in range(2):
        assert "reruns of job wait for the end of a pause" in shop.repair(code=code)
    assert (shop.calls, overview(shop.store)[0].queued_reruns) == ([], queued)


@both_kinds
def test_repair_names_the_slots_that_it_displaces_and_leaves_them_to_the_next(open_shop, kind):
    shop = open_shop(4, kind)
    shop.duration = 200
    assert "Job job lost 2 current slots during the repair" in shop.repair()
    assert (len(shop.calls), shop.missing) == (4, 2)
    shop.duration = 0
    assert "2 done" in shop.repair()
    assert len(set(shop.calls)) == len(shop.calls) == 6


def test_slots_that_queued_calls_displace_are_listed(open_shop):
    shop = open_shop(1)
    shop.duration = 400
    shop.repair("--detach")
    shop.simulation.advance(minutes=8)
    assert (len(shop.calls), shop.missing) == (1, 1)
    assert "a rerun or an extra run was in the way" in shop.command("runs", "job")


def test_cancelled_run_is_repeated_only_by_name(open_shop):
    shop = open_shop(0)
    shop.fails = lambda slot: len(shop.calls) == 1 and shop.store.cancel("job") and not shop.simulation.advance(10)
    shop.simulation.advance(minutes=4)
    assert "job 0 - - Its failed run was cancelled" in shop.repair()
    assert "Queued 0 reruns" in shop.command("rerun", "--all-failures")
    shop.command("rerun", "job")
    assert shop.calls == shop.calls[:1] * 2


def test_plan_points_out_a_slot_whose_rerun_was_cancelled(open_shop):
    shop = open_shop(1)
    shop.fails = lambda slot: shop.store.cancel("job") and not shop.simulation.advance(10)
    assert "rerun was cancelled" not in shop.repair(code=1)
    assert "rerun was cancelled" in shop.repair("--dry-run")


def test_reschedule_names_the_failed_slots_that_it_hides(open_shop):
    shop = open_shop(0)
    shop.fails = lambda slot: True
    shop.simulation.advance(minutes=4)
    assert f"failed slots: {shop.calls[0]:%Y-%m-%dT%H:%M}" in shop.command("reschedule", "job", "--at", "1h")


@pytest.mark.extended
def test_count_of_failed_slots_says_that_it_is_capped(open_shop):
    shop = open_shop(0)
    shop.fails = lambda slot: True
    shop.simulation.advance(minutes=1_050)
    assert "100+ failed slots" in shop.command("failures")
    assert "job 100 100+ failed" in shop.repair("--dry-run")


@pytest.mark.long
@pytest.mark.parametrize("flag", ["--lost", "--missing"])
def test_long_repair_ends_in_a_simulation(open_shop, flag):
    assert "350 done" in open_shop(350).command("rerun", flag, "--follow")


@pytest.mark.long_except(count=[100])
@pytest.mark.parametrize("count", [100, 10_000])
def test_plan_has_a_row_for_each_handler_and_a_linear_cost(count):
    store = SampleStore()
    for number in range(count):
        store.add_failed_one_off(f"mail:{number}", "OSError", handler=f"handler-{number % 2}")
    with at_most_calls(1_000 * count):
        rows = plan_rows(plan_repair(store, Selection(state="missing"), 10))
    assert [(row.handler, row.calls) for row in rows] == [("handler-0", count // 2), ("handler-1", count // 2)]


@both_kinds
def test_plan_warns_of_a_hung_call_until_its_process_restarts(open_shop, kind):
    shop = open_shop(0, kind, max_runtime=10, max_attempts=1)
    shop.simulation.start()  # The backup closes the run.
    plans = []
    shop.duration = 200
    shop.fails = lambda slot: plans.append(shop.repair("--dry-run")) or True
    shop.simulation.advance(minutes=8)
    assert f"may still be running on {shop.store.runs('job')[0].runner}" in plans[0]
    shop.scheduler.stop()
    shop.simulation.start()
    plan = shop.repair("--dry-run")
    assert "1 failed" in plan
    assert "may still be running" not in plan
